// The parts that all views are made of.

/** @import { Failure, Loading } from "./ask.js" */

import { time } from "./formats.js";

const { h } = preact;
const { useLayoutEffect, useRef } = preactHooks;

/** Longer names are shown without their middle. */
const NAME_LENGTH_MAX = 400;

/**
 * What each view receives. `place` holds the parameters of the address.
 * @typedef {{place: Partial<Record<string, string>>, settings: Settings, cluster: Loading<Cluster>}} ViewProps
 */

/**
 * The address of a view.
 * @param {string} view
 * @param {Record<string, string | number | undefined>} [place]
 */
export function address(view, place = {}) {
  const given = Object.entries(place).filter(([, value]) => value);
  return `#${view}?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
}

/** @type {(...to: Parameters<typeof address>) => void} */
export const go = (...to) => location.assign(address(...to));

/**
 * A text from a stranger. Its direction does not affect the text around it.
 * @param {string} text
 */
export function name(text) {
  const half = NAME_LENGTH_MAX / 2;
  const isLong = text.length > NAME_LENGTH_MAX;
  return h("bdi", { dir: "ltr" }, isLong ? `${text.slice(0, half)}…${text.slice(-half)}` : text);
}

/** @type {(key: string) => Children} */
export const keyLink = (key) => h("a", { href: address("keys", { key }) }, name(key));

/** @type {(lease: string) => Children} */
export const leaseLink = (lease) => h("a", { class: "id", href: address("leases", { lease }) }, name(lease));

/**
 * When a change was made, and by whom. The author contains a name from a stranger.
 * @param {Stamp} stamp
 */
export function stamped({ at, lack, author }) {
  return h("span", { class: "stamp", dir: "ltr" }, at === null ? lack : time(at), author && `, by ${author}`);
}

/** @type {(text: Children, tone?: "good" | "warn" | "bad" | "") => Children} */
export const badge = (text, tone = "") => h("span", { class: `badge ${tone}` }, text);

/** @type {(...text: Children[]) => Children} */
export const note = (...text) => h("p", { class: "note" }, ...text);

/** @type {(...text: Children[]) => Children} */
export const warning = (...text) => h("p", { class: "notice warn" }, ...text);

/** @type {(...children: Children[]) => Children} */
export const row = (...children) => h("div", { class: "row" }, ...children);

/** @type {(text: string, onClick: () => unknown, attributes?: object) => Children} */
export const button = (text, onClick, attributes) => h("button", { type: "button", onClick, ...attributes }, text);

/** @type {(title: Children, tools: Children, ...body: Children[]) => Children} */
export function card(title, tools, ...body) {
  return h("section", { class: "card" }, h("header", null, h("h2", null, title), row(tools)), ...body);
}

/**
 * On a narrow screen, each row becomes a list with the titles of the columns.
 * @param {string[]} header
 * @param {Children[][]} rows
 * @param {string} [ifEmpty]
 */
export function table(header, rows, ifEmpty) {
  if (rows.length === 0) return ifEmpty && note(ifEmpty);
  /** @type {(content: Children, column: number) => Children} */
  const cell = (content, column) => h("td", { "data-title": header[column] }, h("div", null, content));
  return h("table", null,
    h("thead", null, h("tr", null, header.map((title) => h("th", { scope: "col" }, title)))),
    h("tbody", null, rows.map((cells) => h("tr", null, cells.map(cell)))));
}

/** @type {(pairs: [string, Children][], kind?: string) => Children} */
export function facts(pairs, kind = "facts") {
  return h("dl", { class: kind },
    pairs.map(([title, fact]) => h("div", null, h("dt", null, title), h("dd", null, fact))));
}

/** @type {(label: string, value: number, max: number, text: string) => Children} */
export function meter(label, value, max, text) {
  return [h("div", null, text), h("progress", { value: Math.max(0, value), max, "aria-label": label })];
}

/**
 * Buttons of which one is pressed.
 * @type {(names: string[], chosen: string, choose: (name: string) => void) => Children}
 */
export function choice(names, chosen, choose) {
  const buttons = names.map((text) => button(text, () => choose(text), { "aria-pressed": text === chosen }));
  return h("div", { class: "choice", role: "group" }, buttons);
}

/** @typedef {{label: string, name: string, value?: string, placeholder?: string, required?: boolean}} FieldProps */

/**
 * What the user has typed stays until `value` changes.
 * @param {FieldProps} props
 */
function Field({ label, value = "", ...attributes }) {
  const ref = useRef(/** @type {HTMLInputElement | null} */ (null));
  useLayoutEffect(() => {
    if (ref.current) ref.current.value = value;
  }, [value]);
  return h("label", null, label, h("input", { ref, spellcheck: false, autocomplete: "off", ...attributes }));
}

/**
 * @param {FieldProps[]} fields
 * @param {string} verb
 * @param {(values: Record<string, string>) => void} submit
 */
export function form(fields, verb, submit) {
  const onSubmit = (/** @type {preact.TargetedEvent<HTMLFormElement>} */ event) => {
    event.preventDefault();
    submit(/** @type {Record<string, string>} */ (Object.fromEntries(new FormData(event.currentTarget))));
  };
  return h("form", { class: "fields", onSubmit }, fields.map((field) => h(Field, field)), h("button", null, verb));
}

/**
 * A modal dialog. The browser keeps the focus in it, and closes it on Escape.
 * @param {{title: Children, onClose: () => void, children?: Children}} props
 */
export function Dialog({ title, onClose, children }) {
  const ref = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog?.showModal();
    return () => dialog?.close();
  }, []);
  return h("dialog", { ref, onClose, "aria-labelledby": "dialog" }, h("h2", { id: "dialog" }, title), children);
}

/**
 * @param {Failure | undefined} failure
 * @param {string} [consequence]
 */
export function notice(failure, consequence = "") {
  if (!failure) return null;
  const { advice, message, isLimit } = failure;
  return h("div", { class: isLimit ? "notice" : "notice bad", role: isLimit ? "note" : "alert" },
    h("p", null, advice || message), consequence && h("p", null, consequence), advice && h("small", null, message));
}

/**
 * An answer, or why there is none.
 * @template T
 * @param {Loading<T>} loading
 * @param {(answer: T) => Children} show
 */
export function loaded({ answer, failure }, show) {
  return [
    notice(failure, answer && "What you see may be out of date. The page keeps trying."),
    answer ? show(answer) : !failure && h("p", { class: "note loading", role: "status" }, "Loading…"),
  ];
}
