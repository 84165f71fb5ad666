// Each list of the console is complete, or says what it leaves out. The server is Holdfast or etcd.
//
// views.test.js has the pages of a folder and of a history, and lab.test.js the members that do not respond.

import assert from "node:assert/strict";
import { after, afterEach, test } from "node:test";
import { ask, base64, isEtcd, numbered, openTab, startServer, stopAll } from "./rig.js";
import { podWithLabels } from "./shop.js";

const server = await startServer();
const { put, putAll, grant, ctl } = server;
const { url } = await server.console("--write", "--command-timeout=60s");
const { page, go, see, press, texts, problems } = await openTab(url);
afterEach(() => assert.deepEqual(problems.splice(0), []));
after(stopAll);

/** Calls a function with the numbers from 1 on, 50 at a time. */
async function times(count, call) {
  const numbers = numbered(count, (n) => Number(n) + 1);
  while (numbers.length > 0) await Promise.all(numbers.splice(0, 50).map(call));
}

test("the keys of a lease and the clients of a lock are counted", async () => {
  await times(12, (id) => grant(id, 600));
  await times(12, (id) => put(`queue/${id.toString(16)}`, "", id));
  await putAll(numbered(7, (n) => [`a${n}/1`, "", 1]));
  await go("leases");
  await see("and 3 more");
  await see("The queue has 2 further clients.");
  assert.deepEqual(await texts("h3"), [...numbered(7, (n) => `a${n}`), "queue"]);
});

test("the locks of all leases are listed", async () => {
  await times(1000, (n) => grant(0x100 + n, 600));
  await grant(0xffff, 600);
  await putAll([["b/165", "", 0x165], ["c/165", "", 0x165], ["nightly/ffff", "", 0xffff]]);
  assert.equal((await ask(url, { leases: { offset: 0 } })).unsearched_count, 13);
  await page.reload();
  await see("These are 1 to 10 of 11 locks.");
  await see("1,013 in the cluster");
  await press("Next locks");
  await page.getByRole("heading", { name: "queue" }).waitFor();
  await press("Previous locks");
  await page.getByRole("heading", { name: "nightly" }).waitFor();
});

test("a watch, a difference and a restore count the keys that they do not name", async () => {
  await go("keys", { folder: "many/" });
  await press("Watch live");
  await see("0 changes");
  const from = (await putAll(numbered(120, (n) => [`many/${n}`, "", 2]))) - 1;
  await see("120 changes since the watch began. These are the latest.");
  await press("Measure");
  await see("at most 10 of each");
  await go("time", { prefix: "many/", from });
  await see("These are the first 100 of 120. holdfastctl diff lists all.");
  await press(`Restore revision ${from}…`);
  await page.getByRole("dialog").getByText("These are the first 100 of 120.").waitFor();
  const done = await ask(url, { restore: { span: { prefix: "many/", start: "", from, to: from + 1 } } });
  assert.deepEqual([done.kept.length, done.kept_count], [100, 120]);
});

test("an object of Kubernetes counts the rows that it does not show", async () => {
  await put("pod", podWithLabels(numbered(205, String)));
  await go("keys", { key: "pod" });
  await see("Not listed");
  assert.equal((await texts(".listed dd")).at(-1), "7 more");
});

test("users, roles and permissions are counted", async () => {
  await times(201, (n) => server.call("auth/user/add", { name: `u${n}`, options: { no_password: true } }));
  await times(202, (n) => server.call("auth/role/add", { name: `r${n}` }));
  await times(203, (n) => server.call("auth/role/grant", { name: "r1", perm: { key: base64(n.toString()) } }));
  await go("users");
  for (const count of [1, 2, 3]) await see(`holdfastctl lists ${count} more.`);
});

// etcd has no timeline.
if (!isEtcd) {
  test("expired leases are counted, and the pages of the timeline have each entry once", async () => {
    await times(250, (n) => grant(0x10000 + n, 1));
    await go("leases");
    await see("These are the latest 20 of 250.");
    await see("The timeline of m1 begins only at");
    const leases = [];
    for (let before = null, isLast = false; !isLast; ) {
      const { entries, count } = await ask(url, { incidents: { since: "-1h", before } });
      leases.push(...entries.filter(({ text }) => /expire/.test(text)).map(({ lease }) => lease));
      [before, isLast] = [entries.at(-1).at - 1, entries.length === count];
    }
    assert.deepEqual([leases.length, new Set(leases).size], [250, 250]);
  });

  test("a member without a journal is not called an etcd", async () => {
    await server.kill();
    server.start("--local-journal=false");
    await go("incidents");
    await see("m1 has no journal");
    assert.doesNotMatch(await page.innerText("main"), /Only Holdfast/);
  });
}

test("keys that the user may not read are an error, and never just missing", async () => {
  for (const words of [
    "user add root:secret", "user grant-role root root", "user add app:secret", "user grant-role app r2",
    "role grant-permission r2 --prefix read nightly/", "auth enable",
  ]) ctl(words);
  const tab = await openTab((await server.console("--user=app:secret")).url);
  for (const view of [["keys"], ["time", { key: "pod" }], ["time", { from: 1, to: 2 }], ["users"]]) {
    await tab.go(...view);
    await tab.page.reload();
    await tab.see("lacks the right");
  }
  await tab.go("leases");
  await tab.see("Locks may be missing");
  assert.doesNotMatch(await tab.page.innerText("main"), /No lease holds/);
});
