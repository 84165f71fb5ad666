//! `member replace`: replaces a member that has lost its data by a new one on the same host.
//!
//! Each step follows from the member list and from the record in the data directory, so a second run continues the
//! first. The member itself sets its files aside at its next start, because only it knows its `--wal-dir` and its user.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::replacement::{self, Replacement, WrongFiles};
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Spec};
use crate::cluster::overview::{MemberView, Overview, is_unstarted};
use crate::command::member_arg::MemberArg;
use crate::exit::{CommandResult, Exit};
use crate::output::print;
use crate::read::Timeouts;
use crate::read::observer::ClusterReader;

const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "data directory of the member (required)");
const WAIT: Flag<Duration> =
    Flag::duration("wait", "1h0m0s", "how long to wait for the new member to start and catch up");

pub static SPEC: Spec =
    Spec::leaf("replace <member-id|name>", "Replaces a member whose data is lost or damaged", |parsed| {
        Box::pin(replace(parsed))
    })
    .extension()
    .long(
        "Replaces a member whose data is lost or damaged.

Run it on the host of the stopped member, with the other members as endpoints. It removes the member,
and adds a learner with the same peer URLs. Then start the member with its usual settings: it moves its
files to DATA-DIR/removed, and joins. The command waits for that, and promotes it.

Nothing is changed unless a majority runs without the member. If the command is interrupted, run it
again.",
    )
    .flags(&[DATA_DIR.spec, WAIT.spec]);

const PAUSE: Duration = Duration::from_millis(200);

/// How long a removal or an addition is repeated. Members refuse both until they have been connected for five seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the lock is tried. A member that is restarted in a loop holds it for a moment each time.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
enum ReplaceError {
    #[error("cannot use {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error("{} is no directory; on a new disk, create it for the user of the member", .0.display())]
    NoDirectory(PathBuf),
    #[error("the data directory is in use by a running member; only a stopped member is replaced")]
    Locked,
    #[error("{0} is running; only a stopped member is replaced")]
    Running(String),
    #[error(
        "--data-dir is not that of this member: {0}; correct the flag, or move the files away and keep them"
    )]
    Files(WrongFiles),
    #[error("--data-dir has the data of etcd, which needs `member remove` and `member add`")]
    Etcd,
    #[error(
        "the file `replacement` in --data-dir records an unfinished replacement of {name:?} in cluster {cluster_id:x}"
    )]
    Unfinished { name: String, cluster_id: u64 },
    #[error(
        "no leader with a majority responds, so this member may have the last copy of a write; nothing is changed"
    )]
    NoLeader,
    #[error("{healthy} of the other voters follow the leader, and {needed} must; nothing is changed")]
    NoMajority { healthy: usize, needed: usize },
    #[error("the new member has not started and caught up within --wait; run this command again to continue")]
    NotJoined,
    #[error("the members have changed meanwhile; run this command again to continue")]
    Changed,
}

impl From<ReplaceError> for Exit {
    fn from(error: ReplaceError) -> Exit {
        Exit::error(error)
    }
}

async fn replace(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [word] = words.as_slice() else { return Err(Exit::arguments("member ID is not provided")) };
    let dir = PathBuf::from(parsed.get(DATA_DIR));
    if dir.as_os_str().is_empty() {
        return Err(Exit::arguments("--data-dir is not provided"));
    }
    if !dir.is_dir() {
        return Err(ReplaceError::NoDirectory(dir).into());
    }

    let (client, _) = parsed.connect().await?;
    let timeouts = globals::timeouts(parsed);
    let steps = Steps { client, timeouts, dir };
    let overview = steps.find_leader().await?;

    let members = steps.members().await?;
    let mut record = steps.plan(word, overview.cluster_id, &members).await?;
    let needs_start = successor(&record, &members).is_none_or(is_unstarted);
    if needs_start {
        if successor(&record, &members).is_none() {
            check_cluster(&overview, record.old_id)?;
        }
        steps.exchange(&mut record, &members).await?;
    }

    let advice = if needs_start { "Start it" } else { "If it is not running, start it" };
    print(format!("Waiting for {word}. {advice} with its usual settings.\n").as_bytes())?;
    let new_id = steps.promote(&record, Instant::now() + parsed.get(WAIT)).await?;
    fs::remove_file(steps.dir.join(replacement::FILE)).map_err(|error| steps.unusable(error))?;
    print(format!("Member {:x} replaced by {new_id:x}\n", record.old_id).as_bytes())
}

