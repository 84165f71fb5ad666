// A value as text, JSON, YAML or hex.

import { INVISIBLE, decode, hexDump, readJson, size, visible, writeJson, writeYaml } from "./formats.js";
import { button, choice, facts, name, note, row } from "./parts.js";

const { h } = preact;
const { useMemo, useState } = preactHooks;

/** The characters that are shown at once. A browser needs seconds to lay out a megabyte. */
const PART_LENGTH = 32_768;

/** The name at the start of a line of JSON or YAML. */
const FIELD = /^([ -]{0,200}(?:"[^"\n]*"|\w[\w./-]*))(?=:\s)/m;

/** @param {{found: KeyValue}} props */
export function Value({ found }) {
  const { bytes, formats } = useMemo(() => read(found.value), [found.value]);
  const [chosen, choose] = useState({ format: "", part: 0 });
  const names = Object.keys(formats);
  const format = names.includes(chosen.format) ? chosen.format : names[0];
  const parts = useMemo(() => split(formats[format]()), [formats, format]);
  const part = Math.min(chosen.part, parts.length - 1);
  const shown = useMemo(() => marked(parts[part], format === "JSON" || format === "YAML"), [parts, part]);
  const turn = (/** @type {number} */ by) => choose({ format, part: (part + by + parts.length) % parts.length });
  return [
    found.kubernetes && facts(found.kubernetes.map(([title, text]) => [title, name(text)]), "listed"),
    row(
      choice(names, format, (format) => choose({ format, part: 0 })),
      note(size(bytes.length), parts.length > 1 && `, part ${part + 1} of ${parts.length}`),
      parts.length > 1 && [button("Previous part", () => turn(-1)), button("Next part", () => turn(1))]),
    bytes.length > 0 ? h("pre", { class: format, tabindex: 0 }, shown) : note("The value is empty."),
  ];
}

/**
 * The formats that suit a value, the best one first.
 * @param {string} base64
 * @returns {{bytes: Uint8Array, formats: Record<string, () => string>}}
 */
function read(base64) {
  const { bytes, text, isText } = decode(base64);
  const Text = () => text;
  const Hex = () => hexDump(bytes);
  if (!isText) return { bytes, formats: { Hex, Text } };
  const json = readJson(text);
  if (Array.isArray(json)) {
    return { bytes, formats: { JSON: () => writeJson(json), YAML: () => writeYaml(json), Text, Hex } };
  }
  return { bytes, formats: FIELD.test(text.slice(0, 1000)) ? { YAML: Text, Text, Hex } : { Text, Hex } };
}

/**
 * Each part ends with a line if it can, and never within a character.
 * @param {string} text
 */
function split(text) {
  const most = `.{1,${PART_LENGTH}}`;
  return text.match(new RegExp(`${most}(?:\\n|$)|${most}`, "gsu")) ?? [""];
}

/**
 * Marks the escapes of invisible characters, so that they differ from a text that only looks like them.
 * @param {string} text
 * @param {boolean} hasFields
 */
function marked(text, hasFields) {
  const escaped = (/** @type {string} */ part) =>
    part.split(INVISIBLE).map((piece, index) => (index % 2 === 1 ? h("mark", null, visible(piece)) : piece));
  const parts = hasFields ? text.split(FIELD) : [text];
  return parts.map((part, index) => (index % 2 === 1 ? h("b", null, escaped(part)) : escaped(part)));
}
