//! The hash of the whole state. Members that are restored apart derive their history from it, so all releases must
//! compute the same one.
//!
//! Shape: FNV-1a over pieces, most of which are text. The words in that text belong to the format, and must stay when a
//! type or a field is renamed. A part that a state may lack adds no piece while it is missing.

use std::fmt::Display;

use bytes::BytesMut;

use super::State;
use crate::auth::encode_auth;
use crate::base::{Alarm, LogIndex, MemberId};
use crate::cluster_version::{ClusterVersion, Versions};
use crate::codec::Encoder;
use crate::encoded::bytes_of;
use crate::lease::LeaseRecord;
use crate::members::{Member, Members};
use crate::mvcc::HashRun;
use crate::seen::AppliedRequests;

impl State {
    /// A hash of the whole state, equal on all members that have applied the same entries. Reads everything.
    pub fn hash(&self) -> u64 {
        let mut hash = Fnv::new();
        hash.fold(&format!("{} {} {}", self.hash_keys(), self.kv.revision(), self.kv.compact_revision()));

        for LeaseRecord { id, ttl_s, remaining_s, granted } in self.leases.iter(None) {
            let keys = joined(self.leases.keys(id).map(|key| format!("[{}]", joined(key.iter()))));
            hash.fold(&format!("{id} {ttl_s} {remaining_s} [{keys}]"));
            if granted > LogIndex(0) {
                hash.fold(&format!("granted {granted}"));
            }
        }

        let alarms = joined(self.alarms.iter().map(|(member, alarm)| alarm_text(*member, *alarm)));
        hash.fold(&format!("{} {{{alarms}}} {}", members_text(&self.members), requests_text(&self.seen)));
        if !self.auth.is_fresh() {
            hash.fold_bytes(&encode_auth(&self.auth));
        }

        hash.fold(&format!("{} {} {}", self.applied, self.applied_term, self.version));
        if self.versions != Versions::default() {
            hash.fold(&versions_text(self.versions));
        }
        if self.kv.stamps.clock.beginning().is_some() {
            self.hash_stamps(&mut hash);
        }
        if !self.lineage.is_empty() {
            hash.fold_bytes(&bytes_of(|e| self.lineage.encode(e)));
        }
        hash.0
    }

    fn hash_keys(&self) -> u32 {
        let mut run = HashRun::part(self.kv.revision(), self.kv.compact_revision());
        loop {
            let mut work = u32::MAX;
            if let Some(hash) = run.step(&self.kv, &mut work) {
                return hash;
            }
        }
    }

    fn hash_stamps(&self, hash: &mut Fnv) {
        let mut bytes = BytesMut::new();
        self.kv.stamps.clock.encode(&mut Encoder(&mut bytes));
        self.kv.stamps.administration.encode(&mut Encoder(&mut bytes));
        hash.fold_bytes(&bytes);

        for (id, holder) in self.leases.encoded_holders() {
            hash.fold_bytes(&id.0.to_le_bytes());
            hash.fold_bytes(holder);
        }
        self.kv.kept_stamps().for_each(|row| hash.fold_bytes(&row.encode()));
    }
}

fn members_text(members: &Members) -> String {
    let current = joined(members.iter().map(member_text));
    let removed = joined(members.removed().map(|id| format!("MemberId({id})")));
    format!("Members {{ members: {{{current}}}, removed: {{{removed}}} }}")
}

fn member_text(Member { id, name, peer_urls, client_urls, is_learner }: &Member) -> String {
    let name = quoted(name);
    let peer_urls = joined(peer_urls.iter().map(|url| quoted(url)));
    let client_urls = joined(client_urls.iter().map(|url| quoted(url)));
    format!(
        "MemberId({id}): Member {{ id: MemberId({id}), name: {name}, peer_urls: [{peer_urls}], \
         client_urls: [{client_urls}], is_learner: {is_learner} }}"
    )
}

