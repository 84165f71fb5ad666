//! The state of a whole cluster.

use std::collections::BTreeMap;

use holdfast_api::clock::time_text;

use super::{Lines, Printable, Style, Unsupported};
use crate::cluster::etcd_move::EtcdMove;
use crate::cluster::findings::Examination;
use crate::cluster::overview::{MemberView, Overview};
use crate::cluster::problem::{Problem, quota_percent};
use crate::go::humanize;
use crate::go::json::{Object, list, string};
use crate::screen::{Columns, list_item, paragraph, plain};

const HEADER: &[&str] =
    &["MEMBER", "ID", "ROLE", "VERSION", "LAG", "SIZE", "QUOTA USED", "CERTIFICATE", "CLOCK"];

/// The fields of a member that has not reported them.
const UNKNOWN: &str = "-";

impl Overview {
    fn heading(&self) -> String {
        let count = self.members.len();
        let members = if count == 1 { "1 member".to_owned() } else { format!("{count} members") };
        let leader = match self.leader {
            0 => "no leader".to_owned(),
            leader => format!("{} leads", self.name_of(leader)),
        };
        let time = time_text(self.at_unix_ms);
        let cluster = self.cluster_id;
        let revision = self.revision;
        format!("Cluster {cluster:x} at {time}: {members}, {leader}, revision {revision}")
    }

    /// `None`: no member runs Holdfast, so the table has all releases.
    fn releases(&self) -> Option<String> {
        self.readings().find(|(_, reading)| reading.software.is_holdfast())?;

        let mut names_by_release: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (view, reading) in self.readings() {
            let release = match reading.software.release() {
                Some(release) => format!("Holdfast {release}"),
                None => format!("etcd {}", reading.status.version),
            };
            names_by_release.entry(plain(release.as_bytes())).or_default().push(self.name_of(view.member.id));
        }

        let each =
            names_by_release.iter().map(|(release, names)| format!("{release} on {}", names.join(", ")));
        Some(format!("Releases: {}.", each.collect::<Vec<_>>().join("; ")))
    }

    fn row(&self, view: &MemberView) -> Vec<String> {
        let name =
            if view.member.name.is_empty() { UNKNOWN.to_owned() } else { plain(view.member.name.as_bytes()) };
        let mut row = vec![name, format!("{:x}", view.member.id), view.role(self.leader).to_owned()];
        let Ok(reading) = &view.reading else {
            row.resize(HEADER.len(), UNKNOWN.to_owned());
            return row;
        };
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
        row.extend([
            plain(reading.status.version.as_bytes()),
            reading.lag.to_string(),
            humanize::bytes(reading.status.db_size.cast_unsigned()),
            or_unknown(quota_percent(reading).map(|percent| format!("{percent}%"))),
            or_unknown(reading.certificate_days.map(|days| format!("{days} days"))),
            // The estimate is the middle between the limits.
            or_unknown(reading.clock.map(|clock| match (clock.min_ms + clock.max_ms) / 2 {
                -1000..=1000 => "ok".to_owned(),
                offset_ms => format!("{:+}s", offset_ms / 1000),
            })),
        ]);
        row
    }

    fn member_json(&self, view: &MemberView) -> Object {
        let member = &view.member;
        let object = Object::new()
            .raw("id", string(&format!("{:x}", member.id)))
            .raw("name", string(&member.name))
            .raw("client_urls", list(member.client_ur_ls.iter().map(|url| string(url))))
            .raw("role", string(view.role(self.leader)))
            .raw("is_learner", member.is_learner);
        let reading = match &view.reading {
            Err(why) => return object.raw("error", string(&why.to_string())),
            Ok(reading) => reading,
        };
        let status = &reading.status;
        let object = object
            .raw("endpoint", string(&reading.endpoint))
            .raw("version", string(&status.version))
            .raw("raft_index", status.raft_index)
            .raw("lag", reading.lag)
            .raw("db_size", status.db_size)
            .raw("db_size_quota", status.db_size_quota)
            .raw("quota_used", reading.quota_used_bytes());
        let object = object.text("release", reading.software.release().unwrap_or_default());
        let object = match reading.software.report() {
            Some(it) => object.raw("state_version", it.state_version),
            None => object,
        };
        let object = match reading.certificate_days {
            Some(days) => object.raw("certificate_days", days),
            None => object,
        };
        match reading.clock {
            Some(clock) => object.raw("clock_offset_ms", list([clock.min_ms, clock.max_ms])),
            None => object,
        }
    }
}

fn problem_json(problem: &Problem) -> Object {
    let member = match problem.member_id {
        0 => String::new(),
        id => format!("{id:x}"),
    };
    let object = Object::new().raw("kind", string(problem.kind)).text("member_id", &member);
    object.raw("text", string(&problem.text))
}

impl Printable for Overview {
    fn simple(&self, out: &mut Lines) {
        self.screen(&[], out);
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(self.object().to_string())
    }
}

impl Printable for Examination {
    fn simple(&self, out: &mut Lines) {
        self.overview.screen(&self.unchecked, out);
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let unchecked = list(self.unchecked.iter().map(|text| string(text)));
        Ok(self.overview.object().raw("unchecked", unchecked).to_string())
    }
}

impl Overview {
    fn screen(&self, unchecked: &[String], out: &mut Lines) {
        out.line(self.heading());
        out.line("");
        let rows = self.members.iter().map(|view| self.row(view)).collect();
        out.raw(Columns { header: HEADER, rows, text_count: 4 }.lines());
        out.line("");
        if let Some(releases) = self.releases() {
            out.line(paragraph(&releases));
            out.line("");
        }
        if let Some(etcd_move) = EtcdMove::of(self) {
            out.line("Moving from etcd:");
            let lines =
                etcd_move.programs().into_iter().chain([etcd_move.tolerance(), etcd_move.next_step()]);
            lines.for_each(|line| out.raw(list_item(&line)));
            out.line("");
        }
        out.line(match (self.problems.is_empty(), unchecked.is_empty()) {
            (true, true) => "Nothing needs attention.",
            (true, false) => "No problem was found, but not everything could be checked:",
            (false, _) => "Needs attention:",
        });
        self.problems.iter().for_each(|problem| out.raw(list_item(&problem.text)));
        if !self.problems.is_empty() && !unchecked.is_empty() {
            out.line("");
            out.line("Not checked:");
        }
        unchecked.iter().for_each(|text| out.raw(list_item(text)));
    }

    fn object(&self) -> Object {
        let object = Object::new()
            .raw("time", string(&time_text(self.at_unix_ms)))
            .raw("cluster_id", string(&format!("{:x}", self.cluster_id)))
            .raw("leader", if self.leader == 0 { string("") } else { string(&format!("{:x}", self.leader)) })
            .raw("revision", self.revision)
            .raw("members", list(self.members.iter().map(|view| self.member_json(view))))
            .raw("problems", list(self.problems.iter().map(problem_json)));
        let Some(etcd_move) = EtcdMove::of(self) else { return object };
        let from_etcd = Object::new()
            .raw("programs", list(etcd_move.programs().iter().map(|line| string(line))))
            .raw("tolerated_failures", etcd_move.tolerated_failures().0)
            .raw("next_step", string(&etcd_move.next_step()));
        object.raw("from_etcd", from_etcd)
    }
}
