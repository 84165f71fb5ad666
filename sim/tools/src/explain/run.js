"use strict";
// The recorded run that the page contains, and functions that read it. Times are in ns; -1 means none.

const run = JSON.parse(document.getElementById("run").textContent);

// Kinds of events, as tables.rs numbers them.
const MEMBER_STATE = 0, SENT = 1, ENDED = 2, BEGINS = 3, ENDS = 4, COMMITTED = 5, NOTE = 6, TIMED_OUT = 7,
  RESPONSE_LOST = 8, CALL = 9, RECEIVED = 10, ANSWERED = 11, WATCH_MESSAGE = 12, CHECK_FAILED = 13;
// Columns of the tables.
const F = { at: 0, turn: 1, member: 2, role: 3, term: 4, vote: 5, leader: 6, last: 7, durable: 8, committed: 9,
  applied: 10, revision: 11, compact: 12, leases: 13, deadline: 14 };
const L = { from: 0, to: 1, kind: 2, sent: 3, ended: 4, result: 5, flags: 6, text: 7 };
const O = { client: 0, member: 1, call: 2, received: 3, end: 4, outcome: 5, text: 6, response: 7, revision: 8 };
const P = { at: 0, stream: 1, member: 2, delivery: 3, text: 4 };
const N = { at: 0, turn: 1, member: 2, cls: 3, text: 4 };
const D = { at: 0, turn: 1, member: 2, index: 3, term: 4, text: 5 };
const S = { kind: 0, members: 1, links: 2, text: 3, from: 4, until: 5 };
const ROLES = ["follower", "pre-candidate", "candidate", "leader"];
const ARRIVED = 1, LOST = 2, HELD = 4;

const count = run.events.length / 2;
const kinds = new Uint8Array(count);
const indexes = new Int32Array(count);
const times = new Float64Array(count);
const turns = new Float64Array(count);
// The events of each message and request on this page; -1: not on this page.
const messageSent = new Int32Array(run.messages.length).fill(-1);
const messageEnded = new Int32Array(run.messages.length).fill(-1);
const opEvents = run.ops.map(() => ({ call: -1, received: -1, end: -1 }));
// For each member, the events that changed its state, and the new states. The first ones are from before the page.
const stateChanges = run.members.map(() => ({ events: [], rows: [] }));
let failureEvent = -1;

for (let row = 0; row < run.memberStatesBefore; row++) {
  const changes = stateChanges[run.memberStates[row][F.member]];
  changes.events.push(-1);
  changes.rows.push(row);
}
for (let i = 0; i < count; i++) {
  const kind = run.events[2 * i], index = run.events[2 * i + 1];
  kinds[i] = kind;
  indexes[i] = index;
  times[i] = timeOf(kind, index, i ? times[i - 1] : run.window.from);
  turns[i] = turnOf(kind, index, i ? turns[i - 1] : run.window.fromTurn);
  if (kind === SENT) {
    messageSent[index] = i;
    if (isUnsent(run.messages[index])) messageEnded[index] = i;
  }
  if (kind === ENDED) messageEnded[index] = i;
  if (kind === CALL) opEvents[index].call = i;
  if (kind === RECEIVED) opEvents[index].received = i;
  if (kind === ANSWERED || (kind === TIMED_OUT && opEvents[index].end < 0)) opEvents[index].end = i;
  if (kind === CHECK_FAILED) failureEvent = i;
  if (kind === MEMBER_STATE) {
    const changes = stateChanges[run.memberStates[index][F.member]];
    changes.events.push(i);
    changes.rows.push(index);
  }
}