fn alarm_text(member: MemberId, alarm: Alarm) -> String {
    let kind = match alarm {
        Alarm::None => "None",
        Alarm::NoSpace => "NoSpace",
        Alarm::Corrupt => "Corrupt",
    };
    format!("(MemberId({member}), {kind})")
}

fn requests_text(requests: &AppliedRequests) -> String {
    let windows = joined(requests.windows().map(|(member, window)| {
        let (epoch, floor, above) = (window.epoch, window.floor, joined(&window.above));
        format!("MemberId({member}): Window {{ epoch: {epoch}, floor: {floor}, above: {{{above}}} }}")
    }));
    format!("Seen {{ members: {{{windows}}} }}")
}

fn versions_text(Versions { cluster, downgrade }: Versions) -> String {
    let text =
        |ClusterVersion { major, minor }| format!("ClusterVersion {{ major: {major}, minor: {minor} }}");
    let downgrade = downgrade.map_or("None".to_owned(), |target| format!("Some({})", text(target)));
    format!("Versions {{ cluster: {}, downgrade: {downgrade} }}", text(cluster))
}

fn joined(items: impl IntoIterator<Item: Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

/// A string literal of Rust. Beyond ASCII, the Unicode tables of the compiler decide which characters are escaped.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        if character == '\'' {
            quoted.push(character);
        } else {
            quoted.extend(character.escape_debug());
        }
    }
    quoted + "\""
}

/// FNV-1a, 64 bits.
pub(crate) struct Fnv(pub u64);

impl Fnv {
    pub fn new() -> Fnv {
        Fnv(0xcbf2_9ce4_8422_2325)
    }

    pub fn fold(&mut self, text: &str) {
        self.fold_bytes(text.as_bytes());
    }

    fn fold_bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.0 = self.0.wrapping_mul(0x0100_0000_01b3);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::LeaseId;
    use crate::seen::RequestId;

    #[test]
    fn hashes_are_those_of_release_0_1_0() {
        let mut state = State::new();
        assert_eq!(state.hash(), 0xf2b9_af7c_e0df_1553);

        for (id, name) in [(1, ""), (2, "a\"b'c\\d\n\t\r\0\x01\x7f é e\u{301} \u{200b} 名"), (3, "removed")]
        {
            let peer_urls = vec![format!("http://m{id}:2380"), "unix://m:1".to_owned()];
            let member = Member { id: MemberId(id), name: name.to_owned(), peer_urls, ..Member::default() };
            state.members.insert(Member { is_learner: id == 1, ..member });
        }
        state.members.remove(MemberId(3));
        state.members.remove(MemberId(u64::MAX));
        state.members.publish(MemberId(1), "m1".to_owned(), vec!["http://m1:2379".to_owned()]);
        state.alarms.extend([Alarm::None, Alarm::NoSpace, Alarm::Corrupt].map(|alarm| (MemberId(2), alarm)));
        for (member, counter) in [(1, 1), (1, 3), (1, 7), (2, 1)] {
            state.seen.admit(RequestId { member: MemberId(member), epoch: 9, counter });
        }
        for (id, granted) in [(-4, 0), (5, 8)] {
            let granted = LogIndex(granted);
            state.leases.restore(LeaseRecord { id: LeaseId(id), ttl_s: 60, remaining_s: 7, granted });
        }
        state.leases.attach(LeaseId(5), b"k");
        state.leases.attach(LeaseId(5), b"\0\xff");
        assert_eq!(state.hash(), 0x7172_f971_0eb5_ca17);

        state.versions.cluster = ClusterVersion { major: 3, minor: 6 };
        assert_eq!(state.hash(), 0xb29a_5e38_aeb8_4898);

        state.versions.downgrade = Some(ClusterVersion { major: 3, minor: 5 });
        assert_eq!(state.hash(), 0xc310_0921_8820_2f4d);
    }
}
