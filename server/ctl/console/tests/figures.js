// Measures the loading times, memory and CPU of the console on Linux. The argument is the number of keys.

import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { openTab, startServer, stopAll } from "./rig.js";

const count = Number(process.argv[2] ?? 1_000_000);
const IDLE_S = 30;

// Half of the keys are in one folder, and the others in 100.
const keyOf = (index) => (index % 2 === 0 ? `flat/${index}` : `nested/${index % 200}/${index}`);
const server = await startServer();
for (let first = 0; first < count; first += 1000) {
  await server.putAll(Array.from({ length: 1000 }, (_, index) => [keyOf(first + index), "value"]));
}

async function cpuPercent() {
  const ticks = () => {
    const [user, system] = readFileSync(`/proc/${server.child.pid}/stat`, "utf8").split(" ").slice(13);
    return Number(user) + Number(system);
  };
  await setTimeout(5000);
  const before = ticks();
  await setTimeout(IDLE_S * 1000);
  return (ticks() - before) / IDLE_S;
}

const idle = await cpuPercent();
const { url, child } = await server.console();
const { page, go } = await openTab(url);

/** The time from a click on a folder, or else from the start of the page, to the frame that shows an element. */
const msUntil = (selector, folder) => page.evaluate(async ([selector, folder]) => {
  const began = folder ? performance.now() : 0;
  if (folder) document.querySelector(folder).click();
  do await new Promise(requestAnimationFrame); while (!document.querySelector(selector));
  return performance.now() - began;
}, [selector, folder]);

await go("keys");
const figures = {
  "first view, ms": await msUntil(".tree li + li"),
  "folder of folders, ms": await msUntil(".tree li li", ".tree li + li button"),
  "folder of keys, ms": await msUntil(".tree li:first-child li", ".tree li button"),
};
const session = await page.context().newCDPSession(page);
await session.send("HeapProfiler.collectGarbage");
figures["heap of the page, MB"] = (await session.send("Runtime.getHeapUsage")).usedSize / 1e6;
await go("cluster");
figures["added CPU of the member, %"] = (await cpuPercent()) - idle;
const [, peakKiB] = readFileSync(`/proc/${child.pid}/status`, "utf8").match(/VmHWM:\s*(\d+)/);
figures["memory of the program, MB"] = (peakKiB * 1024) / 1e6;
for (const [name, value] of Object.entries(figures)) console.log(`${name}: ${value.toFixed(1)}`);
await stopAll();
