// Asks the program, and keeps the answers up to date.

import { visible } from "./formats.js";

const { useEffect, useRef, useState } = preactHooks;

const RETRY_MS = 2000;
/** A question is repeated after at least this many times its duration, so that an expensive one adds little load. */
const REST_FACTOR = 50;
const REST_MAX_MS = 30_000;

/** The latest revision of the cluster that the page has seen. */
export const seen = { revision: 0 };

export class Failure extends Error {
  /** @param {{error: string, advice: string, is_limit?: boolean}} fields */
  constructor({ error, advice, is_limit }) {
    super(error);
    this.advice = advice;
    this.isLimit = is_limit ?? false;
  }

  /** @param {unknown} error */
  static of(error) {
    const advice = "The console does not respond. Its command may have ended.";
    return error instanceof Failure ? error : new Failure({ error: String(error), advice });
  }
}

/**
 * @param {string} path
 * @param {object} fields
 * @param {AbortSignal} [signal]
 */
async function post(path, fields, signal) {
  const response = await fetch(path, { method: "POST", body: JSON.stringify(fields), signal });
  if (!response.ok) throw new Failure({ error: await response.text(), advice: "This address is not valid any more." });
  return response;
}

/**
 * Names of members and texts of errors come from strangers too, so no text keeps an invisible character.
 * @param {string} json
 */
function parse(json) {
  const answer = JSON.parse(json, (_, value) => (typeof value === "string" ? visible(value) : value));
  if (answer.failure) throw new Failure(answer.failure);
  return answer;
}

/**
 * @template {keyof Questions} Name
 * @param {Name} name
 * @param {Questions[Name][0]} fields
 * @param {AbortSignal} [signal]
 * @returns {Promise<Questions[Name][1]>}
 */
export async function ask(name, fields, signal) {
  return parse(await (await post("ask", { [name]: fields }, signal)).text());
}

/**
 * @param {string} prefix
 * @param {number} after The last revision that was seen, or 0.
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<WatchUpdate>}
 */
export async function* watch(prefix, after, signal) {
  const { body } = await post("watch", { prefix, after }, signal);
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) yield parse(line);
  }
}

/**
 * The latest answer, which remains after a failure.
 * @template T
 * @typedef {{answer?: T, failure?: Failure, reload: () => void}} Loading
 */

/**
 * When a load is repeated. One that has failed is always repeated, and nothing is while the tab is hidden.
 * @typedef {object} Pace
 * @property {number} [everyMs]
 * @property {boolean} [onWrites] Only if the revision of the cluster has changed.
 * @property {boolean} [isCheap] Its duration is waiting and not work, so it needs no rest.
 */

/**
 * @template T
 * @param {(signal: AbortSignal, showPart: (part: T) => void) => Promise<T>} load
 * @param {unknown} subject When this changes, the answer is dropped and loaded again.
 * @param {Pace} [pace]
 * @returns {Loading<T>}
 */
export function useLoad(load, subject, { everyMs, onWrites, isCheap } = {}) {
  const id = JSON.stringify(subject);
  const [state, setState] = useState(/** @type {{id: string, answer?: T, failure?: Failure}} */ ({ id }));
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    const ending = new AbortController();
    const { signal } = ending;
    const show = (/** @type {T} */ answer) => signal.aborted || setState({ id, answer });
    const repeat = async () => {
      for (let failures = 0; !signal.aborted; ) {
        const began = performance.now();
        const { revision } = seen;
        try {
          show(await load(signal, show));
          if (!everyMs) return;
          failures = 0;
          const restMs = isCheap ? 0 : Math.min(REST_MAX_MS, REST_FACTOR * (performance.now() - began));
          await sleep(Math.max(everyMs, restMs));
          while (onWrites && seen.revision === revision && !signal.aborted) await sleep(everyMs);
        } catch (error) {
          if (signal.aborted) return;
          setState((old) => ({ ...(old.id === id && old), id, failure: Failure.of(error) }));
          await sleep(isCheap ? RETRY_MS : Math.min(REST_MAX_MS, RETRY_MS * ++failures));
        }
      }
    };
    repeat();
    return () => ending.abort();
  }, [id, reloads]);
  return { ...(state.id === id && state), reload: () => setReloads((count) => count + 1) };
}

/**
 * @template {keyof Questions} Name
 * @param {Name} name
 * @param {Questions[Name][0]} fields
 * @param {Pace} [pace]
 */
export function useAnswer(name, fields, pace) {
  return useLoad((signal) => ask(name, fields, signal), [name, fields], pace);
}

/** The state of something that the user does. It is never repeated, and never runs twice at once. */
export function useAction() {
  const [state, setState] = useState(/** @type {{isBusy?: boolean, failure?: Failure}} */ ({}));
  const isBusy = useRef(false);
  const run = async (/** @type {() => Promise<unknown>} */ action) => {
    if (isBusy.current) return;
    isBusy.current = true;
    setState({ isBusy: true });
    setState(await action().then(() => ({}), (error) => ({ failure: Failure.of(error) })));
    isBusy.current = false;
  };
  return { ...state, run };
}

/**
 * Waits for a time, and then until the tab is visible.
 * @param {number} ms
 */
async function sleep(ms) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  if (document.hidden) await new Promise((resolve) => addEventListener("visibilitychange", resolve, { once: true }));
}
