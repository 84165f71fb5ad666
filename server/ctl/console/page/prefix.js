// What happens below a prefix: its changes, live, and what takes most there.

import { ask, useAction, useLoad, watch } from "./ask.js";
import { counted } from "./formats.js";
import { address, badge, button, card, keyLink, loaded, name, note, notice, table } from "./parts.js";

const { h } = preact;
const { useState } = preactHooks;

const CHANGES_MAX = 100;
/** The changes that arrive within this time are drawn together. */
const DRAW_MS = 100;

/** @param {{prefix: string}} props */
export function Prefix({ prefix }) {
  const [isWatched, setWatched] = useState(false);
  const tools = [
    button(isWatched ? "Stop watching" : "Watch live", () => setWatched(!isWatched), { class: "primary" }),
    h("a", { class: "button", href: address("time", { prefix }) }, "Compare with the past"),
  ];
  return h("div", { class: "stack" },
    card(prefix ? name(prefix) : "All keys", tools,
      isWatched ? h(Changes, { prefix }) : note("Select a key to see its value, or watch these keys change.")),
    h(Usage, { prefix }));
}

/**
 * After a failure, the watch continues at the revision where it ended.
 * @param {{prefix: string}} props
 */
function Changes({ prefix }) {
  const [all] = useState(/** @type {WatchUpdate} */ ({ revision: 0, count: 0, changes: [], is_compacted: false }));
  const watched = useLoad(async (signal, /** @type {(part: WatchUpdate) => void} */ show) => {
    let drawing = 0;
    const draw = () => {
      drawing = 0;
      show(all);
    };
    try {
      for await (const update of watch(prefix, all.revision, signal)) {
        all.revision = Math.max(all.revision, update.revision);
        all.count += update.count;
        all.changes = [...update.changes, ...all.changes].slice(0, CHANGES_MAX);
        all.is_compacted ||= update.is_compacted;
        drawing ||= window.setTimeout(draw, DRAW_MS);
      }
    } finally {
      clearTimeout(drawing);
    }
    return all;
  }, prefix, { everyMs: DRAW_MS, isCheap: true });
  return loaded(watched, ({ count, changes, is_compacted }) => [
    note(`${counted(count, "change")} since the watch began.`, count > CHANGES_MAX && " These are the latest."),
    is_compacted && h("p", { class: "notice warn" }, "Some changes were compacted before the watch could read them."),
    table(["Revision", "Key", "Value"], changes.map(({ revision, key, excerpt }) =>
      [revision, keyLink(key), excerpt === null ? badge("deleted", "bad") : name(excerpt)])),
  ]);
}

/** @param {{prefix: string}} props */
function Usage({ prefix }) {
  const [usage, setUsage] = useState(/** @type {Questions["usage"][1] | null} */ (null));
  const { run, isBusy, failure } = useAction();
  const measure = () => run(async () => setUsage(await ask("usage", { prefix })));
  const title = (/** @type {string} */ text) => text[0] + text.slice(1).toLowerCase();
  return card("What takes most", button(isBusy ? "Measuring…" : "Measure", measure, { "aria-disabled": isBusy }),
    notice(failure),
    usage?.tables.map(({ header, rows }) =>
      table(header.map(title), rows.map(([first, ...rest]) => [name(first), ...rest]))),
    note(usage?.notes.join(" ") ??
      "Find the prefixes and clients with the most bytes, writes, leases and watchers. This lists all these keys."));
}
