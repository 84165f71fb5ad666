//! When a change of a key was made and by whom, as a part of an answer.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::Stamp;
use holdfast_api::proto::holdfast::v1::author::Cause;
use holdfast_client::Client;
use holdfast_incident::why::WhyAnswer;
use holdfast_incident::words::date_and_time;

use crate::go::json::Object;
use crate::read::Timeouts;
use crate::read::stamps::{self, StampReader, words};

/// The stamp of one change.
pub struct Authorship {
    revision: i64,
    stamp: Stamp,
    hides_author: bool,
}

impl Authorship {
    /// `None`: the server records no stamps, or has not responded. An answer is given without them then.
    pub async fn read(client: &Client, timeouts: Timeouts, key: &[u8], revision: i64) -> Option<Authorship> {
        let range = pb::RangeRequest { key: key.to_vec().into(), ..Default::default() };
        let reader = StampReader { client, range: &range, timeout: timeouts.dial };
        let mut stamps = reader.read([stamps::change(key, revision)]).await.ok()?;
        Some(Authorship { revision, stamp: stamps.each.pop()?, hides_author: stamps.hides_authors })
    }

    /// `None`: the author is not known.
    pub fn cause(&self) -> Option<Cause> {
        self.stamp.author.as_ref().map(|author| author.cause())
    }

    /// Returns whether the time or the author is known.
    pub fn is_known(&self) -> bool {
        self.stamp.author.is_some() || words::lack(&self.stamp).is_none()
    }

    /// Adds a sentence, and what is missing in it. `noun`: what the change is called.
    pub fn add_to(&self, answer: &mut WhyAnswer, noun: &str) {
        let change = format!("{noun} at revision {}", self.revision);
        let lack = words::lack(&self.stamp);
        let object = Object::new().text("change", noun).raw("revision", self.revision);
        answer.changes.push(words::with_stamp(object, &self.stamp).to_string());

        if self.is_known() {
            let at = if lack.is_none() {
                format!(" at {}", date_and_time(self.stamp.unix_ms))
            } else {
                String::new()
            };
            let by = self.stamp.author.as_ref().map(|author| format!(" by {}", words::author(author)));
            answer.sentences.push(format!("The {change} was made{at}{}.", by.unwrap_or_default()));
        }

        if let Some(reason) = lack {
            let missing = if self.is_known() { "time" } else { "time and the author" };
            answer.gaps.push(format!("The {missing} of the {change}: {reason}."));
        } else if self.hides_author {
            answer.gaps.push(words::NEEDS_ROOT.to_owned());
        }
    }
}
