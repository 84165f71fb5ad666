// An etcd cluster for each test, with faults on demand and a clock that can be turned.

import { spawn } from "node:child_process";
import { once } from "node:events";
import process from "node:process";

/**
 * @typedef {"leader" | "follower" | "n1" | "n2" | "n3" | "n4" | "n5"} MemberName
 * @typedef {{ name: MemberName, endpoint: string }} Member
 * @typedef {{ members?: 1 | 3 | 5, flags?: string[] }} Settings `flags` are those of the server.
 */

/**
 * Makes a test function for any runner. It has a cluster of its own, and adds the report of that to a failure.
 * @template {unknown[]} Arguments
 * @param {(etcd: Cluster, ...fromRunner: Arguments) => unknown} test
 * @param {Settings} [settings]
 * @returns {(...fromRunner: Arguments) => Promise<void>}
 */
export function withCluster(test, settings) {
  return async (...fromRunner) => {
    const etcd = await start(settings);
    try {
      await test(etcd, ...fromRunner);
    } catch (error) {
      const report = `\n\nWhat has happened in the lab:\n${await etcd.report().catch(() => "It has ended.")}`;
      // Some runners print only the stack, and others only the message.
      for (const field of ["stack", "message"]) Reflect.set(Object(error), field, Object(error)[field] + report);
      throw error;
    } finally {
      await etcd.close();
    }
  };
}

/**
 * Starts an empty cluster with the program `holdfast`, from the variable HOLDFAST or the PATH. If HOLDFAST_LAB is set,
 * the cluster runs in that lab instead.
 * @param {Settings} [settings]
 * @returns {Promise<Cluster>}
 */
export async function start({ members = 3, flags = [] } = {}) {
  const url = process.env.HOLDFAST_LAB;
  if (!url || flags.length > 0) return spawnLab(members, flags);
  const state = await call(url, "/");
  // The faults of a scenario reach only the first cluster, so all tests share that one.
  if (state.scenario) return new Cluster(url, state.endpoints, async () => {});
  const { lab, endpoints } = await call(url, "/new", JSON.stringify({ members }));
  // The request fails only if the cluster has ended already.
  return new Cluster(lab, endpoints, () => call(lab, "/do", "end").catch(() => {}));
}

/** A running cluster. Each action resolves to what has happened. */
export class Cluster {
  #url;
  #end;

  /**
   * Use `start` or `withCluster` instead.
   * @param {string} url
   * @param {string} endpoints
   * @param {() => Promise<unknown>} end
   */
  constructor(url, endpoints, end) {
    this.#url = url;
    this.#end = end;
    /** The client URLs of all members. */
    this.endpoints = endpoints.split(",");
  }

  /** Ends the cluster, unless it has ended. */
  async close() {
    const end = this.#end;
    this.#end = async () => {};
    await end();
  }

