//! Compares the data of the voters by their hashes. Learners refuse the request, and a member that follows etcd
//! compares its data by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use holdfast_api::equality::Equality;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_core::Status as Refusal;

use super::etcd_move::EtcdMove;
use super::findings::{Findings, is_denied};
use super::overview::Overview;
use super::problem::Problem;
use super::split::Side;
use super::witness::{Witness, is_same_address};
use crate::screen::plain;

/// Larger data is not hashed, because that would take each member seconds. `endpoint hashkv --cluster` does it.
pub const BYTES_MAX: i64 = 100 << 20;
/// The limit in the console, which repeats the check often.
pub const OFTEN_BYTES_MAX: i64 = 16 << 20;
/// The limit during a move, because etcd's leader applies no writes while it hashes.
const MOVING_BYTES_MAX: i64 = 4 << 20;

const ROUNDS_MAX: usize = 4;

/// What hashes must have in common to be comparable: the program, its release, the revision, and the compaction.
type Basis = (bool, String, i64, i64);

/// The members by the basis and the value of their hashes.
type Hashes = BTreeMap<Basis, BTreeMap<u32, BTreeSet<String>>>;

/// One request to each endpoint.
pub struct Round<'a> {
    /// 0: the current one.
    pub revision: i64,
    pub responses: Vec<(&'a Witness, Result<pb::HashKvResponse, CallError>)>,
}

/// The conclusion from the rounds so far.
///
/// A difference must appear twice, because a new state version changes the hash, and members apply it at different
/// times. Hashes are not comparable while members apply a compaction. If that is at the current revision, only a
/// request for the current one succeeds on all members.
#[derive(Default)]
pub struct Rounds {
    count: usize,
    has_differed: bool,
}

/// The endpoints whose hashes are to be compared. There are none if the data is larger than `bytes_max`.
pub fn select<'a>(
    overview: &Overview,
    shown: &'a Side,
    bytes_max: i64,
    findings: &mut Findings,
) -> Vec<&'a Witness> {
    let witnesses = compared(shown);
    let is_moving = EtcdMove::of(overview).is_some();
    let bytes_max = if is_moving { MOVING_BYTES_MAX } else { bytes_max };
    if shown.witnesses.iter().any(|it| it.probe.software.equality() == Some(Equality::Unknown)) {
        findings.unchecked.push("A member has not compared its data with that of etcd yet.".to_owned());
    }
    if witnesses.len() < 2 {
        return Vec::new();
    }
    if witnesses.iter().any(|it| it.status.db_size_in_use > bytes_max) {
        // During a move, the members compare their data themselves.
        if !is_moving && witnesses.iter().any(|it| it.id() != witnesses[0].id()) {
            findings.unchecked.push(format!(
                "The data of the members was not compared, because it is larger than {} MiB. `endpoint hashkv \
                 --cluster` does that.",
                bytes_max >> 20
            ));
        }
        return Vec::new();
    }
    witnesses
}

/// The endpoints whose members have applied all that was committed. The others are reported for that.
fn compared(shown: &Side) -> Vec<&Witness> {
    let mut all: Vec<&Witness> = Vec::new();
    for witness in
        shown.witnesses.iter().filter(|it| it.confirmed().is_some() && it.probe.software.equality().is_none())
    {
        // A proxy hides the program, so its hash would not be comparable.
        let is_direct = |other: &Witness| other.id() == witness.id() && other.probe.software.is_holdfast();
        let is_proxy = !witness.probe.software.is_holdfast() && shown.witnesses.iter().any(is_direct);
        if !is_proxy && !all.iter().any(|it| is_same_address(&it.probe.endpoint, &witness.probe.endpoint)) {
            all.push(witness);
        }
    }
    all
}

