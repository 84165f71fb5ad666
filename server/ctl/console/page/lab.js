// The buttons for the faults of a lab, and what has happened since.

import { ask, useAction, useAnswer } from "./ask.js";
import { time } from "./formats.js";
import { badge, button, card, note, notice, row } from "./parts.js";

const { h } = preact;
const { useEffect, useState } = preactHooks;

const EVENTS_MAX = 6;

/** @param {{cluster: Cluster}} props */
export function Lab({ cluster }) {
  const lab = useAnswer("lab", {}, { everyMs: 1000, isCheap: true });
  const action = useAction();
  const [events, setEvents] = useState(/** @type {[number, string][]} */ ([]));
  const record = (/** @type {string} */ text) => setEvents((old) => [...old.slice(1 - EVENTS_MAX), [Date.now(), text]]);
  useEffect(() => record(cluster.leader === null ? "no member leads" : `${cluster.leader} leads`), [cluster.leader]);

  const inject = (/** @type {string} */ words) => action.run(async () => {
    record((await ask("fault", { words })).done);
    lab.reload();
  });
  /** @type {(text: string, words: string, attributes?: object) => Children} */
  const fault = (text, words, attributes) => button(text, () => inject(words),
    { title: `holdfast lab do ${words}`, "aria-disabled": action.isBusy, ...attributes });

  const member = (/** @type {LabMember} */ { name, state, disk }) =>
    h("div", { class: "faults", role: "group", "aria-label": name },
      row(
        h("b", null, name),
        !["leader", "running"].includes(state) && badge(state, "bad"),
        disk && badge(disk, "warn")),
      row(
        state === "killed" ? fault("Restart", `restart ${name}`) : fault("Kill", `kill ${name}`),
        state !== "killed" && [
          fault("Isolate", `isolate ${name}`),
          fault("Pause", `pause ${name}`),
          fault("Slow disk", `slow disk ${name} 200ms`),
          fault("Fill disk", `fill disk ${name}`),
        ]));

  const tools = [
    fault("Isolate the leader", "isolate leader", { class: "primary" }),
    fault("Move the leader", "move leader"),
    fault("Drop the quorum", "drop quorum"),
    fault("Heal", "heal"),
  ];
  return card("Lab", tools,
    h("div", null, lab.answer?.members.map(member)),
    notice(action.failure ?? lab.failure),
    h("div", { class: "events", role: "log" },
      events.map(([at, text]) => h("p", null, h("time", null, time(at)), text))),
    note("The buttons can take away the majority, but they delete no data. ",
      events.length === EVENTS_MAX && `The list has only the latest ${EVENTS_MAX} events. `,
      "After a fault, ask the cluster ", h("a", { href: "#incidents" }, "why it has lost its leader"), "."));
}
