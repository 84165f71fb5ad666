// Who reaches whom at a moment: members and holders on a ring, and a line for each link. Times are in ns.

/**
 * @typedef {[from: number, until: number]} Span
 * @typedef { {span: Span, label: string, tone: string, leader?: number | null, isForked?: boolean} } State
 * @typedef { {name: string, states: State[], pauses: Span[], endpoints?: number[]} } Party a holder has endpoints
 * @typedef { {span: Span, links: [from: number, to: number][], impairment: string | null} } Trouble null is a cut
 * @typedef { {number: number, party: Party, x: number, y: number} } Place
 * @typedef {Place & {state: State, isPaused: boolean}} Box
 * @typedef { {kind: "open" | "cut" | "one-way" | "impaired", from: Box, to: Box, text: string} } Link
 */

const WIDTH = 360;
const BOX = { width: 88, height: 36 };
const HEIGHT_PER_PARTY = 36;
const NAME_CHARACTERS_MAX = 10;
const SENTENCES_MAX = 6;
/** The tone of a member that is down. */
const DOWN = "unknown";
/** What is drawn on a link, as if that led to the right. */
const MARKS = { open: "", impaired: "", cut: "M-5-5L5 5M-5 5L5-5", "one-way": "M-6-6L4 0L-6 6" };

/** @type { {parties: Party[], troubles: Trouble[]} } */
const network = JSON.parse(document.getElementById("network")?.textContent ?? "");
const picture = /** @type {Element} */ (document.getElementById("links"));

// A party keeps its place during the whole run. A machine that never starts has none.
const starters = network.parties.filter(({ states }) => states.some(({ tone }) => tone !== DOWN));
const height = 2 * BOX.height + HEIGHT_PER_PARTY * starters.length;
const places = starters.map((party, position) => {
  const angle = (2 * Math.PI * position) / starters.length;
  const x = WIDTH / 2 + (Math.sin(angle) * (WIDTH - BOX.width - 4)) / 2;
  const y = height / 2 - (Math.cos(angle) * (height - BOX.height - 8)) / 2;
  return { number: network.parties.indexOf(party), party, x, y };
});

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {(Node | string)[]} children
 */
function shape(tag, attributes, children = []) {
  const made = document.createElementNS(picture.namespaceURI, tag);
  Object.entries(attributes).forEach(([name, value]) => made.setAttribute(name, `${value}`));
  made.append(...children);
  return made;
}

/**
 * @param {Span} span
 * @param {number} at
 */
function includes([from, until], at) {
  return from <= at && at < until;
}

/**
 * @param {State} one
 * @param {State} other
 */
function areOfTwoClusters(one, other) {
  if (one.isForked === undefined || other.isForked === undefined) return false;
  if (one.isForked !== other.isForked) return true;
  return one.isForked && one.leader !== null && other.leader !== null && one.leader !== other.leader;
}

/**
 * @param {Box} one
 * @param {Box} other
 * @param {Trouble[]} troubles
 * @returns {Link}
 */
function linkOf(one, other, troubles) {
  const [forth, back] = [[one, other], [other, one]].map(([sender, receiver]) => {
    return troubles.filter(({ links }) => links.some(([from, to]) => from === sender.number && to === receiver.number));
  });
  const [isCutForth, isCutBack] = [forth, back].map((own) => own.some(({ impairment }) => !impairment));
  const both = `${one.party.name} and ${other.party.name}`;
  const ends = { from: one, to: other };

  if (areOfTwoClusters(one.state, other.state)) return { ...ends, kind: "cut", text: `${both} are in two clusters` };
  if (isCutForth && isCutBack) return { ...ends, kind: "cut", text: `${both} do not reach each other` };
  if (isCutForth || isCutBack) {
    const [from, to] = isCutBack ? [one, other] : [other, one];
    return { from, to, kind: "one-way", text: `${from.party.name} reaches ${to.party.name}, but not the reverse` };
  }

  const impairments = [...new Set([...forth, ...back])].map((trouble) => {
    const [from, to] = forth.includes(trouble) ? [one, other] : [other, one];
    const isMutual = forth.includes(trouble) && back.includes(trouble);
    return `${trouble.impairment} ${isMutual ? `between ${both}` : `from ${from.party.name} to ${to.party.name}`}`;
  });
  if (impairments.length > 0) return { ...ends, kind: "impaired", text: impairments.join("; ") };
  return { ...ends, kind: "open", text: `${both} reach each other` };
}

/**
 * The links between running members, and from each holder to its endpoints.
 * @param {Box[]} boxes
 * @param {number} at
 */
function linksAt(boxes, at) {
  const troubles = network.troubles.filter(({ span }) => includes(span, at));
  const running = boxes.filter(({ state }) => state.tone !== DOWN);

  return running.flatMap((one, position) => {
    if (one.party.endpoints) return [];
    const others = running.slice(position + 1).filter(({ party }) => party.endpoints?.includes(one.number) ?? true);
    return others.map((other) => linkOf(one, other, troubles));
  });
}

/** @param {Link} link */
function drawLink({ kind, from, to, text }) {
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
  const middle = `translate(${(from.x + to.x) / 2} ${(from.y + to.y) / 2}) rotate(${degrees})`;
  return shape("g", { class: from.party.endpoints || to.party.endpoints ? `${kind} client` : kind }, [
    shape("title", {}, [text]),
    shape("path", { class: "wire", d: `M${from.x} ${from.y}L${to.x} ${to.y}` }),
    shape("path", { d: MARKS[kind], transform: middle }),
  ]);
}

/** @param {Box} box */
function drawBox({ party, state, isPaused, x, y }) {
  const letters = [...party.name];
  const isLong = letters.length > NAME_CHARACTERS_MAX;
  // The names of members tend to differ at their ends.
  const name = isLong ? `…${letters.slice(1 - NAME_CHARACTERS_MAX).join("")}` : party.name;
  const corner = { x: -BOX.width / 2, y: -BOX.height / 2, rx: party.endpoints ? BOX.height / 2 : 4 };

  return shape("g", { transform: `translate(${x} ${y})` }, [
    shape("title", {}, [party.name]),
    shape("rect", { ...BOX, ...corner, class: isPaused ? "trouble" : state.tone }),
    shape("text", { class: "name", y: -2 }, [name]),
    shape("text", { class: "role", y: 12 }, [isPaused ? "paused" : state.label]),
  ]);
}

/** @param {number} at */
function show(at) {
  const boxes = places.flatMap((place) => {
    const state = place.party.states.find(({ span }) => includes(span, at));
    const isPaused = state?.tone !== DOWN && place.party.pauses.some((span) => includes(span, at));
    return state ? [{ ...place, state, isPaused }] : [];
  });
  const links = linksAt(boxes, at);
  picture.replaceChildren(...links.map(drawLink), ...boxes.map(drawBox));

  const sentences = links.filter(({ kind }) => kind !== "open").map(({ text }) => text);
  picture.setAttribute("aria-label", sentences.join(". ") || "No link has a fault");

  const omitted = sentences.splice(SENTENCES_MAX).length;
  if (omitted > 0) sentences.push(`and ${omitted} more`);
  const items = sentences.map((textContent) => Object.assign(document.createElement("li"), { textContent }));
  document.getElementById("troubles")?.replaceChildren(...items);
}

const bottom = Math.max(0, ...places.map(({ y }) => y)) + BOX.height / 2 + 4;
picture.setAttribute("viewBox", `0 0 ${WIDTH} ${bottom}`);
document.addEventListener("moment", (event) => show(/** @type {CustomEvent<number>} */ (event).detail));
