// Renews the pictures of the manual. With a directory, writes each view in both themes and on a phone there instead.

import { setTimeout } from "node:timers/promises";
import { openTab, root, startLab, stopAll } from "./rig.js";
import { fillShop, isolateLeader, visit } from "./shop.js";

const MANUAL = { cluster: "light", keys: "dark", time: "light", incidents: "dark" };
const [directory] = process.argv.slice(2);

const lab = await startLab("--write");
const { cluster, ...views } = await fillShop(lab);
const tab = await openTab(lab.url);

async function shoot(name) {
  const looks = directory ? [["light", 1280], ["dark", 1280], ["light", 360]] : [[MANUAL[name], 1280]];
  for (const [colorScheme, width] of looks.filter(([scheme]) => scheme)) {
    await tab.page.emulateMedia({ colorScheme });
    await tab.page.setViewportSize({ width, height: name === "cluster" ? 764 : 600 });
    const path = directory ? `${directory}/${name}-${colorScheme}-${width}.png` : `${root}docs/img/console-${name}.png`;
    await tab.page.screenshot({ path, fullPage: Boolean(directory) });
  }
}

/** Writes through each of the members for a while, to fill the plots. */
async function load(members, ms) {
  const body = JSON.stringify({ key: btoa("/visits") });
  const end = Date.now() + ms;
  await Promise.all(members.map(async ({ clientURLs: [url] }, index) => {
    for (; Date.now() < end; await setTimeout(10 + 12 * index)) {
      await (await fetch(`${url}/v3/kv/put`, { method: "POST", body })).text();
    }
  }));
}

await visit(tab, cluster);
const { members } = await lab.call("cluster/member/list", {});
await load(members, 20_000);
const isolated = await isolateLeader(tab);
await load(members.filter((member) => member.name !== isolated), 10_000);
await shoot("cluster");
await tab.press("Heal");
await tab.see("Healthy");
for (const [name, view] of Object.entries(views)) {
  await visit(tab, view);
  await shoot(name);
}
await stopAll();