/// What all steps need.
struct Steps {
    client: Client,
    timeouts: Timeouts,
    dir: PathBuf,
}

impl Steps {
    /// Waits for the end of an election, because the stopped member may have been the leader. The client then uses
    /// only voters that reach a majority.
    async fn find_leader(&self) -> Result<Overview, Exit> {
        let mut observer = ClusterReader::new(self.client.clone(), self.timeouts);
        let deadline = Instant::now() + self.timeouts.call;
        loop {
            let overview = observer.locate().await?;
            let leads = |view: &MemberView| view.role(overview.leader) == "leader";
            if overview.members.iter().any(leads) {
                match self.members().await {
                    Ok(_) => return Ok(overview),
                    Err(error) if !is_passing(&error) => return Err(error.into()),
                    Err(_) => {}
                }
            }
            if Instant::now() >= deadline {
                return Err(ReplaceError::NoLeader.into());
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the unfinished replacement of the member that `word` selects, or a new one.
    async fn plan(&self, word: &str, cluster_id: u64, members: &[pb::Member]) -> Result<Replacement, Exit> {
        let recorded = Replacement::read(&self.dir).map_err(|error| self.unusable(error))?;
        if let Some(record) = recorded.filter(|record| is_unfinished(record, members)) {
            let is_selected = record.name == word || u64::from_str_radix(word, 16) == Ok(record.old_id);
            if !is_selected || record.cluster_id != cluster_id {
                return Err(
                    ReplaceError::Unfinished { name: record.name, cluster_id: record.cluster_id }.into()
                );
            }
            return Ok(record);
        }

        let argument =
            MemberArg::parse(word, |why| format!("bad member ID arg ({why}), expecting ID in Hex"));
        let old_id = argument.id(&self.bounded()).await?;
        let Some(old) = members.iter().find(|member| member.id == old_id) else {
            return Err(argument
                .explained(&self.bounded(), Exit::error(Refusal::MemberNotFound.text()))
                .await);
        };
        Ok(Replacement {
            cluster_id,
            name: old.name.clone(),
            peer_urls: old.peer_ur_ls.clone(),
            is_learner: old.is_learner,
            old_id,
            new_id: None,
            others: Default::default(),
        })
    }

    /// Removes the old member and adds the new one, as far as that is left to do, and records how the new one joins.
    async fn exchange(&self, record: &mut Replacement, members: &[pb::Member]) -> CommandResult {
        // Once the new member exists, it may be the one that holds the lock.
        let is_added = successor(record, members).is_some();
        let _lock = if is_added { None } else { lock(&self.dir).await? };

        let others = members.iter().filter(|member| member.peer_ur_ls != record.peer_urls);
        record.others = others.map(|member| (member.id, member.peer_ur_ls.clone())).collect();
        check_files(&self.dir, record)?;
        // After the removal, only this record has the peer URLs.
        record.write(&self.dir).map_err(|error| self.unusable(error))?;

        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let new_id = loop {
            match self.change(record).await {
                Ok(new_id) => break new_id,
                Err(error) if is_passing(&error) && Instant::now() < deadline => sleep(PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        };

        record.new_id = Some(new_id);
        record.write(&self.dir).map_err(|error| self.unusable(error))?;
        print(format!("Member {:x} removed, and member {new_id:x} added\n", record.old_id).as_bytes())
    }

    /// Makes the changes that the member list lacks. Returns the id of the new member.
    async fn change(&self, record: &Replacement) -> Result<u64, CallError> {
        let members = self.members().await?;
        if let Some(new) = successor(record, &members) {
            return Ok(new.id);
        }
        if members.iter().any(|member| member.id == record.old_id) {
            self.bounded().member_remove(pb::MemberRemoveRequest { id: record.old_id }).await?;
        }

        let request = |is_learner| pb::MemberAddRequest { peer_ur_ls: record.peer_urls.clone(), is_learner };
        let added = match self.bounded().member_add(request(true)).await {
            // A standby has the place of the learner. A new voter needs the same majority as the stopped one did.
            Err(error) if error.is(Refusal::TooManyLearners) && !record.is_learner => {
                self.bounded().member_add(request(false)).await?
            }
            added => added?,
        };
        added
            .member
            .map(|new| new.id)
            .ok_or_else(|| CallError::Own("the response lacks the new member".to_owned()))
    }

    /// Waits until the new member has started, and gives it the role of the old one. Returns its id.
    async fn promote(&self, record: &Replacement, deadline: Instant) -> Result<u64, Exit> {
        loop {
            let attempt = match self.members().await {
                Ok(members) => {
                    self.try_promote(record, successor(record, &members).ok_or(ReplaceError::Changed)?).await
                }
                Err(error) => Err(error),
            };
            match attempt {
                Ok(Some(new_id)) => return Ok(new_id),
                Err(error) if !is_passing(&error) => return Err(error.into()),
                _ if Instant::now() >= deadline => return Err(ReplaceError::NotJoined.into()),
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// `None`: the new member has not started.
    async fn try_promote(&self, record: &Replacement, new: &pb::Member) -> Result<Option<u64>, CallError> {
        if is_unstarted(new) {
            return Ok(None);
        }
        if new.is_learner && !record.is_learner {
            self.bounded().member_promote(pb::MemberPromoteRequest { id: new.id }).await?;
        }
        Ok(Some(new.id))
    }

    async fn members(&self) -> Result<Vec<pb::Member>, CallError> {
        Ok(self.bounded().member_list(pb::MemberListRequest { linearizable: true }).await?.members)
    }

    fn bounded(&self) -> Client {
        self.client.clone().until(Instant::now() + self.timeouts.call)
    }

    fn unusable(&self, error: io::Error) -> ReplaceError {
        ReplaceError::Io { path: self.dir.join(replacement::FILE), error }
    }
}

/// The member that has taken the peer URLs of the old one.
fn successor<'a>(record: &Replacement, members: &'a [pb::Member]) -> Option<&'a pb::Member> {
    members.iter().find(|member| member.id != record.old_id && member.peer_ur_ls == record.peer_urls)
}

/// Whether the old member has been removed, and no new one has its role yet.
fn is_unfinished(record: &Replacement, members: &[pb::Member]) -> bool {
    let is_incomplete = |new: &pb::Member| is_unstarted(new) || (new.is_learner && !record.is_learner);
    members.iter().all(|member| member.id != record.old_id)
        && successor(record, members).is_none_or(is_incomplete)
}

/// Whether a later attempt may succeed, or find that an earlier one or `--members-file` has made the change.
fn is_passing(error: &CallError) -> bool {
    let refusals =
        [Refusal::LearnerNotReady, Refusal::MemberNotLearner, Refusal::MemberNotFound, Refusal::PeerUrlExist];
    error.is_unavailable()
        || matches!(error, CallError::TimedOut)
        || refusals.into_iter().any(|it| error.is(it))
}

/// Checks that the old member has stopped, and that the others are a majority even with a new voter that is down. The
/// cluster refuses the addition otherwise, but only after the removal.
fn check_cluster(overview: &Overview, old_id: u64) -> Result<(), ReplaceError> {
    if overview.members.iter().any(|view| view.member.id == old_id && view.reading.is_ok()) {
        return Err(ReplaceError::Running(overview.name_of(old_id)));
    }

    let voters =
        || overview.members.iter().filter(|view| !view.member.is_learner && view.member.id != old_id);
    let follows =
        |view: &&MemberView| view.reading.as_ref().is_ok_and(|it| it.status.leader == overview.leader);
    let healthy = voters().filter(follows).count();
    let count = voters().count();
    // A single voter may always add a member.
    let needed = count.min(count.div_ceil(2) + 1);
    if healthy < needed { Err(ReplaceError::NoMajority { healthy, needed }) } else { Ok(()) }
}

fn check_files(dir: &Path, record: &Replacement) -> Result<(), ReplaceError> {
    let member = dir.join("member");
    let owners = replacement::owners(&member, &member.join("wal"));
    if owners.is_empty() && member.join("snap/db").exists() {
        return Err(ReplaceError::Etcd);
    }
    record.check_owners(&owners).map_err(ReplaceError::Files)
}

/// Takes the lock of the member, so that it cannot start. `None`: the directory has none.
async fn lock(dir: &Path) -> Result<Option<File>, ReplaceError> {
    let path = dir.join("member/lock");
    let file = match File::options().write(true).open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(ReplaceError::Io { path, error }),
    };

    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(PAUSE).await,
            Err(TryLockError::WouldBlock) => return Err(ReplaceError::Locked),
            Err(TryLockError::Error(error)) => return Err(ReplaceError::Io { path, error }),
        }
    }
}
