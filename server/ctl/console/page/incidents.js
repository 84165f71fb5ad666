// The view of the cluster's timeline, and the form of each answer to "why".

/** @import { ViewProps } from "./parts.js" */

import { useAnswer } from "./ask.js";
import { number, time } from "./formats.js";
import { address, button, card, choice, go, loaded, note, row, table } from "./parts.js";

const { h } = preact;

/** @type {Record<string, string>} */
const SPANS = { Hour: "-1h", Day: "-24h", Week: "-168h" };

/** @param {ViewProps} props */
export function IncidentsView({ place: { span = "Day", before } }) {
  const fields = { since: SPANS[span], before: before ? Number(before) : null };
  const timeline = useAnswer("incidents", fields, { everyMs: 5000 });
  /** @type {(text: string, before?: number) => Children} */
  const move = (text, before) => button(text, () => go("incidents", { span, before }));
  return loaded(timeline, ({ leader, count, gaps, entries }) => [
    card("Why did we lose the leader?", [leader.at && move("The time before", leader.at - 1), before && move("Latest")],
      explanation(leader)),
    card(before ? `Timeline until ${time(Number(before))}` : "Timeline",
      choice(Object.keys(SPANS), span, (span) => go("incidents", { span, before })),
      gaps.length > 0 && note(gaps.join(" ")),
      events(entries.map(({ at, text, lease }) =>
        [at, [text, " ", lease && h("a", { href: address("leases", { lease }) }, "Why?")]])),
      count > entries.length && row(
        note(`These are the latest ${entries.length} of ${number(count)} entries.`),
        move("Earlier", entries[entries.length - 1].at - 1))),
  ]);
}

/** @param {[number, Children][]} entries */
function events(entries) {
  const rows = entries.map(([at, text]) => [h("time", null, time(at)), text]);
  return table(["Time", "Entry"], rows, "The timelines have no entry in this time.");
}

/** @param {Explanation} answer */
export function explanation({ text, remedy, gaps, evidence, image }) {
  return [
    h("p", { class: "answer" }, text),
    remedy && h("p", null, h("b", null, "What to do. "), remedy),
    gaps.map((gap) => h("p", { class: "notice warn" }, gap)),
    // As an image, the picture can neither run a script nor load anything.
    image && h("figure", { tabindex: 0 },
      h("img", { src: `data:image/svg+xml;base64,${image}`, alt: "The members over time" })),
    evidence.length > 0 && h("details", null, h("summary", null, "Evidence"), events(evidence)),
  ];
}
