//! Removes everything from an incident that could reveal an installation or its data.

use std::collections::BTreeMap;

use crate::event::Event;
use crate::incident::Incident;

/// Stands for a message of the system, which may contain paths and addresses.
const MESSAGE: &str = "(redacted)";

/// Replaces each text with a numbered one. Equal texts get equal numbers, so that the story stays the same.
#[derive(Default)]
struct Aliases(BTreeMap<&'static str, BTreeMap<String, usize>>);

impl Aliases {
    fn replace(&mut self, kind: &'static str, text: &mut String) {
        if !text.is_empty() {
            let numbers = self.0.entry(kind).or_default();
            let next = numbers.len() + 1;
            *text = format!("{kind}-{}", numbers.entry(std::mem::take(text)).or_insert(next));
        }
    }
}

impl Incident {
    /// Replaces keys, users, addresses, messages of the system, and the names of members, which are often host names.
    pub fn redact(&mut self) {
        self.is_redacted = true;
        let mut aliases = Aliases::default();
        for entry in self.timelines.iter_mut().flat_map(|timeline| &mut timeline.entries) {
            // Each event is listed, so that a new one cannot be forgotten.
            match &mut entry.event {
                Event::Started(run) => aliases.replace("member", &mut run.name),
                Event::Members { members } => {
                    members.iter_mut().for_each(|peer| aliases.replace("member", &mut peer.name));
                }
                Event::Stopped { failure: Some(why) }
                | Event::Disconnected { why, .. }
                | Event::Doubting { why } => MESSAGE.clone_into(why),
                Event::Renewals(renewals) => {
                    aliases.replace("address", &mut renewals.address);
                    aliases.replace("user", &mut renewals.user);
                }
                Event::LeaseEnded(end) => end.keys.iter_mut().for_each(|key| aliases.replace("key", key)),
                Event::Stopped { failure: None }
                | Event::Removed
                | Event::Leader { .. }
                | Event::Campaign { .. }
                | Event::Voted { .. }
                | Event::Elected { .. }
                | Event::HandedOver { .. }
                | Event::Silent { .. }
                | Event::Heard { .. }
                | Event::Reconnected { .. }
                | Event::LeaderEnded { .. }
                | Event::LeaderDisconnected { .. }
                | Event::SlowLink { .. }
                | Event::SlowLinkEnded { .. }
                | Event::DiskStalled { .. }
                | Event::DiskRecovered { .. }
                | Event::DoubtEnded { .. }
                | Event::LogRepaired
                | Event::Paused { .. }
                | Event::Busy { .. }
                | Event::ClockStepped { .. }
                | Event::SnapshotSent { .. }
                | Event::SnapshotInstalled { .. }
                | Event::Alarm { .. }
                | Event::Dropped { .. } => {}
            }
        }
        for missing in &mut self.missing {
            aliases.replace("member", &mut missing.name);
            // Details follow the colon.
            missing.why.truncate(missing.why.find(':').unwrap_or(missing.why.len()));
        }
    }
}
