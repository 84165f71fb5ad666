// The view of leases and locks: who holds what, who waits, and why a lease has ended.

/** @import { ViewProps } from "./parts.js" */

import { useAnswer } from "./ask.js";
import { counted, duration, number, time } from "./formats.js";
import { explanation } from "./incidents.js";
import {
  address, badge, button, card, form, go, keyLink, leaseLink, loaded, meter, name, note, row, table,
} from "./parts.js";

const { h } = preact;
const { useEffect, useState } = preactHooks;

const LOCKS_MAX = 10;

/** @param {ViewProps} props */
export function LeasesView({ place: { lease, lock } }) {
  const [offset, setOffset] = useState(0);
  const page = useAnswer("leases", { offset }, { everyMs: 2000 });
  const expiries = useAnswer("expiries", {}, { everyMs: 10_000 });
  const locks = lock ? [lock] : (page.answer?.locks ?? []);
  const isPartial = page.answer && (page.answer.count > page.answer.page_size || locks.length > LOCKS_MAX);
  const find = (/** @type {Record<string, string>} */ to) => go("leases", to);
  return [
    lease && h(Why, { id: lease }),
    h("div", { class: "columns ragged" },
      h("div", { class: "stack" },
        card("Locks and elections", null,
          locks.slice(0, LOCKS_MAX).map((path) => h(Lock, { key: path, path })),
          page.answer && locks.length === 0 && note("No lease in the list holds a lock or waits for one."),
          isPartial && note("The cluster may have further locks. Find them by name."),
          form([{ label: "Name of a lock", name: "lock", value: lock }], "Find", find)),
        card("Expired in the last hour", null,
          loaded(expiries, (all) => table(["Time", "Lease", "Cause"], all.map(({ at, lease, keys }) => [
            h("time", null, time(at)),
            [name(lease), h("small", null, "with ", keys)],
            h("a", { class: "button", href: address("leases", { lease }) }, "Why?"),
          ]), "No lease has expired.")),
          !expiries.failure && form([{ label: "ID of a lease", name: "lease", value: lease }], "Explain", find))),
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
