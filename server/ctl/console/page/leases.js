// The view of leases and locks: who holds what, who waits, and why a lease has ended.

/** @import { ViewProps } from "./parts.js" */

import { ask, useAnswer, useLoad } from "./ask.js";
import { counted, duration, number, time } from "./formats.js";
import { explanation } from "./incidents.js";
import {
  address, badge, button, card, form, go, keyLink, leaseLink, loaded, meter, name, note, notice, row, table, warning,
} from "./parts.js";

const { h } = preact;
const { useEffect, useRef, useState } = preactHooks;

const PAGE_LOCKS = 10;

/** @param {ViewProps} props */
export function LeasesView({ place: { lease, lock } }) {
  const [offset, setOffset] = useState(0);
  const page = useAnswer("leases", { offset }, { everyMs: 2000 });
  const expired = useAnswer("expiries", {}, { everyMs: 10_000 });
  // The locks stay while another page of the leases loads.
  const search = useRef(page.answer);
  search.current = page.answer ?? search.current;
  const find = (/** @type {Record<string, string>} */ to) => go("leases", to);
  return [
    lease && h(Why, { id: lease }),
    h("div", { class: "columns ragged" },
      h("div", { class: "stack" },
        card("Locks and elections", lock && button("Show all", () => go("leases")),
          !lock && page.failure && warning("Locks may be missing, because the leases cannot be read."),
          lock ? h(Lock, { key: lock, path: lock }) : search.current && h(Locks, { first: search.current }),
          form([{ label: "Name of a lock", name: "lock", value: lock }], "Find", find)),
        card("Expired in the last hour", null,
          loaded(expired, ({ expiries, count, gaps }) => [
            table(["Time", "Lease", "Cause"], expiries.map(({ at, lease, keys }) => [
              h("time", null, time(at)),
              [name(lease), h("small", null, "with ", keys)],
              h("a", { class: "button", href: address("leases", { lease }) }, "Why?"),
            ]), "The timelines show no expired lease."),
            count > expiries.length &&
              note(`These are the latest ${expiries.length} of ${number(count)}. Incidents lists all.`),
            gaps.length > 0 && note(gaps.join(" ")),
          ]),
          !expired.failure && form([{ label: "ID of a lease", name: "lease", value: lease }], "Explain", find))),
      card("Leases", page.answer && note(`${number(page.answer.count)} in the cluster`),
        loaded(page, ({ leases, count, page_size }) => [
          table(["Lease", "Remaining", "Keys"], leases.map(leaseRow), "There are no leases here."),
          row(
            offset > 0 && button("Previous", () => setOffset(offset - page_size)),
            offset + page_size < count && button("Next", () => setOffset(offset + page_size))),
        ]))),
  ];
}

/** @param {Lease} lease */
function leaseRow({ id, ttl, granted_ttl, keys, key_count }) {
  const more = (key_count ?? 0) - keys.length;
  return [
    leaseLink(id),
    meter("Remaining time", ttl, granted_ttl, `${duration(ttl)} of ${duration(granted_ttl)}`),
    [
      keys.map((key) => h("div", null, keyLink(key))),
      more > 0 && note(`and ${number(more)} more`),
      keys.length === 0 && note(key_count === null ? "This user may not read them." : "none"),
    ],
  ];
}

/**
 * The locks of all leases. The list of leases brings the first part of the search, and this continues it.
 * @param {{first: LockSearch}} props
 */
function Locks({ first }) {
  const [chosen, setChosen] = useState(0);
  const latest = useRef(first);
  latest.current = first;
  const isComplete = first.unsearched_count === 0;
  const rest = useLoad(async (signal) => {
    /** @type {LockSearch} */
    let all = { ...latest.current, locks: [], hidden_count: 0 };
    while (all.unsearched_count > 0) {
      const part = await ask("locks", { after: all.last_searched ?? "" }, signal);
      all = { ...part, locks: all.locks.concat(part.locks), hidden_count: all.hidden_count + part.hidden_count };
    }
    return all;
  }, isComplete, { everyMs: 2000 });
  const names = [...new Set(first.locks.concat(rest.answer?.locks ?? []))].sort();
  const hiddenCount = first.hidden_count + (rest.answer?.hidden_count ?? 0);
  const isSearching = !isComplete && !rest.answer;
  const start = chosen < names.length ? chosen : 0;
  const shown = names.slice(start, start + PAGE_LOCKS);
  return [
    notice(rest.failure, "Locks may be missing."),
    isSearching &&
      note(`Locks may be missing until the search has read ${counted(first.unsearched_count, "more lease")}.`),
    hiddenCount > 0 &&
      warning(`Locks may be missing: this user may not read the keys of ${counted(hiddenCount, "lease")}.`),
    shown.map((path) => h(Lock, { key: path, path })),
    names.length === 0 && !isSearching && hiddenCount === 0 && note("No lease holds a lock or waits for one."),
    names.length > PAGE_LOCKS && row(
      note(`These are ${start + 1} to ${start + shown.length} of ${counted(names.length, "lock")}.`),
      start > 0 && button("Previous locks", () => setChosen(start - PAGE_LOCKS)),
      start + PAGE_LOCKS < names.length && button("Next locks", () => setChosen(start + PAGE_LOCKS))),
    note("Only locks whose keys end with the ID of their lease are recognized, as etcd's clients write them."),
  ];
}

/** @param {{path: string}} props */
function Lock({ path }) {
  const lock = useAnswer("lock", { name: path }, { everyMs: 2000, onWrites: true });
  return h("div", null, h("h3", null, name(path)), loaded(lock, ({ count, queue, times }) => [
    table(["State", "Lease and value", "In the queue"], queue.map(({ lease, excerpt, revision }, index) => [
      index === 0 ? badge("holds", "good") : badge("waits"),
      [leaseLink(lease), h("small", null, name(excerpt))],
      times[index] > 0 ? `for ${duration((Date.now() - times[index]) / 1000)}` : `since revision ${revision}`,
    ]), "No client holds this lock."),
    count > queue.length && note(`The queue has ${counted(count - queue.length, "further client")}.`),
  ]));
}

/** @param {{id: string}} props */
function Why({ id }) {
  useEffect(() => void scrollTo(0, 0), [id]);
  return card(["Lease ", name(id)], button("Close", () => go("leases")),
    loaded(useAnswer("why_lease", { id }), explanation));
}
