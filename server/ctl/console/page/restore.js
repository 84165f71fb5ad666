// The undoing of a difference: what it will do, the question to the user, and what it has done.

import { ask, useAction, useLoad } from "./ask.js";
import { counted, number } from "./formats.js";
import { Dialog, button, keyLink, loaded, name, note, notice, row, table, warning } from "./parts.js";

const { h } = preact;
const { useState } = preactHooks;

/** Further keys are only counted. */
const LISTED_MAX = 100;

/** @typedef {{with_leases: boolean, in_parts: boolean}} Choices */

/** @param {{span: Span, digests: string[]}} props `digests` identify the pages of the comparison. */
export function Restore({ span, digests }) {
  const [isAsking, setAsking] = useState(false);
  const [done, setDone] = useState(/** @type {Restored | null} */ (null));
  const [hasParts, setHasParts] = useState(false);
  const { run, isBusy, failure } = useAction();
  const restore = (/** @type {Choices} */ choices) => run(async () => {
    /** @type {Restored} */
    let all = { restored: 0, kept: [], kept_count: 0, revision: null, next: "" };
    setHasParts(choices.in_parts);
    if (choices.in_parts) setDone(all);
    for (let index = 0; all.next !== null; index++) {
      const rest = { span: { ...span, start: all.next }, digests: digests.slice(index) };
      const part = await ask("restore", { ...rest, ...choices });
      all = { ...part, ...keptInBoth(all, part), restored: all.restored + part.restored };
      setDone(all);
    }
  });
  // The dialog stays, and offers to restore key by key.
  const isTooLarge = Boolean(failure?.isLimit);
  if (failure && !isTooLarge) {
    const state = hasParts ? "Some keys may be restored." : "The transaction was applied as a whole, or not at all.";
    return notice(failure, `${state} To go on, compare the revisions ${span.from} and ${span.to}.`);
  }
  if (done) return outcome(done);
  const onClose = () => setAsking(false);
  const title = ["Restore ", span.prefix ? name(span.prefix) : "all keys", ` to revision ${span.from}?`];
  return [
    !isAsking && notice(failure),
    isBusy && !isAsking
      ? running()
      : row(button(`Restore revision ${span.from}…`, () => setAsking(true), { class: "primary" })),
    isAsking && h(Dialog, { title, onClose },
      notice(failure),
      h(Question, { span, isTooLarge, isBusy, restore, onClose })),
  ];
}

/**
 * @typedef {object} QuestionProps
 * @property {Span} span
 * @property {boolean} isTooLarge The cluster has refused one transaction.
 * @property {boolean | undefined} isBusy
 * @property {(choices: Choices) => void} restore
 * @property {() => void} onClose
 */

/** @param {QuestionProps} props */
function Question({ span, isTooLarge, isBusy, restore, onClose }) {
  const [with_leases, setWithLeases] = useState(false);
  const preview = useLoad((signal) => readPreview(span, signal), span);
  const { answer } = preview;
  if (!answer) return [loaded(preview, () => null), row(button("Cancel", onClose))];
  const { deletes, changes, creates, bytes } = with_leases ? answer.with_leases : answer.plain;
  const { kept, kept_count, leased, leased_count, lock_count } = answer;
  const in_parts = isTooLarge || bytes > answer.bytes_max;
  const left = with_leases ? answer : keptInBoth({ kept: leased, kept_count: leased_count }, { kept, kept_count });
  const onChange = () => setWithLeases(!with_leases);
  // The second click of a double click must not answer the question that follows a refusal.
  const onClick = (/** @type {MouseEvent} */ { detail }) => detail < 2 && restore({ with_leases, in_parts });
  return [
    h("p", null,
      `This deletes ${counted(deletes, "key")}, changes ${number(changes)} back, and creates ${number(creates)} again.`,
      left.kept_count > 0 && ` It leaves ${counted(left.kept_count, "key")} unchanged.`),
    keyList("Left unchanged", left.kept, left.kept_count),
    leased_count > 0 && h("label", { class: "option" },
      h("input", { type: "checkbox", checked: with_leases, onChange }),
      `Also restore ${counted(leased_count, "key")} with a live lease`),
    with_leases && [
      warning("The clients of these leases are not notified. ",
        lock_count > 0 && `Locks and elections use ${number(lock_count)} of the keys. `,
        "If the key of a lock is deleted, its holder can continue while another client gets the lock."),
      keyList("Also restored", leased, leased_count),
    ],
    in_parts
      ? warning("This is too large for one transaction, so the keys are written one by one. Other clients can see ",
        "some of them before the rest, and a failure or a compaction leaves the restore unfinished.")
      : note("This is one transaction, so other clients see all of it or nothing."),
    note(`A key stays as it is if it changes between revision ${span.to} and the restore.`),
    // Nothing can cancel a transaction that was sent.
    isBusy ? running() : row(
      button("Cancel", onClose),
      deletes + changes + creates > 0 &&
        h("button", { type: "button", class: "primary", onClick }, in_parts ? "Restore key by key" : "Restore")),
  ];
}

/**
 * The sum of the previews of all pages.
 * @param {Span} span
 * @param {AbortSignal} signal
 */
async function readPreview(span, signal) {
  /** @type {(one: Writes, other: Writes) => Writes} */
  const sum = (one, other) => ({
    deletes: one.deletes + other.deletes,
    changes: one.changes + other.changes,
    creates: one.creates + other.creates,
    bytes: one.bytes + other.bytes,
  });
  let all = await ask("restore_preview", { span }, signal);
  while (all.next !== null) {
    const part = await ask("restore_preview", { span: { ...span, start: all.next } }, signal);
    all = {
      ...part,
      ...keptInBoth(all, part),
      plain: sum(all.plain, part.plain),
      with_leases: sum(all.with_leases, part.with_leases),
      leased: [...all.leased, ...part.leased].slice(0, LISTED_MAX),
      leased_count: all.leased_count + part.leased_count,
      lock_count: all.lock_count + part.lock_count,
    };
  }
  return all;
}

/**
 * @param {{kept: Kept[], kept_count: number}} one
 * @param {{kept: Kept[], kept_count: number}} other
 */
function keptInBoth(one, other) {
  return { kept: [...one.kept, ...other.kept].slice(0, LISTED_MAX), kept_count: one.kept_count + other.kept_count };
}

/** @type {(title: string, keys: Kept[], count: number) => Children} */
function keyList(title, keys, count) {
  return count > 0 && [
    h("div", { class: "scrolled", tabindex: 0 },
      table([title, "Reason"], keys.map(({ key, why }) => [keyLink(key), why]))),
    count > keys.length && note(`These are the first ${keys.length} of ${number(count)}.`),
  ];
}

const running = () => h("p", { class: "notice", role: "status" }, "Restoring. Keep this page open.");

/** @param {Restored} done */
function outcome({ restored, kept, kept_count, revision, next }) {
  const counts = `${counted(restored, "key")} restored, ${number(kept_count)} left unchanged.`;
  return [
    h("p", { class: "notice good", role: "status" },
      next === null ? `Done: ${counts}` : `Keep this page open: ${counts}`,
      revision !== null && ` Revision ${revision - 1} has the state before, until it is compacted.`),
    keyList("Left unchanged", kept, kept_count),
  ];
}
