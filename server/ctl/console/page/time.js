// The view of the past: the history of a key, the difference between two moments, and its undoing.

/** @import { ViewProps } from "./parts.js" */

import { ask, useAnswer, useLoad } from "./ask.js";
import { number, time } from "./formats.js";
import { Dialog, badge, button, card, form, go, keyLink, loaded, name, note, row, stamped, table } from "./parts.js";
import { Restore } from "./restore.js";
import { Value } from "./value.js";

const { h } = preact;
const { useState } = preactHooks;

/** Further differences are only counted. */
const ROWS_MAX = 100;

/** @typedef {Omit<Difference, "digest"> & {span: Span, digests: string[]}} Comparison */

/** @param {ViewProps} props */
export function TimeView({ place, settings, cluster }) {
  const { key, prefix = "", from, to = "" } = place;
  const [submits, setSubmits] = useState(0);
  const submit = (/** @type {Record<string, string>} */ values) => {
    go("time", values);
    setSubmits(submits + 1);
  };
  const id = JSON.stringify([place, submits]);
  const hasTimes = cluster.answer?.members.some((member) => member.report?.is_holdfast);
  return [
    h("div", { class: "split" },
      card("The history of a key", null,
        form([{ label: "Key", name: "key", value: key, required: true }], "Show", submit),
        note("It reaches back to the last compaction.")),
      card("The difference between two moments", null,
        form([
          { label: "Prefix", name: "prefix", value: prefix, placeholder: "all keys" },
          { label: "From", name: "from", value: from, required: true, placeholder: hasTimes ? "-10m" : "revision" },
          { label: "To", name: "to", value: to, placeholder: "now" },
        ], "Compare", submit),
        cluster.answer && note(`The current revision is ${cluster.answer.revision}. `, hasTimes
          ? "A moment is a revision, or a time such as -10m or 2026-12-24T18:00:00Z."
          : "A moment is a revision, because only Holdfast knows their times."))),
    key && h(Versions, { key: id, path: key }),
    from && h(Differences, { key: id, prefix, from, to, mayWrite: settings.may_write }),
  ];
}

/** @param {{path: string}} props */
function Versions({ path }) {
  const [until, setUntil] = useState(0);
  const history = useAnswer("history", { key: path, until });
  return card(keyLink(path), null, loaded(history, ({ changes, times, stamps, compact_revision, has_more }) => [
    table(["Revision", "Value", "Details"], changes.map(({ revision, excerpt }, index) => [
      [revision, origin(stamps[index], times[index])],
      excerpt === null ? badge("deleted", "bad") : name(excerpt),
      excerpt !== null && h(WholeValues, { path, revisions: [Math.max(revision, compact_revision)] }),
    ]), "The cluster knows no change of this key."),
    history.answer?.stamps_note && note(history.answer.stamps_note),
    !has_more && compact_revision > 0 && note(`What came before revision ${compact_revision} is compacted.`),
    row(
      until > 0 && button("Latest", () => setUntil(0)),
      has_more && button("Earlier", () => setUntil(changes[changes.length - 1].revision - 1))),
  ]));
}

/**
 * The stamp of a change. For one from before the stamps, a member may still know the time `at`.
 * @type {(stamp: Stamp | null, at?: number) => Children}
 */
function origin(stamp, at = 0) {
  if (at > 0 && !stamp?.at && !stamp?.author) return h("small", null, time(at), stamp && `, author ${stamp.lack}`);
  return stamp && h("small", null, stamped(stamp));
}

/** @param {{path: string, revisions: number[]}} props */
function WholeValues({ path, revisions }) {
  const [isOpen, setOpen] = useState(false);
  const onClose = () => setOpen(false);
  return [
    button("Open", () => setOpen(true)),
    isOpen && h(Dialog, { title: name(path), onClose },
      h("div", { class: "columns" }, revisions.map((revision) => h(ValueAt, { path, revision }))),
      row(button("Close", onClose))),
  ];
}

/** @param {{path: string, revision: number}} props */
function ValueAt({ path, revision }) {
  const loading = useAnswer("key", { key: path, revision });
  return h("div", { class: "stack" },
    h("h3", null, `At revision ${revision}`),
    loaded(loading, ({ found }) => (found ? h(Value, { found }) : note("The key did not exist."))));
}

/** @param {{prefix: string, from: string, to: string, mayWrite: boolean}} props */
function Differences({ mayWrite, ...moments }) {
  const comparison = useLoad(async (signal, /** @type {(part: Comparison) => void} */ showPart) => {
    const span = { prefix: moments.prefix, start: "", ...(await ask("revisions", moments, signal)) };
    /** @type {Comparison} */
    const all = { span, digests: [], rows: [], created: 0, changed: 0, deleted: 0, next: "", stamps_note: null };
    while (all.next !== null) {
      const wanted = ROWS_MAX - all.rows.length;
      const page = await ask("difference", { span: { ...span, start: all.next }, wanted }, signal);
      all.digests.push(page.digest);
      all.rows.push(...page.rows);
      all.created += page.created;
      all.changed += page.changed;
      all.deleted += page.deleted;
      all.next = page.next;
      all.stamps_note ??= page.stamps_note;
      showPart(all);
    }
    return all;
  }, moments);
  return loaded(comparison, (all) => {
    const { span, digests, rows, created, changed, deleted, next, stamps_note } = all;
    const count = created + changed + deleted;
    const counts = [
      badge(`${number(created)} created`, "good"),
      badge(`${number(changed)} changed`, "warn"),
      badge(`${number(deleted)} deleted`, "bad"),
    ];
    return card(`From revision ${span.from} to ${span.to}`, counts,
      next !== null && note("Comparing, now at ", name(next)),
      next === null && count > 0 && span.from < span.to &&
        (mayWrite
          ? h(Restore, { span, digests })
          : note("A console that is started with --write can undo these changes.")),
      table(["Key", "Before", "After", "Details"], rows.map(({ key, before, after, stamp }) => [
        [keyLink(key), origin(stamp)],
        side("del", before, after),
        side("ins", after, before),
        h(WholeValues, { path: key, revisions: [span.from, span.to] }),
      ]), next === null ? "No key differs." : ""),
      stamps_note && note(stamps_note),
      count > rows.length &&
        note(`These are the first ${rows.length} of ${number(count)}. holdfastctl diff lists all.`));
  });
}

/**
 * An excerpt, marked from the first to the last word in which it differs from the other one.
 * @type {(mark: "del" | "ins", own: string | null, other: string | null) => Children}
 */
function side(mark, own, other) {
  if (own === null) return note("no key");
  const [words, others] = [own, other ?? ""].map((text) => text.split(/\b/));
  const start = words.findIndex((word, index) => word !== others[index]);
  const end = words.findLastIndex((word, index) => word !== others.at(index - words.length)) + 1;
  if (start < 0 || end <= start) return name(own);
  return h("bdi", { dir: "ltr" }, words.slice(0, start), h(mark, null, words.slice(start, end)), words.slice(end));
}
