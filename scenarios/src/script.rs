//! Reads the steps of a scenario, one after the other.

use std::cell::Cell;
use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::internal::members::derive_added_member_id;
use holdfast_core::request::{PutRequest, Request, RequestOp, TxnRequest};

use crate::action::{Action, Down};
use crate::fields::Fields;
use crate::format::{COUNT, Format, Group, INTEGER, Member, Number, TEXT};
use crate::holder::HolderStep;
use crate::member_names::MemberNames;
use crate::members::{MemberGroup, MemberRef, member_number};
use crate::step::{Expect, ExpectedResponse, ScenarioStep, StepRequest, When};
use crate::table::{FileError, Item, Read, Table};
use crate::text::translate;

/// The newest value of the key `version`. From 2 on, the simulator gives members the settings of the server.
const VERSION: u64 = 2;

/// The version of a file with these steps. Version 1 has none that is a text.
pub fn take_version(file: &mut Table<'_>, steps: &[Item<'_>]) -> Read<u64> {
    match file.take("version") {
        Some(version) => version.count_in(1, VERSION),
        None if steps.iter().any(Item::is_text) => Ok(2),
        None => Ok(1),
    }
}

/// Default time at which operators add a member, by their wall clock.
const UNIX_S: u64 = 1_700_000_000;

/// Largest number of steps. A longer script is probably a mistake.
const STEPS_MAX: usize = 200_000;

/// Largest size of all that `value_bytes`, `fill` and `repeat` generate from a few words.
const GENERATED_MIB_MAX: u64 = 1024;

/// The memory of an operation of a txn, without its key and value.
const OP_BYTES: u64 = size_of::<RequestOp>() as u64;

/// Puts in one transaction of `fill`.
const FILL_OPS: usize = 100;

/// The members and names to which the next step can refer.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// Number of members.
    pub members: usize,
    pub member_names: MemberNames,
    /// Names of members, and those that earlier steps defined.
    pub names: BTreeSet<String>,
    /// Those of the names that belong to holders.
    pub holders: BTreeSet<String>,
    pub joining: Joining,
    /// Whether the next step waits for the result of any request by default, as it does in a lab.
    pub waits: bool,
    /// Members that steps have added.
    pub added: Vec<MemberId>,
    /// The size of what the steps so far have generated.
    pub generated_bytes: Cell<u64>,
}

/// What happens when a step adds a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Joining {
    /// The member gets the next number.
    #[default]
    Numbered,
    /// The step is refused, since the number of members depends on the seed.
    Refused,
    /// Nothing, since the file describes all joining members.
    Described,
}

