// The views of the console against one server, which is Holdfast or etcd. The last tests turn authentication on.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { after, afterEach, test } from "node:test";
import { ask, base64, isEtcd, numbered, openTab, startServer, stopAll } from "./rig.js";
import { POD } from "./shop.js";

const server = await startServer();
const { put, putAll, grant, ctl } = server;
const { url } = await server.console("--write");
const { page, go, see, press, button, fill, texts, problems } = await openTab(url);
const dialog = page.getByRole("dialog");
const valueOf = (key) => ctl(`get --print-value-only ${key}`);
afterEach(() => assert.deepEqual(problems.splice(0), []));
after(stopAll);

test("only requests with the console's host, origin and token are answered", async () => {
  const respond = async (address, headers) => (await once(get(address, { headers }), "response"))[0].resume();
  const { origin, port } = new URL(url);
  for (const [address, headers] of [
    [`${origin}/`], [`${origin}/main.js`], [`${origin}//`], [`${origin}/${"0".repeat(32)}/`], [`${url.slice(0, -2)}/`],
    [url, { host: `rebound.invalid:${port}` }], [url, { origin: "null" }], [url, { origin: server.endpoint }],
  ]) assert.equal((await respond(address, headers)).statusCode, 403, `${address} ${JSON.stringify(headers)}`);
  const { statusCode, headers } = await respond(url, { origin });
  assert.equal(statusCode, 200);
  assert.match(headers["content-security-policy"], /^default-src 'none'; script-src 'self';/);
  assert.equal((await respond(`${url}ask`)).statusCode, 404);
  assert.match((await ask(url, { compact: {} })).failure.error, /unknown variant `compact`/);
});

test("the cluster shows its member, its requests, and an alarm with the remedy", async () => {
  await go("cluster");
  await see("m1 leads");
  await see(isEtcd ? /^etcd 3\./ : "Holdfast, as 3.");
  const [before] = await ask(url, { counters: {} });
  const { header } = await server.call("kv/put", { key: base64("counted") });
  const [now] = await ask(url, { counters: {} });
  assert.equal(now.requests - before.requests, 1);
  assert.ok(now.flushes > before.flushes && now.flush_seconds > before.flush_seconds);
  assert.equal(now.timed_requests - before.timed_requests, 1);
  await server.call("maintenance/alarm", { action: "ACTIVATE", alarm: "NOSPACE", memberID: header.member_id });
  await see("alarm disarm");
  ctl("alarm disarm");
  await see("Healthy");
});

