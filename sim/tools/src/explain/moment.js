// The story, the cursor on the lanes with its player, and the tables of the moment at the cursor. Times are in ns.

/**
 * @typedef {[from: number, until: number, text: number]} Fact
 * @typedef {[from: number, until: number, text: number, index: number, term: number, committedAt: number,
 *   isOverwritten: boolean]} Entry
 * @typedef { {name: string, sections: Fact[][], log: Entry[]} } Member
 * @typedef {[at: number, text: string, isFold: boolean]} StoryLine
 * @typedef {object} Moments
 * @property {number} zero the time 0 of the scenario
 * @property {number} end
 * @property {number} opensAt
 * @property { {from: number, lasts: number} } lanes
 * @property {StoryLine[]} story
 * @property {string[]} headings those of each member's sections
 * @property {Member[]} members
 * @property {Fact[]} faults
 * @property {Fact[]} holders
 * @property {string[]} texts
 */

/** Until the reader asks for more: the lines in a cell, and the entries at the end of a log or at a difference. */
const SHOWN = 6;
const GROWTH = 10;
const STEP = 1e8;
const FRAME_MS = 50;

/** The meanings of classes, for the legends. */
const LANE_COLOURS = { trouble: "a fault or its harm", leaderless: "no leader, renewal or result" };
const ENTRY_STATES = {
  committed: "committed",
  uncommitted: "not committed",
  overwritten: "overwritten later",
  diverges: "≠ the logs diverge",
};

/** @type {Moments} */
const moments = JSON.parse(byId("moments").textContent ?? "");
/** The lanes for a wide screen, and for a narrow one. */
const pictures = [...byId("lanes").querySelectorAll("svg")];
const speedField = /** @type {HTMLSelectElement} */ (byId("speed"));
const timeField = /** @type {HTMLInputElement} */ (byId("time"));
const storyLines = moments.story.map(storyLine);

let now = 0;
let shownMax = SHOWN;
let isAtOpening = true;
/** @type {ReturnType<typeof setInterval> | undefined} */
let player;

/** @param {string} id */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 */
function make(tag, className, children) {
  const made = document.createElement(tag);
  made.className = className;
  children.forEach((child) => made.append(child));
  return made;
}

/** @param {number} at */
function inSeconds(at) {
  return ((at - moments.zero) / 1e9).toFixed(3);
}

/**
 * Explains those of the classes that occur in an element.
 * @param {HTMLElement} element
 * @param {Record<string, string>} meanings
 */
function legendOf(element, meanings) {
  const occurring = Object.entries(meanings).filter(([className]) => element.querySelector(`.${className}`));
  return occurring.flatMap(([className, meaning]) => [" ", make("span", className, [meaning])]);
}

/** @param {StoryLine} line */
function storyLine([at, text, isFold]) {
  const parts = text.split("`").map((part, number) => (number % 2 ? make("code", "", [part]) : part));
  const time = make("span", "at", [`${inSeconds(at)} s`]);
  const button = make("button", isFold ? "fold" : "", [time, make("span", "", parts)]);
  button.addEventListener("click", () => choose(at));
  return button;
}

/** @param {Fact | Entry} fact */
function holdsNow(fact) {
  return fact[0] <= now && now < fact[1];
}

/** @param {Fact[]} facts */
function textsNow(facts) {
  return [...new Set(facts.filter(holdsNow).map((fact) => moments.texts[fact[2]]))].sort();
}

/** @param {number} count */
function moreButton(count) {
  const button = make("button", "more", [`${count} more`]);
  button.addEventListener("click", () => {
    shownMax *= GROWTH;
    showTables();
  });
  return button;
}

/** @param {Fact[]} facts */
function factCell(facts) {
  const texts = textsNow(facts);
  const lines = texts.slice(0, shownMax).map((text) => make("div", "", [text]));
  return make("td", "", texts.length > shownMax ? [...lines, moreButton(texts.length - shownMax)] : lines);
}

/** @param {Member[]} members */
function factRows(members) {
  return moments.headings.flatMap((heading, section) => {
    const cells = members.map((member) => factCell(member.sections[section]));
    return cells.some((cell) => cell.firstChild) ? [make("tr", "", [make("th", "", [heading]), ...cells])] : [];
  });
}

/** @param {Entry | undefined} entry */
function entryCell(entry) {
  if (!entry) return make("td", "", []);

  const [, , text, , term, committedAt, isOverwritten] = entry;
  const state = committedAt <= now ? "committed" : isOverwritten ? "overwritten" : "uncommitted";
  const cell = make("td", state, [make("b", "", [`${term}`]), moments.texts[text]]);
  cell.title = `term ${term}, ${state === "overwritten" ? "overwritten later" : state}`;
  return cell;
}

