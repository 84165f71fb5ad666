//! The journals of members: slow requests and administrative changes, with their senders.

use holdfast_api::clock::time_text;
use holdfast_api::proto::holdfast::v1::{Event, EventKind, EventsResponse, Gap};

use super::table::Table;
use super::{Lines, Printable, Style, Unsupported, headed, header_fields};
use crate::go::json::{Object, string};

const COLUMNS: &[&str] = &["member", "time", "request", "took", "result", "sender", "address"];

/// The events that one member has recorded.
pub struct MemberJournal(pub EventsResponse);

/// Describes the sender of a request.
fn sender(event: &Event) -> String {
    match event {
        Event { user, .. } if !user.is_empty() => format!("user {user:?}"),
        Event { certificate, .. } if !certificate.is_empty() => format!("certificate {certificate:?}"),
        // Earlier releases did not record the sender.
        Event { address, .. } if address.is_empty() => "unknown".to_owned(),
        _ => "no user".to_owned(),
    }
}

fn row(event: &Event) -> [String; 6] {
    let result = if event.error.is_empty() { "ok" } else { &event.error };
    let address = if event.address.is_empty() { "unknown" } else { &event.address };
    [
        time_text(event.unix_ms),
        event.request.clone(),
        format!("{} ms", event.took_ms),
        result.to_owned(),
        sender(event),
        address.to_owned(),
    ]
}

/// The name of a kind of events in JSON and in fields.
fn kind_name(gap: &Gap) -> String {
    gap.kind().as_str_name().to_lowercase()
}

impl MemberJournal {
    /// A sentence for each kind of events of which some are missing.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.gaps.iter().map(|gap| {
            let events = match gap.kind() {
                EventKind::Action => "actions of operators",
                EventKind::Slow => "slow requests",
                EventKind::Refused => "refused requests",
            };
            let until = time_text(gap.until_unix_ms);
            format!("Warning: the list is truncated: there were too many {events}, and some up to {until} are missing")
        })
    }

    fn object(&self) -> Object {
        let events = self.0.events.iter().map(|event| {
            Object::new()
                .text("time", &time_text(event.unix_ms))
                .text("request", &event.request)
                .raw("took_ms", event.took_ms)
                .text("error", &event.error)
                .text("user", &event.user)
                .text("certificate", &event.certificate)
                .text("address", &event.address)
        });
        let response = headed(self.0.header.as_ref())
            .text("member_name", &self.0.member_name)
            .list("client_urls", self.0.client_urls.iter().map(|url| string(url)));
        let gap = |gap: &Gap| {
            Object::new().text("kind", &kind_name(gap)).text("until", &time_text(gap.until_unix_ms))
        };
        response.list("events", events).list("gaps", self.0.gaps.iter().map(gap))
    }

    fn rows(&self) -> Vec<Vec<String>> {
        self.0
            .events
            .iter()
            .map(|event| [vec![self.0.member_name.clone()], row(event).to_vec()].concat())
            .collect()
    }

    /// The member in the form `member m1 (8e9e05c52164694d)`.
    fn member(&self) -> String {
        let EventsResponse { header, member_name, .. } = &self.0;
        let id = header.as_ref().map_or(0, |header| header.member_id);
        format!("member {member_name} ({id:x})")
    }
}

impl Printable for MemberJournal {
    fn simple(&self, out: &mut Lines) {
        let member = self.member();
        self.0
            .events
            .iter()
            .for_each(|event| out.line_of_names(format!("{}, {member}", row(event).join(", "))));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.0.header.as_ref());
        out.quoted("MemberName", self.0.member_name.as_bytes());
        self.0.client_urls.iter().for_each(|url| out.quoted("ClientURL", url.as_bytes()));
        for event in &self.0.events {
            out.quoted("Time", time_text(event.unix_ms).as_bytes());
            out.quoted("Request", event.request.as_bytes());
            out.field("TookMs", event.took_ms);
            out.quoted("Error", event.error.as_bytes());
            out.quoted("User", event.user.as_bytes());
            out.quoted("Certificate", event.certificate.as_bytes());
            out.quoted("Address", event.address.as_bytes());
        }
        for gap in &self.0.gaps {
            out.quoted("GapKind", kind_name(gap).as_bytes());
            out.quoted("GapUntil", time_text(gap.until_unix_ms).as_bytes());
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(self.object().to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(Table { header: COLUMNS, rows: self.rows() })
    }
}

/// The events that all members have recorded. The lines of `simple` and `table` are merged by time. The other formats
/// describe one member after the other.
pub struct Journals(pub Vec<MemberJournal>);

impl Journals {
    /// A journal for each event, oldest first.
    fn merged(&self) -> Vec<MemberJournal> {
        let each = self.0.iter().flat_map(|MemberJournal(journal)| {
            let EventsResponse { header, member_name, .. } = journal;
            journal.events.iter().map(|event| EventsResponse {
                header: *header,
                member_name: member_name.clone(),
                events: vec![event.clone()],
                ..EventsResponse::default()
            })
        });
        let mut each: Vec<MemberJournal> = each.map(MemberJournal).collect();
        each.sort_by_key(|journal| journal.0.events[0].unix_ms);
        each
    }
}

impl Printable for Journals {
    fn simple(&self, out: &mut Lines) {
        self.merged().iter().for_each(|journal| journal.simple(out));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        self.0.iter().try_for_each(|journal| journal.fields(out))
    }

    /// One object, as for a single member, that contains the others.
    fn json(&self, style: Style) -> Result<String, Unsupported> {
        let [first, others @ ..] = &self.0[..] else { return Ok(Object::new().to_string()) };
        let others: Result<Vec<String>, Unsupported> =
            others.iter().map(|journal| journal.json(style)).collect();
        Ok(first.object().list("other_members", others?).to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        let rows = self.merged().iter().flat_map(MemberJournal::rows).collect();
        Ok(Table { header: COLUMNS, rows })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn a_journal_names_its_member_and_each_sender() {
        let event = |user: &str, certificate: &str, address: &str| Event {
            unix_ms: 1_800_000_000_000,
            request: "Compact".to_owned(),
            took_ms: 3,
            user: user.to_owned(),
            certificate: certificate.to_owned(),
            address: address.to_owned(),
            ..Event::default()
        };
        let response = EventsResponse {
            header: Some(ResponseHeader { member_id: 0xab, ..ResponseHeader::default() }),
            member_name: "m1".to_owned(),
            client_urls: vec!["http://10.0.0.1:2379".to_owned()],
            events: vec![
                event("root", "", "10.0.0.9:4000"),
                event("", "ann", "unix socket"),
                event("", "", "10.0.0.9:4000"),
                event("", "", ""),
            ],
            gaps: Vec::new(),
        };
        let mut out = Lines::default();
        MemberJournal(response).simple(&mut out);
        let begin = "2027-01-15T08:00:00.000Z, Compact, 3 ms, ok";
        assert_eq!(
            out.text(),
            format!(
                "{begin}, user \"root\", 10.0.0.9:4000, member m1 (ab)\n\
                 {begin}, certificate \"ann\", unix socket, member m1 (ab)\n\
                 {begin}, no user, 10.0.0.9:4000, member m1 (ab)\n\
                 {begin}, unknown, unknown, member m1 (ab)\n"
            )
        );
    }
}
