// The console of a lab, and the look of each view.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import axe from "axe-core";
import { ask, openTab, startLab, stopAll } from "./rig.js";
import { fillShop, isolateLeader, visit } from "./shop.js";

// With this timeout, a busy machine causes no election of its own.
const lab = await startLab("--write", "--", "--heartbeat-interval=200", "--election-timeout=3000");
const views = await fillShop(lab);
const tab = await openTab(lab.url);
const { page, go, see, press } = tab;
after(stopAll);

test("a newcomer isolates the leader, watches the election, and asks why", async () => {
  // Two members have not received any request yet.
  assert.ok((await ask(lab.url, { counters: {} })).every((it) => it.flushes === null || it.timed_requests !== null));
  await go("cluster");
  const isolated = await isolateLeader(tab);
  await visit(tab, views.keys);
  await visit(tab, views.incidents);
  assert.match(await page.innerText(".answer"), new RegExp(isolated));
  assert.ok(await page.locator("figure img").evaluate((image) => image.decode().then(() => image.naturalWidth > 0)));
  await go("cluster");
  await press("Heal");
  await see("Healthy");
});

test("each view is accessible in both themes, and fits 360 pixels", async () => {
  await page.evaluate(axe.source);
  for (const [name, view] of Object.entries(views)) {
    await visit(tab, view);
    for (const [colorScheme, width] of [["dark", 360], ["light", 1280]]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      const violations = await page.evaluate(async () => (await window.axe.run({ preload: false })).violations);
      assert.deepEqual(violations.map(({ help, nodes }) => `${name}, ${colorScheme}: ${help}: ${nodes[0].html}`), []);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width, name);
    }
  }
  assert.deepEqual(tab.problems, []);
});

test("a lost member is shown until it returns", async () => {
  await go("cluster");
  const member = page.getByRole("group", { name: "n2" });
  await press("Kill", member);
  await page.getByRole("row", { name: /n2.*no reply/ }).waitFor();
  await see("There are no figures from n2.");
  for (const [view, title] of [["leases", "Expired in the last hour"], ["incidents", "Timeline"]]) {
    await go(view);
    const card = page.locator("section", { has: page.getByRole("heading", { name: title, exact: true }) });
    await card.getByText("n2 does not respond").waitFor();
  }
  await go("cluster");
  await press("Restart", member);
  await see("Healthy");
  await go("incidents");
  await page.getByRole("cell", { name: /^n2 starts/ }).nth(1).waitFor();
  assert.doesNotMatch(await page.innerText("main"), /n2 (shuts|stops)/);
});

test("without a quorum, keys are still shown, with a warning", async () => {
  await go("cluster");
  await press("Drop the quorum");
  await page.getByRole("heading", { name: "No member leads" }).waitFor();
  await visit(tab, views.keys);
  await see("may be out of date");
  assert.deepEqual(tab.problems, []);
});

test("the console passes only faults to the lab", async () => {
  for (const words of ["load empty", "reset", "end", "compact", "revoke lease 1", "expire lease 1", "advance 1h"]) {
    assert.match((await ask(lab.url, { fault: { words } })).failure.error, /not a fault/);
  }
});