/** @param {Member[]} members */
function logRows(members) {
  const logs = members.map(({ log }) => new Map(log.filter(holdsNow).map((entry) => [entry[3], entry])));
  const indexes = [...new Set(logs.flatMap((log) => [...log.keys()]))].sort((one, other) => one - other);

  /** @param {number} index */
  const diverges = (index) => {
    const entries = logs.map((log) => log.get(index)).filter((entry) => entry !== undefined);
    return entries.some(([, , text, , term]) => text !== entries[0][2] || term !== entries[0][4]);
  };
  const ends = logs.map((log) => indexes.findLast((index) => log.has(index)) ?? 0);
  ends.push((indexes.find(diverges) ?? -Infinity) + shownMax - 2);

  const rows = [];
  let omitted = 0;
  for (const index of indexes) {
    if (!ends.some((end) => end - shownMax < index && index <= end)) {
      omitted += 1;
      continue;
    }
    if (omitted > 0) rows.push(make("tr", "", [make("th", "", ["log"]), make("td", "", [moreButton(omitted)])]));
    omitted = 0;

    const cells = logs.map((log) => entryCell(log.get(index)));
    rows.push(make("tr", diverges(index) ? "diverges" : "", [make("th", "", [`entry ${index}`]), ...cells]));
  }
  return rows;
}

function showTables() {
  const general = [...textsNow(moments.holders), ...textsNow(moments.faults)];
  byId("general").replaceChildren(...general.map((text) => make("li", "", [text])));

  // A machine that has not joined yet, or was destroyed, gets no column.
  const members = moments.members.filter(({ sections: [roles], log }) => {
    return log.some(holdsNow) || textsNow(roles).some((role) => !role.startsWith("down"));
  });
  const names = ["", ...members.map((member) => member.name)];
  const head = make("thead", "", [make("tr", "", names.map((text) => make("th", "", [text])))]);
  const table = make("table", "", [head, make("tbody", "", [...factRows(members), ...logRows(members)])]);
  table.style.minWidth = `${6 + 7 * members.length}em`;
  byId("facts").replaceChildren(table);

  const states = legendOf(table, ENTRY_STATES);
  byId("legend").replaceChildren(...(states.length > 0 ? ["Each entry begins with its term.", ...states] : []));
}

function markStory() {
  const story = byId("story");
  story.querySelector("[aria-current]")?.removeAttribute("aria-current");

  const line = storyLines[moments.story.findLastIndex(([at]) => at <= now)];
  if (!line) return;
  line.setAttribute("aria-current", "true");
  if (line.offsetTop < story.scrollTop || line.offsetTop + line.offsetHeight > story.scrollTop + story.clientHeight) {
    story.scrollTop = line.offsetTop - story.clientHeight / 2;
  }
}

/**
 * Where the time begins in a picture of the lanes, and its whole width.
 * @param {SVGSVGElement} picture
 */
function extentOf(picture) {
  return { left: Number(picture.dataset.left), width: picture.viewBox.baseVal.width };
}

/** @param {number} at */
function show(at) {
  now = Math.min(Math.max(at, moments.zero), moments.end);
  timeField.value = inSeconds(now);
  byId("members-at").textContent = `The members at ${inSeconds(now)} s`;

  for (const picture of pictures) {
    const { left, width } = extentOf(picture);
    const x = left + ((width - left) * (now - moments.lanes.from)) / moments.lanes.lasts;
    picture.querySelector(".cursor")?.setAttribute("d", `M${x} 38V99999`);
  }

  showTables();
  markStory();
  document.dispatchEvent(new CustomEvent("moment", { detail: now }));
}

/**
 * Shows a moment that the reader has chosen.
 * @param {number} at
 */
function choose(at) {
  pause();
  isAtOpening = false;
  shownMax = SHOWN;
  show(at);
}

/**
 * @param {SVGSVGElement} picture
 * @param {MouseEvent} event
 */
function chooseAtPointer(picture, event) {
  const box = picture.getBoundingClientRect();
  const { left, width } = extentOf(picture);
  const x = ((event.clientX - box.left) * width) / box.width;
  choose(moments.lanes.from + (moments.lanes.lasts * (x - left)) / (width - left));
}

function pause() {
  clearInterval(player);
  player = undefined;
  byId("play").textContent = "Play";
}

/** Plays to the end of the lanes. The page opens at the outcome, so the first time it plays from their beginning. */
function play() {
  const end = Math.min(moments.lanes.from + moments.lanes.lasts, moments.end);
  choose(isAtOpening || now >= end ? moments.lanes.from : now);

  byId("play").textContent = "Pause";
  player = setInterval(() => {
    show(Math.min(now + FRAME_MS * 1e6 * Number(speedField.value), end));
    if (now >= end) pause();
  }, FRAME_MS);
}

function playOrPause() {
  if (player === undefined) play();
  else pause();
}

for (const picture of pictures) {
  picture.appendChild(document.createElementNS(picture.namespaceURI, "path")).classList.add("cursor");
  picture.addEventListener("click", (event) => chooseAtPointer(picture, event));
  picture.addEventListener("mousemove", (event) => event.buttons === 1 && chooseAtPointer(picture, event));
}
byId("lanes").addEventListener("keydown", (event) => {
  const keys = { ArrowLeft: () => choose(now - STEP), ArrowRight: () => choose(now + STEP), " ": playOrPause };
  const act = keys[/** @type {keyof keys} */ (event.key)];
  if (!act) return;
  event.preventDefault();
  act();
});
byId("play").addEventListener("click", playOrPause);
timeField.addEventListener("focus", pause);
timeField.addEventListener("change", () => choose(moments.zero + 1e9 * Number(timeField.value)));

byId("hint").append("Click to choose a moment.", ...legendOf(byId("lanes"), LANE_COLOURS));
storyLines.forEach((line) => byId("story").append(line));
show(moments.opensAt);