impl Rounds {
    /// Adds what is certain to `findings`. If another round is needed, returns whether it is for the current revision.
    pub fn judge(
        &mut self,
        overview: &Overview,
        round: &Round<'_>,
        findings: &mut Findings,
    ) -> ControlFlow<(), bool> {
        self.count += 1;
        let errors =
            || round.responses.iter().filter_map(|(it, response)| Some((it.id(), response.as_ref().err()?)));
        if errors().any(|(_, error)| is_denied(error)) {
            return give_up(overview, "that needs the role root", findings);
        }
        for (id, error) in errors().filter(|(_, error)| !error.is(Refusal::Compacted)) {
            findings.unanswered(overview, id, "the hash of its data", &error.to_string());
        }

        let hashes = round.hashes(overview);
        let difference = hashes.values().find(|groups| groups.len() > 1);
        if let Some(groups) = difference.filter(|_| self.has_differed) {
            findings.problems.push(other_data(groups.values()));
            return ControlFlow::Break(());
        }
        self.has_differed |= difference.is_some();

        let releases: BTreeSet<_> = hashes.keys().map(|(program, release, ..)| (program, release)).collect();
        let is_comparable =
            errors().all(|(_, it)| !it.is(Refusal::Compacted)) && releases.len() == hashes.len();
        match (difference, is_comparable) {
            (None, _) if !findings.problems.is_empty() => ControlFlow::Break(()),
            (None, true) if releases.len() > 1 => give_up(overview, "they run different releases", findings),
            (None, true) => ControlFlow::Break(()),
            _ if self.count == ROUNDS_MAX => {
                give_up(overview, "their revisions or compactions kept changing", findings)
            }
            (Some(_), _) => ControlFlow::Continue(round.revision == 0),
            (None, false) => ControlFlow::Continue(round.revision != 0),
        }
    }
}

fn give_up(overview: &Overview, reason: &str, findings: &mut Findings) -> ControlFlow<(), bool> {
    // One member may respond at several addresses.
    if overview.members.len() > 1 {
        findings.unchecked.push(format!("The data of the members was not compared, because {reason}."));
    }
    ControlFlow::Break(())
}

impl Round<'_> {
    fn hashes(&self, overview: &Overview) -> Hashes {
        let mut hashes = Hashes::new();
        for (witness, response) in &self.responses {
            let Ok(response) = response else { continue };
            let header = response.header.unwrap_or(witness.header);
            let revision = if self.revision == 0 { header.revision } else { self.revision };
            let Witness { probe, status, .. } = witness;
            let basis =
                (probe.software.is_holdfast(), status.version.clone(), revision, response.compact_revision);
            let name =
                format!("{} at {}", overview.name_of(header.member_id), plain(probe.endpoint.as_bytes()));
            hashes.entry(basis).or_default().entry(response.hash).or_default().insert(name);
        }
        hashes
    }
}

/// The members that lack revisions which another one had before their linearizable reads. Hashes do not show that.
pub fn missing_revisions(overview: &Overview, shown: &Side) -> Option<Problem> {
    let newest = shown.witnesses.iter().max_by_key(|it| it.header.revision)?;
    let is_short = |it: &&Witness| it.confirmed_status().is_some() && it.revision() < newest.header.revision;
    let short = shown.witnesses.iter().find(is_short)?;
    let text = format!(
        "The members have different data: {} is at revision {}, and {} at {}, although it has applied the whole log. \
         {REMEDY}",
        overview.name_of(newest.id()),
        newest.header.revision,
        overview.name_of(short.id()),
        short.revision()
    );
    Some(Problem { kind: "split_brain", member_id: 0, text })
}

/// The majority may be the members that were emptied.
const REMEDY: &str = "It is unknown which are right, even if they are a majority. Save a backup of each, and compare \
                      them. Replace a member only while a majority runs without it, and keep its data directory.";

fn other_data<'a>(groups: impl Iterator<Item = &'a BTreeSet<String>>) -> Problem {
    let mut groups: Vec<String> =
        groups.map(|names| Vec::from_iter(names.iter().cloned()).join(", ")).collect();
    groups.sort();
    let text = format!(
        "The members have different data at the same revision. The groups with equal data are: {}. {REMEDY}",
        groups.join("; ")
    );
    Problem { kind: "split_brain", member_id: 0, text }
}
