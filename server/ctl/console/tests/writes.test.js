// All that the console can change, and why none of it does harm unannounced. The server is Holdfast or etcd.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { ask, base64, numbered, openTab, startServer, stopAll } from "./rig.js";

const server = await startServer();
const { put, putAll, grant, ctl } = server;
const { url } = await server.console("--write", "--command-timeout=60s");
const { page, go, see, press, button, problems } = await openTab(url);
const dialog = page.getByRole("dialog");
const valueOf = (key) => ctl(`get --print-value-only ${key}`);
const revision = async () => Number((await server.call("kv/range", { key: base64("any") })).header.revision);
const span = (prefix, from, to) => ({ prefix, start: "", from, to });
const found = async (key) => (await ask(url, { key: { key, revision: 0 } })).found;
afterEach(() => assert.deepEqual(problems.splice(0), []));
after(stopAll);

async function openRestore(prefix, from) {
  await go("time", { prefix, from });
  await press(`Restore revision ${from}…`);
}

test("only put, delete and restore write, and only a lab has faults", async () => {
  const reading = [
    "settings", "cluster", "counters", "usage", "folder", "key", "history", "revisions", "difference", "leases",
    "locks", "lock", "expiries", "why_lease", "why_key", "incidents", "users", "rights", "lab", "restore_preview",
  ];
  const { error } = (await ask(url, { unknown: {} })).failure;
  const questions = error.split("expected")[1].match(/(?<=`)\w+(?=`)/g);
  assert.deepEqual(questions.filter((name) => !reading.includes(name)), ["fault", "put", "delete", "restore"]);
  assert.match((await ask(url, { fault: { words: "kill leader" } })).failure.error, /does not belong to a lab/);
});

test("an edit or a deletion of a key with a lease says what it does to the lease's client", async () => {
  await grant(0xa1, 600);
  const mod_revision = await putAll([["held/a1", "holder", 0xa1], ["leader", "first", 0xa1]]);
  assert.match((await ask(url, { delete: { key: "held/a1", mod_revision } })).failure.error, /live lease/);
  for (const [key, verb, warning] of [
    ["leader", "Edit", "It keeps the lease."],
    ["leader", "Delete", "If it is a lock, this frees it."],
    ["held/a1", "Edit", /holds the lock or election held .* It keeps its place/],
    ["held/a1", "Delete", /holds the lock or election held .* another client gets the lock/],
  ]) {
    await page.keyboard.press("Escape");
    await go("keys", { key });
    await page.locator("pre", { hasText: valueOf(key) }).waitFor();
    await press(verb);
    await see(warning);
  }
  await press("Delete", dialog);
  await see("This key does not exist.");
});

test("a restore leaves keys with a live lease alone unless asked, and brings back no lock", async () => {
  for (const lease of [0xb1, 0xb2, 0xb3]) await grant(lease, 600);
  const from = await putAll([
    ["jobs/config", "good"], ["jobs/lock/b1", "released", 0xb1], ["jobs/lock/b2", "dead", 0xb2],
    ["jobs/left", "alive", 0xb1], ["jobs/moved", "dead", 0xb2], ["jobs/taken", "plain"],
  ]);
  for (const words of ["del jobs/lock/b1", "del jobs/left", "lease revoke b2"]) ctl(words);
  const to = await putAll([
    ["jobs/config", "bad"], ["jobs/lock/b3", "held", 0xb3], ["jobs/moved", "new", 0xb3], ["jobs/taken", "new", 0xb3],
  ]);
  const values = () => ctl("get --prefix --print-value-only jobs/").split("\n");
  await openRestore("jobs/", from);
  await see("This deletes 0 keys, changes 1 back, and creates 0 again. It leaves 6 keys unchanged.");
  for (const name of [/lock.b1 .*released/, /lock.b2 .*has ended/, /lock.b3 A client holds/, /taken .*live lease/]) {
    await dialog.getByRole("row", { name }).waitFor();
  }
  await press("Restore");
  await see("Done: 1 key restored, 6 left unchanged.");
  assert.deepEqual(values(), ["good", "held", "new", "new"]);
  for (const in_parts of [false, true]) {
    assert.equal((await ask(url, { restore: { span: span("jobs/", from, to), in_parts } })).restored, 0);
  }
  await go("time", { prefix: "jobs/", from, to });
  await press(`Restore revision ${from}…`);
  await page.getByLabel("Also restore 3 keys with a live lease").check();
  await see("Locks and elections use 1 of the keys.");
  await press("Restore");
  await see("Done: 3 keys restored, 4 left unchanged.");
  assert.deepEqual(values(), ["good", "alive", "new", "plain"]);
  assert.match((await found("jobs/left")).lease, /^0+b1$/);
});

