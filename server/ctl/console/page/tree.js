// The keys as a tree. An open folder holds one page of its entries, and a closed one holds nothing.

import { ask, useLoad } from "./ask.js";
import { number } from "./formats.js";
import { button, loaded, name, note, row } from "./parts.js";

const { h } = preact;
const { useEffect, useLayoutEffect, useRef, useState } = preactHooks;

/** A slow cluster returns a page in parts. They are collected until there are this many entries. */
const ENTRIES_MIN = 25;
/** Deeper folders open only when the user asks. */
const OPENED_DEPTH_MAX = 8;

/**
 * @typedef {object} TreeProps
 * @property {string} prefix
 * @property {string} selected The path of a key or folder. The folders above it open by themselves.
 * @property {(entry: FolderEntry) => void} select
 * @property {number} refreshes When this changes, all open folders are read again.
 * @property {number} [depth]
 */

/** @param {TreeProps} props */
export function Tree(props) {
  return h("div", { class: "tree", onKeyDown }, h(Entries, { ...props, key: props.prefix }));
}

/** @param {preact.TargetedKeyboardEvent<HTMLElement>} event */
function onKeyDown(event) {
  const buttons = [...event.currentTarget.querySelectorAll("button")];
  const index = buttons.findIndex((button) => button === event.target);
  const own = buttons[index];
  const parent = own?.closest("ul")?.closest("li")?.querySelector("button");
  /** @type {Partial<Record<string, () => void>>} */
  const moves = {
    ArrowDown: () => buttons[index + 1]?.focus(),
    ArrowUp: () => buttons[index - 1]?.focus(),
    ArrowRight: () => own.ariaExpanded === "false" && own.click(),
    ArrowLeft: () => (own.ariaExpanded === "true" ? own.click() : parent?.focus()),
    Home: () => buttons[0].focus(),
    End: () => buttons.at(-1)?.focus(),
  };
  const move = own && !event.altKey && moves[event.key];
  if (!move) return;
  event.preventDefault();
  move();
}

/** @type {(props: TreeProps) => Children} */
function Entries(props) {
  const { prefix, refreshes } = props;
  const [starts, setStarts] = useState([""]);
  const start = starts.at(-1) ?? "";
  const completed = useRef(/** @type {string | null} */ (null));
  const folder = useLoad(async (signal, /** @type {(part: Folder) => void} */ showPart) => {
    let page = await ask("folder", { prefix, start }, signal);
    while (page.next !== null && page.entries.length < ENTRIES_MIN) {
      if (completed.current !== start) showPart(page);
      const { entries, next } = await ask("folder", { prefix, start: page.next }, signal);
      page = { entries: [...page.entries, ...entries], next };
    }
    completed.current = start;
    return page;
  }, start, { everyMs: 1000, onWrites: true });
  useEffect(() => folder.answer && folder.reload(), [refreshes]);
  return loaded(folder, ({ entries, next }) => [
    entries.length === 0 && note("There are no keys here."),
    h("ul", null, entries.map((entry) =>
      h(Entry, { ...props, key: entry.path, entry, isAlone: entries.length === 1 && !next }))),
    row(
      start && button("Previous", () => setStarts(starts.slice(0, -1))),
      next && button("Next", () => setStarts([...starts, next]))),
  ]);
}

/** @param {TreeProps & {entry: FolderEntry, isAlone: boolean}} props */
function Entry({ entry, isAlone, ...props }) {
  const { prefix, selected, select, depth = 0 } = props;
  const { path, key_count } = entry;
  const [isOpen, setOpen] = useState(depth < OPENED_DEPTH_MAX && (isAlone || selected.startsWith(path)));
  useLayoutEffect(() => {
    if (depth < OPENED_DEPTH_MAX && selected !== path && selected.startsWith(path)) setOpen(true);
  }, [selected]);
  const isFolder = key_count !== null;
  const onClick = () => {
    setOpen(!isOpen);
    select(entry);
  };
  const text = path.slice(prefix.lastIndexOf("/") + 1);
  return h("li", null,
    h("button", { onClick, "aria-expanded": isFolder ? isOpen : undefined, "aria-current": path === selected },
      text ? name(text) : h("i", null, "no name"), isFolder && h("small", null, number(key_count))),
    isFolder && isOpen && h("div", null, h(Entries, { ...props, prefix: path, depth: depth + 1 })));
}