function timeOf(kind, index, before) {
  switch (kind) {
    case MEMBER_STATE: return run.memberStates[index][F.at];
    case SENT: return run.messages[index][L.sent];
    case ENDED: return run.messages[index][L.ended];
    case BEGINS: return run.spans[index][S.from];
    case ENDS: return run.spans[index][S.until];
    case COMMITTED: return run.committed[index][D.at];
    case NOTE: return run.notes[index][N.at];
    case CALL: return run.ops[index][O.call];
    case RECEIVED: return run.ops[index][O.received];
    case ANSWERED: return run.ops[index][O.end];
    case WATCH_MESSAGE: return run.watchMessages[index][P.at];
    case CHECK_FAILED: return run.failure.at;
    default: return before;
  }
}

function turnOf(kind, index, before) {
  switch (kind) {
    case MEMBER_STATE: return run.memberStates[index][F.turn];
    case COMMITTED: return run.committed[index][D.turn];
    case NOTE: return run.notes[index][N.turn];
    case CHECK_FAILED: return run.failure.turn;
    default: return before;
  }
}

// The first index in a sorted array whose value is at least `value`.
function lowerBound(sorted, value) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] < value) low = middle + 1; else high = middle;
  }
  return low;
}

// The state of a member at an event, and the previous one; null if there is none.
function memberStateAt(member, event) {
  const changes = stateChanges[member];
  const index = lowerBound(changes.events, event + 1) - 1;
  return {
    now: index < 0 ? null : run.memberStates[changes.rows[index]],
    before: index < 1 ? null : run.memberStates[changes.rows[index - 1]],
    changed: index >= 0 && changes.events[index] === event,
  };
}

// Whether a member's process runs at an event.
function isUp(member, event) {
  const at = times[event];
  return run.processRuns.some(([m, from, until]) => m === member && from <= at && (until < 0 || at < until));
}

const seconds = (ns) => (ns / 1e9).toFixed(6);
const name = (member) => (member < 0 ? "none" : run.names[member]);
const textOf = (number) => (number < 0 ? "" : run.texts[number]);

function took(ns) {
  if (ns < 1e6) return (ns / 1e3).toFixed(0) + " us";
  return ns < 1e9 ? (ns / 1e6).toFixed(1) + " ms" : (ns / 1e9).toFixed(2) + " s";
}

// Members that an event is about, and whether clients are.
function subjectsOf(i) {
  const index = indexes[i];
  switch (kinds[i]) {
    case MEMBER_STATE: return { members: [run.memberStates[index][F.member]], clients: false };
    case SENT: case ENDED: return { members: [run.messages[index][L.from], run.messages[index][L.to]], clients: false };
    case COMMITTED: return { members: [run.committed[index][D.member]], clients: false };
    case NOTE: return { members: run.notes[index][N.member] < 0 ? [] : [run.notes[index][N.member]], clients: false };
    case CALL: case RECEIVED: case ANSWERED: case TIMED_OUT: case RESPONSE_LOST:
      return { members: [run.ops[index][O.member]], clients: true };
    case WATCH_MESSAGE: return { members: [run.watchMessages[index][P.member]], clients: true };
    default: return { members: [], clients: false };
  }
}

// The groups of events that can be hidden: the kinds of messages, and these.
const FAMILIES = [...run.kinds, "member states", "log", "requests", "watches", "faults and notes"];
function familyOf(i) {
  const messages = run.kinds.length;
  switch (kinds[i]) {
    case SENT: case ENDED: return run.messages[indexes[i]][L.kind];
    case MEMBER_STATE: return messages;
    case COMMITTED: return messages + 1;
    case CALL: case RECEIVED: case ANSWERED: case TIMED_OUT: case RESPONSE_LOST: return messages + 2;
    case WATCH_MESSAGE: return messages + 3;
    default: return messages + 4;
  }
}