  /**
   * Finds a member. For "leader" and "follower", this waits for the end of an election.
   * @param {MemberName} member
   */
  async member(member) {
    return /** @type {Member} */ (await call(this.#url, "/member", member));
  }

  /** Returns the faults, elections and requests so far. */
  async report() {
    return (await call(this.#url, "/report")).report;
  }

  /**
   * Performs any action of `holdfast lab do`, such as "cut n1 n2".
   * @param {string} words
   */
  async act(words) {
    return (await call(this.#url, "/do", words)).done;
  }

  /**
   * Cuts a member off from all others. Clients still reach it.
   * @param {MemberName} member
   */
  isolate(member) {
    return this.act(`isolate ${member}`);
  }

  /** Cuts all members off from each other. */
  dropQuorum() {
    return this.act("drop quorum");
  }

  /**
   * Stops a member at once, like SIGKILL.
   * @param {MemberName} member
   */
  kill(member) {
    return this.act(`kill ${member}`);
  }

  /**
   * Starts a member with its data.
   * @param {MemberName} member
   */
  restart(member) {
    return this.act(`restart ${member}`);
  }

  /**
   * Suspends a member like SIGSTOP, until the cluster is healed.
   * @param {MemberName} member
   */
  pause(member) {
    return this.act(`pause ${member}`);
  }

  /**
   * Delays each write of a member.
   * @param {MemberName} member
   * @param {number} milliseconds
   */
  slowDisk(member, milliseconds) {
    return this.act(`slow disk ${member} ${Math.round(milliseconds)}ms`);
  }

  /**
   * Makes the writes of a member fail for lack of space.
   * @param {MemberName} member
   */
  fillDisk(member) {
    return this.act(`fill disk ${member}`);
  }

  /** Ends all faults, except that killed members stay down. */
  heal() {
    return this.act("heal");
  }

  /**
   * Transfers leadership to a member.
   * @param {MemberName} member
   */
  moveLeader(member) {
    return this.act(`move leader ${member}`);
  }

  /** Removes all old revisions. */
  compact() {
    return this.act("compact");
  }

  /** Closes the connections of all clients. */
  closeConnections() {
    return this.act("close connections");
  }

  /** Applies the next writes, but closes their connections instead of replying. */
  loseReplies(count = 1) {
    return this.act(`lose replies ${count}`);
  }

  /**
   * Ends a lease, and notifies its holder at once.
   * @param {bigint | string} lease
   */
  expireLease(lease) {
    return this.act(`expire lease ${BigInt(lease).toString(16)}`);
  }

  /**
   * Ends a lease. Its holder notices only at its next renewal.
   * @param {bigint | string} lease
   */
  revokeLease(lease) {
    return this.act(`revoke lease ${BigInt(lease).toString(16)}`);
  }

  /**
   * Lets time pass. Abandoned leases end, and those of living clients stay.
   * @param {number} milliseconds
   */
  elapse(milliseconds) {
    return this.act(`elapse ${Math.round(milliseconds)}ms`);
  }

  /**
   * Lets time pass in which no client renews a lease.
   * @param {number} milliseconds
   */
  advance(milliseconds) {
    return this.act(`advance ${Math.round(milliseconds)}ms`);
  }

  /** Stops the clock, so that nothing expires. */
  freeze() {
    return this.act("freeze");
  }

  /** Starts the clock again. */
  unfreeze() {
    return this.act("run");
  }

  /**
   * Saves a copy of all keys, leases, users and roles.
   * @param {string} name
   */
  save(name) {
    return this.act(`save ${name}`);
  }

  /**
   * Restores a saved copy.
   * @param {string} name
   */
  load(name) {
    return this.act(`load ${name}`);
  }

  /** Ends all faults, restarts all members, and deletes everything. */
  reset() {
    return this.act("reset");
  }
}

/**
 * Starts a lab that ends when its standard input is closed, also if this process is killed.
 * @param {number} members
 * @param {string[]} flags
 */
async function spawnLab(members, flags) {
  const program = process.env.HOLDFAST || "holdfast";
  const lab = spawn(program, ["lab", "start", "--until-eof", `--members=${members}`, "--", ...flags]);
  await once(lab, "spawn").catch((cause) => {
    throw new Error(`cannot run ${program}; install Holdfast, or set HOLDFAST to the path of the program`, { cause });
  });
  const ended = once(lab, "close");
  let log = "";
  lab.stderr.on("data", (chunk) => (log += chunk));
  let output = "";
  for await (const chunk of lab.stdout) {
    output += chunk;
    const [, endpoints, url] = /ETCDCTL_ENDPOINTS=(.+)\n.*HOLDFAST_LAB=(.+)\n/.exec(output) ?? [];
    if (!url) continue;
    // A cluster that is never closed must not keep this process alive.
    lab.stderr.destroy();
    lab.unref();
    return new Cluster(url, endpoints, () => {
      lab.ref();
      lab.kill("SIGKILL");
      return ended;
    });
  }
  await ended;
  throw new Error(`the lab did not start:\n${log}`);
}

/**
 * @param {string} url
 * @param {string} path
 * @param {string} [body]
 */
async function call(url, path, body) {
  let fields;
  try {
    const response = await fetch(url + path, { method: body === undefined ? "GET" : "POST", body });
    fields = /** @type {Record<string, string>} */ (await response.json());
  } catch (cause) {
    const remedy = "start a new one, and unset HOLDFAST_LAB if it is outdated";
    throw new Error(`the lab at ${url} has ended; ${remedy}`, { cause });
  }
  if (fields.error) throw new Error(fields.error);
  return fields;
}