test("a restore of more keys than --max-txn-ops is one transaction, which can be undone", async () => {
  const from = await putAll(numbered(150, (n) => [`many/${n}`, "old"]));
  ctl("del --prefix many/");
  const to = await putAll(numbered(150, (n) => [`many/new${n}`, "new"]));
  assert.match((await ask(url, { restore: { span: span("many/", to, from) } })).failure.error, /earlier one first/);
  const done = await ask(url, { restore: { span: span("many/", from, to) } });
  assert.deepEqual([done.restored, done.revision, await revision()], [300, to + 1, to + 1]);
  assert.equal((await ask(url, { restore: { span: span("many/", from, to) } })).restored, 0);
  await ask(url, { restore: { span: span("many/", to, to + 1) } });
  assert.deepEqual(ctl("get --prefix --print-value-only many/").split("\n"), Array(150).fill("new"));
});

test("a restore writes nothing while the cluster is out of space", async () => {
  const from = await putAll([["full/a", "old"], ["full/b", "old"]]);
  const { header } = await server.call("kv/deleterange", { key: base64("full/"), range_end: base64("full0") });
  await server.call("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: header.member_id });
  const { failure } = await ask(url, { restore: { span: span("full/", from, from + 1) } });
  ctl("alarm disarm");
  assert.match(failure.error, /database space exceeded/);
  assert.equal(await revision(), from + 1);
});

test("a restore that is too large for one transaction says so before it starts", async () => {
  await put("large/a", "x".repeat(900_000));
  const from = await put("large/b", "x".repeat(900_000));
  ctl("del --prefix large/");
  assert.ok((await ask(url, { restore: { span: span("large/", from, from + 1) } })).failure.is_limit);
  await openRestore("large/", from);
  await see("so the keys are written one by one");
  assert.equal(await button("Restore").count(), 0);
  assert.equal(await revision(), from + 1);
  await press("Restore key by key");
  await see("Done: 2 keys restored, 0 left unchanged.");
});

test("if the server has lower limits, a restore writes nothing and asks again", async () => {
  await putAll(numbered(20, (n) => [`ops/${n}`, "old"]));
  const from = await putAll(numbered(2, (n) => [`bytes/${n}`, "x".repeat(6000)]));
  await server.kill();
  server.start("--max-txn-ops=6", "--max-request-bytes=10000");
  for (const [prefix, count] of [["ops/", 20], ["bytes/", 2]]) {
    ctl(`del --prefix ${prefix}`);
    const before = await revision();
    await openRestore(prefix, from);
    await press("Restore");
    await see("Nothing was written.");
    assert.equal(await revision(), before);
    await press("Restore key by key");
    await see(`Done: ${count} keys restored`);
  }
});

test("nothing is written to a cluster that has taken the place of the one that the user has seen", async () => {
  const replace = async (pairs) => {
    await server.kill();
    server.wipe();
    server.start();
    return putAll(pairs);
  };
  const mod_revision = await replace([["config", "seen"]]);
  const { digest } = await found("config");
  await openRestore("", 1);
  await see("This deletes 1 key");
  assert.equal(await replace([["config", "unseen"], ["other", "unseen"]]), mod_revision);
  const seen = { key: "config", mod_revision, digest };
  for (const question of [{ put: { ...seen, value: "" } }, { delete: seen }]) {
    assert.deepEqual(await ask(url, question), { succeeded: false });
  }
  await press("Restore");
  await see("another history than in the comparison");
  assert.equal(await revision(), mod_revision);
});