function changesOf(i) {
  const { now, before } = memberStateAt(run.memberStates[indexes[i]][F.member], i);
  const changes = [];
  const add = (label, column, show = (x) => x) => {
    if (!before || before[column] !== now[column]) {
      const earlier = before ? `${show(before[column])} -> ` : "";
      changes.push(`${label} ${earlier}${show(now[column])}`);
    }
  };
  add("role", F.role, (role) => ROLES[role]);
  add("term", F.term);
  add("vote", F.vote, name);
  add("leader", F.leader, name);
  add("last", F.last);
  add("disk", F.durable);
  add("commit", F.committed);
  add("applied", F.applied);
  add("rev", F.revision);
  add("compacted", F.compact);
  add("leases", F.leases);
  if (!changes.length) {
    changes.push("next lease ends " + (now[F.deadline] < 0 ? "never" : "at " + seconds(now[F.deadline]) + " s"));
  }
  return changes.join(", ");
}

// Describes an event in one line. `isShort`: for the list, which is narrow.
function describe(i, isShort = false) {
  const index = indexes[i];
  switch (kinds[i]) {
    case MEMBER_STATE: return `${name(run.memberStates[index][F.member])}: ${changesOf(i)}`;
    case SENT: case ENDED:
      return describeMessage(run.messages[index], kinds[i] === SENT, isShort ? shortText : String);
    case BEGINS: return textOf(run.spans[index][S.text]) + (run.spans[index][S.kind] === 0 ? " begins" : "");
    case ENDS: return textOf(run.spans[index][S.text]) + " ends";
    case COMMITTED: {
      const row = run.committed[index];
      if (isShort) return `entry ${row[D.index]} is committed: ${textOf(row[D.text])}`;
      return `entry ${row[D.index]} of term ${row[D.term]} is committed `
        + `(${name(row[D.member])} applies it first): ${textOf(row[D.text])}`;
    }
    case NOTE: return textOf(run.notes[index][N.text]);
    case WATCH_MESSAGE: {
      const row = run.watchMessages[index];
      const arrow = row[P.delivery] ? "=>" : "<=";
      return `${name(row[P.member])} ${arrow} stream ${row[P.stream]}: ${textOf(row[P.text])}`;
    }
    case CHECK_FAILED: return "CHECK FAILED: " + run.failure.text.split("\n")[0].replace("FAIL ", "");
    default: return describeRequest(kinds[i], run.ops[index]);
  }
}

// Whether a message was lost or held when it was sent. Then it has no second event.
function isUnsent(row) {
  return row[L.result] >= LOST && row[L.result] <= HELD;
}

// Shortens the text of a message.
function shortText(text) {
  return text.length > 40 ? text.slice(0, 38) + ".." : text;
}

function describeMessage(row, isSent, show) {
  const note = (row[L.flags] & 2 ? " (late copy)" : "") + (row[L.flags] === 1 ? " (copy)" : "");
  const line = `${name(row[L.from])} => ${name(row[L.to])} ${show(textOf(row[L.text]))}${note}`;
  if (!isSent) {
    const age = took(row[L.ended] - row[L.sent]);
    return `${line}: ` + (row[L.result] === ARRIVED ? `arrives after ${age}` : run.deliveryResults[row[L.result]]);
  }
  return isUnsent(row) ? `${line}: ${run.deliveryResults[row[L.result]]}` : line + ": sent";
}

function describeRequest(kind, row) {
  const client = `client ${row[O.client]}`, request = textOf(row[O.text]);
  const at = row[O.revision] < 0 ? "" : ` (rev ${row[O.revision]})`;
  switch (kind) {
    case CALL: return `${client} sends to ${name(row[O.member])}: ${request}`;
    case RECEIVED: return `${name(row[O.member])} receives from ${client}: ${request}`;
    case ANSWERED: {
      const result = ["", "succeeded", "refused", "result unknown"][row[O.outcome]];
      return `${name(row[O.member])} to ${client}: ${request}: ${result}: ${textOf(row[O.response])}${at}`;
    }
    case TIMED_OUT: return `${client} times out waiting for ${name(row[O.member])}: ${request}`;
    default: return `the response to ${client} is lost: ${request}`;
  }
}