impl Known {
    /// A cluster whose members have these names.
    pub fn named<'a>(members: impl IntoIterator<Item = &'a str>) -> Known {
        let names: BTreeSet<String> = members.into_iter().map(str::to_owned).collect();
        Known { members: names.len(), names, ..Known::default() }
    }

    /// The number of the member that the key `names` calls so.
    pub(crate) fn given_member(&self, name: &str) -> Option<usize> {
        self.member_names.number_of(name, self.members)
    }

    /// Reads all steps. `line_of` returns the line of an offset.
    pub fn read_steps(
        &mut self,
        items: Vec<Item<'_>>,
        line_of: &dyn Fn(usize) -> u32,
    ) -> Read<Vec<ScenarioStep>> {
        let mut steps: Vec<ScenarioStep> = Vec::new();
        for item in items {
            let at = item.at;
            if let Ok(text) = item.text() {
                let fields = translate(&text).map_err(|error| FileError::new(at, error.to_string()))?;
                let table = Table::parse(&fields, item.rng().next());
                let added = table.and_then(|table| self.add_steps(table, line_of(at), &mut steps));
                added.map_err(|error| FileError { at, ..error })?;
            } else {
                self.add_steps(item.table()?, line_of(at), &mut steps)?;
            }
            check_step_count(at, steps.len())?;
        }
        Ok(steps)
    }

    fn add_steps(&mut self, mut t: Table<'_>, line: u32, steps: &mut Vec<ScenarioStep>) -> Read<()> {
        if let Some(item) = t.take("repeat") {
            self.repeat(item, steps)?;
            t.finish()
        } else if let Some(item) = t.take("fill") {
            self.read_fill(item, t, line, steps)
        } else {
            steps.push(self.read_step(t, line)?);
            Ok(())
        }
    }

    /// Counts bytes before they are generated for the text at `at`. Errors: the file generates too many.
    pub(crate) fn generate(&self, at: usize, bytes: u64) -> Read<()> {
        self.generated_bytes.update(|before| before.saturating_add(bytes));
        if self.generated_bytes.get() > GENERATED_MIB_MAX << 20 {
            return Err(FileError::new(at, format!("the requests take more than {GENERATED_MIB_MAX} MiB")));
        }
        Ok(())
    }

    pub(crate) fn read_step(&mut self, mut t: Table<'_>, line: u32) -> Read<ScenarioStep> {
        let at = t.at;
        let waits = self.waits && !t.has("waits");
        let short_form = t.take_one_of(&["isolate", "kill", "restart", "power_off"])?;
        let mut step = ScenarioStep::new(line);
        let mut f = Fields::reader(t, self);
        step.fields(&mut f)?;
        f.finish()?;

        if let Some(item) = short_form {
            if !matches!(step.action, Action::Wait | Action::Member(MemberRef::Leader)) {
                return Err(item.error_at(format!("`{}` needs a step of its own", item.key())));
            }
            step.action = self.read_short_form(item)?;
        }
        self.check_holders(&step, at)?;
        if let Action::Call { call, .. } = &mut step.action {
            call.waits |= waits;
            self.add_member(&mut call.request).map_err(|what| FileError::new(at, what))?;
        }
        self.names.extend(step.name.clone());
        Ok(step)
    }

    /// Reads a fault that has only members, such as `kill = "m1"`. It means the same as in a short text.
    fn read_short_form(&self, item: Item<'_>) -> Read<Action> {
        let key = item.key().to_owned();
        let members = Group.read(item, self)?;
        Ok(match key.as_str() {
            "isolate" => Action::Cut { from: members, to: MemberGroup::Rest, both: true },
            "restart" => Action::Crash { members, power: false, down: Down::For(0) },
            _ => Action::Crash { members, power: key == "power_off", down: Down::UntilStarted },
        })
    }

    /// Records the name of a new holder, and refuses what cannot be done to one.
    fn check_holders(&mut self, step: &ScenarioStep, at: usize) -> Read<()> {
        let refuse = |what: String| Err(FileError::new(at, what));

        if let Action::Holder(HolderStep { name, .. }) = &step.action {
            let is_reserved =
                ["", "leader", "old_leader", "follower", "all", "rest"].contains(&name.as_str());
            let is_of_member = self.given_member(name).or(member_number(name)).is_some();
            if is_reserved || is_of_member || !self.names.insert(name.clone()) {
                return refuse(format!("a holder needs a name of its own, and `{name}` is taken"));
            }
            self.holders.insert(name.clone());
        }
        if let Some(name) = step.name.as_ref().filter(|name| self.holders.contains(*name)) {
            return refuse(format!("`{name}` is the name of a holder"));
        }
        if let Some(name) = step.name.as_ref().filter(|name| self.given_member(name).is_some()) {
            return refuse(format!("`{name}` is the name of a member"));
        }
        if let Action::Unlock(name) = &step.action
            && !self.holders.contains(name)
        {
            return refuse(format!("`{name}` is not a holder"));
        }
        if self.holders.is_empty() || step.action.as_holder_fault().is_some() {
            return Ok(());
        }

        let link = step.action.link_of(&|name| self.holders.contains(name));
        let members =
            link.map_or_else(|| step.action.members(), |link| Action::Start(link.members.clone()).members());
        members.iter().try_for_each(|member| match member {
            MemberRef::Named(name) if self.holders.contains(name) => refuse(format!(
                "`{name}` is a holder, so it can only stand alone in pause, suspend, clock, isolate, kill, restart, \
                 start or unlock, or on one side of cut, loss or delay"
            )),
            _ => Ok(()),
        })
    }

    /// If the request adds a member, fills in its missing fields and gives the member a number.
    fn add_member(&mut self, request: &mut Request) -> Result<(), &'static str> {
        let Request::MemberAdd { peer_urls, unix_s, .. } = request else { return Ok(()) };
        match self.joining {
            Joining::Numbered => {}
            Joining::Refused => return Err("a step can add a member only if `nodes` is a single number"),
            Joining::Described => return Ok(()),
        }
        if peer_urls.is_empty() {
            peer_urls.push(format!("http://m{}:2380", self.members));
        }
        if *unix_s == 0 {
            *unix_s = UNIX_S + self.members as u64;
        }
        let id = derive_added_member_id(peer_urls, *unix_s);
        if !self.added.contains(&id) {
            self.added.push(id);
            self.members += 1;
        }
        Ok(())
    }

    /// Reads `fill = { to, keys = 500, prefix = "k", value_bytes = 10, lease = 7 }`: puts of the keys k0000, k0001 and
    /// so on, in one transaction after the other.
    fn read_fill(
        &self,
        item: Item<'_>,
        step: Table<'_>,
        line: u32,
        steps: &mut Vec<ScenarioStep>,
    ) -> Read<()> {
        let mut when = When::After(0);
        let mut f = Fields::reader(step, self);
        when.step_fields(&mut f)?;
        f.finish()?;
        let mut to = MemberRef::Leader;
        let mut keys = 0_usize;
        let mut prefix = String::new();
        let mut length = 0;
        let mut lease = LeaseId(0);
        let at = item.at;
        let mut f = Fields::reader(item.table()?, self);
        f.need("to", Member, &mut to)?;
        f.need("keys", Number(1, 10_000), &mut keys)?;
        f.field("prefix", TEXT, &mut prefix)?;
        f.field("value_bytes", Number(0, (1 << 20) - 1), &mut length)?;
        f.field("lease", INTEGER, &mut lease.0)?;
        f.finish()?;
        self.generate(at, keys as u64 * (OP_BYTES + (prefix.len() + length) as u64))?;
        let value = Bytes::from(vec![b'.'; length]);
        let puts: Vec<RequestOp> = (0..keys)
            .map(|number| {
                let key = format!("{prefix}{number:04}").into();
                let value = value.clone();
                RequestOp::Put(PutRequest { key, value, lease, ..PutRequest::default() })
            })
            .collect();
        for chunk in puts.chunks(FILL_OPS) {
            let txn = TxnRequest { success: chunk.to_vec(), ..TxnRequest::default() };
            let call = StepRequest {
                expect: Expect::Ok(ExpectedResponse::default()),
                waits: true,
                ..StepRequest::new(Request::Txn(txn))
            };
            let when = std::mem::replace(&mut when, When::After(0));
            steps.push(ScenarioStep {
                when,
                action: Action::Call { to: to.clone(), call },
                ..ScenarioStep::new(line)
            });
        }
        Ok(())
    }

    /// Reads `repeat = { steps = 3, times = 20 }`: the last three steps are repeated twenty times.
    fn repeat(&self, item: Item<'_>, steps: &mut Vec<ScenarioStep>) -> Read<()> {
        let mut count = 0_usize;
        let mut times = 0_usize;
        let at = item.at;
        let mut f = Fields::reader(item.table()?, self);
        f.need("steps", COUNT, &mut count)?;
        f.need("times", COUNT, &mut times)?;
        f.finish()?;
        if count == 0 || count > steps.len() {
            return Err(FileError::new(at, format!("there are {} steps before this one", steps.len())));
        }
        check_step_count(at, count.saturating_mul(times))?;
        let block = steps[steps.len() - count..].to_vec();
        // The copies share their keys and values.
        self.generate(at, times as u64 * OP_BYTES * block.iter().map(op_count).sum::<u64>())?;
        for _ in 0..times {
            steps.extend_from_slice(&block);
        }
        Ok(())
    }
}

fn check_step_count(at: usize, count: usize) -> Read<()> {
    if count > STEPS_MAX { Err(FileError::new(at, format!("more than {STEPS_MAX} steps"))) } else { Ok(()) }
}

/// The compares and operations of a step's txn, including those of nested ones.
fn op_count(step: &ScenarioStep) -> u64 {
    let Action::Call { call: StepRequest { request: Request::Txn(txn), .. }, .. } = &step.action else {
        return 0;
    };
    let mut count = 0;
    let mut open = vec![txn];
    while let Some(txn) = open.pop() {
        count += (txn.compare.len() + txn.success.len() + txn.failure.len()) as u64;
        let ops = txn.success.iter().chain(&txn.failure);
        open.extend(
            ops.filter_map(|op| if let RequestOp::Txn(nested) = op { Some(&**nested) } else { None }),
        );
    }
    count
}