test("a folder has one page of its entries, and works with the keyboard", async () => {
  const keys = [...numbered(250, (n) => `tree/big/${n}`), "tree/", "tree/big", "tree/big0", "tree/z/a/b", "tree/z/c"];
  await putAll(keys.map((key) => [key, `value of ${key}`]));
  await go("keys", { prefix: "tree/" });
  await button("z/ 2").waitFor();
  assert.deepEqual(await texts(".tree button"), ["no name", "big", "big/250", "big0", "z/2"]);
  await button("big").focus();
  for (const key of ["ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
  await see("0099");
  for (const key of ["ArrowDown", "ArrowDown", "Enter"]) await page.keyboard.press(key);
  await see("value of tree/big/0001");
  await press("Next");
  await see("0100");
  assert.deepEqual(await texts(".tree li li"), numbered(200, String).slice(100));
  await press("big/ 250");
  await press("Measure");
  await page.getByRole("row", { name: /^all 250 / }).waitFor();
  assert.deepEqual(await texts(".tree li li"), []);
});

test("values are shown as JSON, YAML and hex, and a pod with its metadata", async () => {
  await putAll([["json", '{"id":12345678901234567890}'], ["pod", POD], ["torn", POD.subarray(0, 30)]]);
  await go("keys", { key: "json" });
  await see('"id": 12345678901234567890');
  await press("YAML");
  await see("id: 12345678901234567890");
  await press("Hex");
  await see("7b 22 69 64");
  await go("keys", { key: "pod" });
  await see("app=web");
  assert.deepEqual(await texts(".listed dd"), ["Pod", "v1", "web-0", "shop", "StatefulSet web", "app=web"]);
  await go("keys", { key: "torn" });
  await see("30 B");
  assert.deepEqual(await texts(".listed dd"), []);
});

test("keys and values of strangers stay text in each view", async () => {
  const markup = '"><script>alert(1)<img src=x onerror=alert(2)>';
  // The bytes, how they look as a key, and how as a value.
  const cases = [
    [markup, markup, markup],
    ["a\x1b[2J\x07", String.raw`a\x1b[2J\a`, String.raw`a\x1b[2J\x07`],
    ["b\u202etxt.exe\u200f", String.raw`b\u202etxt.exe\u200f`, String.raw`b\u202etxt.exe\u200f`],
    ["c?&#%+ \\xff", String.raw`c?&#%+ \\xff`, "c?&#%+ \\xff"],
    [Buffer.from([0x64, 0xff, 0xc3, 0]), String.raw`d\xff\xc3\x00`, "64 ff c3 00"],
  ];
  await grant(1, 600);
  const to = await putAll(cases.map(([it]) => [Buffer.concat([Buffer.from("odd/"), Buffer.from(it)]), it, 1]));
  const isText = async () => {
    assert.equal(await page.locator("main script, main img").count(), 0);
    assert.doesNotMatch(await page.textContent("main"), /(?!\n)[\p{Cc}\p{Cf}]/u);
  };
  await go("keys", { prefix: "odd/" });
  for (const [, key, value] of cases) {
    await press(key);
    await page.locator("pre", { hasText: value }).waitFor();
    await isText();
  }
  await press("Edit");
  await see("This value is binary");
  await page.keyboard.press("Escape");
  for (const view of [["time", { from: to - 1, to }], ["leases"]]) {
    await go(...view);
    for (const [, key] of cases) await page.getByRole("link", { name: `odd/${key}` }).waitFor();
    await isText();
  }
  await server.call("auth/role/add", { name: `${markup}\u202e` });
  await go("users");
  await see(`${markup}\\u202e`);
  await isText();
  await go("keys", { prefix: "C:\\dir" });
  await see("for the backslash itself");
});

test("a value of 1 MB is shown in parts", async () => {
  await put("large", `${"x".repeat(999_997)}end`);
  await go("keys", { key: "large" });
  await see("1 MB, part 1 of 31");
  await press("Previous part");
  await see("xend");
  await press("Hex");
  await see("000010  78 78");
  assert.ok((await page.textContent("main")).length < 50_000);
});

test("an edit keeps the lease, and never overwrites another client's change", async () => {
  await grant(2, 600);
  await put("edited", "first", 2);
  await go("keys", { key: "edited" });
  for (const [begin, verb] of [["Edit", "Save"], ["Delete", "Delete"]]) {
    await see(valueOf("edited"));
    await press(begin);
    await put("edited", `theirs, during ${begin}`, 2);
    await press(verb, dialog);
    await see("Another client has changed this key");
    assert.equal(valueOf("edited"), `theirs, during ${begin}`);
    await press("Cancel");
    await press("Refresh");
  }
  await see("theirs, during Delete");
  await press("Edit");
  await fill("Value", "ours: é");
  await press("Save");
  await page.locator("pre", { hasText: "ours: é" }).waitFor();
  assert.match(ctl("lease timetolive 2 --keys"), /edited/);
  await press("New key");
  await fill("Key", "edited");
  await press("Create");
  await see("exists already");
  await fill("Key", "created");
  await press("Create");
  await see("The value is empty");
  await press("Delete");
  await press("Delete", dialog);
  await see(isEtcd ? "Only Holdfast keeps a timeline" : "A client has requested that");
  assert.equal(ctl("get created"), "");
});

test("without --write, the console refuses each edit", async () => {
  const mod_revision = await put("kept", "as it is");
  const { url } = await server.console();
  for (const question of [
    { put: { key: "kept", value: "", mod_revision } },
    { delete: { key: "kept", mod_revision } },
    { restore: { span: { prefix: "", start: "", from: 1, to: mod_revision } } },
  ]) assert.match((await ask(url, question)).failure.error, /only reads/);
  assert.equal(valueOf("kept"), "as it is");
});

test("a restore undoes what its preview shows, and loses no later change", async () => {
  await grant(3, 600);
  const same = numbered(1500, (n) => [`past/m${n}`, "old"]);
  const from = await putAll([...same, ["past/busy", "old"], ["past/lock", "old", 3], ["past/z", "old"]]);
  ctl("del --range past/m0940 past/m1060");
  ctl("lease revoke 3");
  await putAll([["past/added", "new"], ["past/busy", "new"], ["past/z", "new"]]);
  await go("time", { prefix: "past/", from });
  await press(`Restore revision ${from}…`);
  await see("This deletes 1 key, changes 2 back, and creates 120 again.");
  const last = await putAll([["past/busy", "later"], ["past/later", "later"], ["past/m1000", "later"]]);
  await press("Restore");
  await see("Done: 121 keys restored, 3 left unchanged.");
  await see(`Revision ${last} has the state before`);
  await see("Its earlier lease has ended");
  const lines = ctl(`diff ${from} 0 past/ --prefix`).split("\n");
  assert.deepEqual(lines.filter((line) => !line.endsWith('"old" -> "old"')), [
    '~ "past/busy" "old" -> "later"', '+ "past/later" "later"', '- "past/lock" "old"',
    '~ "past/m1000" "old" -> "later"',
  ]);
});

test("the history of a key has pages, and ends at the compaction", async () => {
  const first = await put("counter", "oldest");
  ctl(`compact ${await put("other", "")}`);
  for (const value of numbered(35, (n) => `v${n}`)) await put("counter", value);
  await go("time", { key: "counter" });
  await see("v0034");
  await press("Earlier");
  await see("is compacted");
  assert.deepEqual(await texts("td bdi"), ["v0004", "v0003", "v0002", "v0001", "v0000", "oldest"]);
  await button("Open").last().click();
  await dialog.getByText("oldest").waitFor();
  await go("time", { from: first });
  await see("has discarded this part of its history");
  await go("time", { from: "-1ms" });
  await see(isEtcd ? "does not remember when its revisions were" : "From revision");
});

test("a lock shows its holder and who waits, and an expiry its cause", async () => {
  for (const [lease, holder] of [[0xb2, "first"], [0xa1, "second"]]) {
    await grant(lease, 600);
    await put(`lock/${lease.toString(16)}`, holder, lease);
  }
  if (!isEtcd) await grant(0xc3, 1);
  await go("leases");
  await page.getByRole("row", { name: /^holds 0+b2 first/ }).waitFor();
  await page.getByRole("row", { name: /^waits 0+a1 second/ }).waitFor();
  if (!isEtcd) await page.getByRole("link", { name: "Why?" }).click();
  await see(isEtcd ? "Only Holdfast keeps a timeline" : /Lease 0+c3, .* expired at/);
  await go("incidents");
  await see(isEtcd ? "Only Holdfast keeps a timeline" : "Why did we lose the leader?");
  assert.deepEqual(await texts("[role=alert]"), []);
});

test("a watch misses nothing while its member is lost, and the page recovers", async () => {
  await go("keys", { folder: "live/" });
  await press("Watch live");
  await see("0 changes");
  await put("live/a", "<b>before</b>");
  await see("<b>before</b>");
  await server.kill();
  await see("State unknown");
  server.start();
  await put("live/a", "after");
  ctl("del live/a");
  await see("3 changes");
  assert.deepEqual(await texts("td[data-title=Value]"), ["deleted", "after", "<b>before</b>"]);
  await see("Healthy");
});

test("the rights of a user are those that the server enforces", async () => {
  for (const words of [
    "user add root:secret", "user grant-role root root", "user add app:secret", "role add shop",
    "user grant-role app shop", "role grant-permission shop --prefix read tree/",
    "role grant-permission shop write a c",
  ]) ctl(words);
  await go("users", { user: "app", key: "tree/x" });
  await see("No role lets app write tree/x.");
  await see("The role shop lets app read tree/x.");
  await see("write keys from a up to, but without, c");
  for (const [user, key, write] of [["app", "b", ["shop"]], ["app", "c", []], ["root", "c", ["root"]]]) {
    assert.deepEqual((await ask(url, { rights: { user, key } })).write, write);
  }
  ctl("auth enable");
  assert.equal(ctl("--user=app:secret put b 1"), "OK");
  assert.throws(() => ctl("--user=app:secret put c 1"), /permission denied/);
  await go("keys");
  await see("Start the console with --user");
});

test("changes show their times and authors as text, and authors need root", async () => {
  const stranger = "<img/src=x/onerror=alert(1)>\u202e";
  for (const words of [`user add ${stranger}:secret`, `user grant-role ${stranger} root`]) {
    ctl(`--user=root:secret ${words}`);
  }
  const from = JSON.parse(ctl("--user=root:secret put tree/who/gone v -w json")).header.revision;
  for (const words of ["put tree/who/here v", "del tree/who/gone"]) ctl(`--user=${stranger}:secret ${words}`);
  const author = String.raw`, by user "<img/src=x/onerror=alert(1)>\u202e" at 127.0.0.1:`;
  const views = [
    ["keys", { prefix: "tree/who/", key: "tree/who/here" }, "Changed at revision", [true]],
    ["time", { key: "tree/who/gone" }, "deleted", [true, false]],
    ["time", { prefix: "tree/who/", from }, "1 deleted", [true, true]],
  ];
  for (const user of ["root", "app"]) {
    const tab = await openTab((await server.console(`--user=${user}:secret`)).url);
    for (const [view, place, text, byStranger] of views) {
      await tab.go(view, place);
      await tab.see(text);
      const stamps = await tab.texts(".stamp");
      const expected = isEtcd ? [] : byStranger.map((is) => is && user === "root");
      assert.deepEqual(stamps.map((stamp) => stamp.includes(author)), expected);
      for (const stamp of stamps) assert.match(stamp, /\d\d:\d\d:\d\d/);
      if (!isEtcd && user === "app") await tab.see("Only a user with the role root can see authors.");
      assert.equal(await tab.page.locator("main img").count(), 0);
    }
    assert.deepEqual(tab.problems, []);
    await tab.page.close();
  }
});

test("a missing right and an ended token are shown in place, and the page recovers", async () => {
  const tab = await openTab((await server.console("--user=app:secret")).url);
  await tab.go("keys", { prefix: "tree/", key: "kept" });
  await tab.see("big0");
  await tab.see("lacks the right");
  const { token } = await server.call("auth/authenticate", { name: "app", password: "secret" });
  const fixed = await server.console(`--auth-jwt-token=${token}`);
  // This ends all tokens, as their expiry does.
  ctl("--user=root:secret auth disable");
  ctl("role grant-permission shop read kept");
  ctl("auth enable");
  await tab.see("as it is");
  assert.equal(await tab.button("Edit").count(), 0);
  await tab.go("keys", { prefix: "tree/", key: "tree/big" });
  await tab.see("value of tree/big");
  const other = await openTab(fixed.url);
  await other.go("keys");
  await other.see("The token is not valid any more");
  fixed.child.kill();
  await other.see("The console does not respond");
  assert.deepEqual([...tab.problems, ...other.problems], []);
});
