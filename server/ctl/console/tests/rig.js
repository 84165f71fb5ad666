// Starts servers, consoles and a browser for the tests and the pictures.
//
// HOLDFAST, HOLDFASTCTL and HOLDFAST_CHROMIUM name the programs. With TEST_ETCD, that etcd is the server.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

export const root = fileURLToPath(new URL("../../../..", import.meta.url));
const {
  HOLDFAST = `${root}target/debug/holdfast`,
  HOLDFASTCTL = `${root}target/debug/holdfastctl`,
  HOLDFAST_CHROMIUM = "/usr/bin/chromium",
  TEST_ETCD,
  TEST_PORTS,
} = process.env;
export const isEtcd = Boolean(TEST_ETCD);

const scratch = mkdtempSync(`${tmpdir()}/console-`);
const env = { TMPDIR: scratch };
const children = [];
let browser;

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});

export async function stopAll() {
  await browser?.close();
  for (const child of children) child.kill("SIGKILL");
}

function start(program, args) {
  const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "ignore"] });
  children.push(child);
  return child;
}

/** The output of a process up to the line with the address of a console, and that address. */
async function readAddress(child) {
  let output = "";
  for await (const line of createInterface(child.stdout)) {
    output += `${line}\n`;
    const url = line.match(/http:\S+\/[0-9a-f]{32}\/$/)?.[0];
    if (url) return { url, output };
  }
  assert.fail(`${child.spawnargs.join(" ")} printed no address: ${output}`);
}

async function freePort() {
  const listener = createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address();
  await once(listener.close(), "close");
  return port;
}

export const base64 = (bytes) => Buffer.from(bytes).toString("base64");

export const numbered = (count, make) =>
  Array.from({ length: count }, (_, index) => make(String(index).padStart(4, "0")));

/** A client of a cluster that does not pass through the console. */
function client(endpoint) {
  const flags = [`--endpoints=${endpoint}`, "--command-timeout=60s", "--dial-timeout=60s"];
  const call = async (path, fields) => {
    const request = { method: "POST", body: JSON.stringify(fields), headers: { connection: "close" } };
    const answer = await (await fetch(`${endpoint}/v3/${path}`, request)).json();
    assert.ok(answer.header, JSON.stringify(answer));
    return answer;
  };
  const putAll = async (pairs) => {
    let answer;
    for (let first = 0; first < pairs.length; first += 128) {
      const success = pairs.slice(first, first + 128)
        .map(([key, value, lease]) => ({ request_put: { key: base64(key), value: base64(value), lease } }));
      answer = await call("kv/txn", { success });
    }
    return Number(answer.header.revision);
  };
  return {
    endpoint,
    call,
    putAll,
    put: (...pair) => putAll([pair]),
    grant: (ID, TTL) => call("lease/grant", { ID, TTL }),
    ctl: (words) => execFileSync(HOLDFASTCTL, [...flags, ...words.split(" ")], { env, encoding: "utf8" }).trim(),
    console: async (...args) => {
      const child = start(HOLDFASTCTL, [`--endpoints=${endpoint}`, "--dial-timeout=20s", "console", ...args]);
      return { ...(await readAddress(child)), child };
    },
  };
}

/** A cluster of one member. */
export async function startServer() {
  const ports = TEST_PORTS?.split(",") ?? [await freePort(), await freePort()];
  const [endpoint, peer] = ports.map((port) => `http://127.0.0.1:${port}`);
  const server = {
    ...client(endpoint),
    start(...flags) {
      server.child = start(TEST_ETCD ?? HOLDFAST, [
        "--name=m1", `--data-dir=${scratch}/m1`, `--initial-cluster=m1=${peer}`, "--bcrypt-cost=4",
        `--listen-client-urls=${endpoint}`, `--advertise-client-urls=${endpoint}`,
        `--listen-peer-urls=${peer}`, `--initial-advertise-peer-urls=${peer}`, "--metrics=extensive", ...flags,
      ]);
      server.ctl("get started");
    },
    wipe: () => rmSync(`${scratch}/m1`, { recursive: true }),
    async kill() {
      server.child.kill("SIGKILL");
      await once(server.child, "exit");
    },
  };
  server.start();
  return server;
}

export async function startLab(...args) {
  const { url, output } = await readAddress(start(HOLDFAST, ["lab", "start", "--console", ...args]));
  return { url, ...client(output.match(/ETCDCTL_ENDPOINTS=([^,\s]+)/)[1]) };
}

/** Opens a tab. Its `problems` are exceptions, violations of the policy, alerts, and requests to other servers. */
export async function openTab(url, options) {
  browser ??= await chromium.launch({ executablePath: HOLDFAST_CHROMIUM, args: ["--disable-gpu", "--disable-quic"] });
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: "reduce", ...options });
  const problems = [];
  page.setDefaultTimeout(90_000);
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("dialog", (dialog) => problems.push(`alert: ${dialog.message()}`) && dialog.dismiss());
  page.on("console", (line) => /Content.Security|Trusted/.test(line.text()) && problems.push(line.text()));
  page.on("request", (request) => request.url().startsWith(url) || problems.push(request.url()));
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const see = (text) => page.getByText(text).first().waitFor().catch(async () => {
    assert.fail(`the page lacks ${text}:\n${(await page.innerText("body")).slice(0, 3000)}\n${problems}`);
  });
  return {
    page,
    problems,
    button,
    see,
    go: (view, place) => page.goto(`${url}#${view}?${new URLSearchParams(place)}`),
    press: (name, within) => button(name, within).click(),
    fill: (name, text) => page.getByRole("textbox", { name, exact: true }).fill(text),
    texts: (selector) => page.locator(selector).allTextContents(),
  };
}

/** Sends a question as the page does. */
export async function ask(url, question) {
  return (await fetch(`${url}ask`, { method: "POST", body: JSON.stringify(question) })).json();
}
