// Numbers, times and values as text.

/** Characters that show nothing, or that change how others are shown. Line feeds and tabs are left out. */
export const INVISIBLE = /((?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/gu;

/** Deeper JSON is shown as text, because its indentation alone would be far longer than the value. */
const DEPTH_MAX = 40;

/** @type {(number: number, digits: number) => string} */
const hex = (number, digits) => number.toString(16).padStart(digits, "0");

/** @param {string} text */
export function visible(text) {
  return text.replace(INVISIBLE, (character) => {
    const code = character.codePointAt(0) ?? 0;
    if (code < 0x80) return `\\x${hex(code, 2)}`;
    return code < 0x10000 ? `\\u${hex(code, 4)}` : `\\U${hex(code, 8)}`;
  });
}

/** @type {(value: number) => string} */
export const number = (value) => value.toLocaleString("en");

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(bytes, 1)) / 3));
  return `${Number((bytes / 1000 ** power).toFixed(1))} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${Math.max(0, Math.round(seconds))} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.round(seconds / 3600)} h` : counted(Math.round(seconds / 86_400), "day");
}

/**
 * In UTC, like the answers of `why`. Today's date is left out.
 * @param {number} ms
 */
export function time(ms) {
  const [date, clock] = new Date(ms).toISOString().slice(0, 21).split("T");
  return new Date().toISOString().startsWith(date) ? clock : `${date} ${clock}`;
}

/**
 * The bytes of a value, and its text, in which U+FFFD replaces what is not UTF-8.
 * @param {string} base64
 */
export function decode(base64) {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return { bytes, text, isText: !text.includes("\ufffd") && !text.includes("\0") };
}

/** @param {Uint8Array} bytes */
export function hexDump(bytes) {
  const lines = [];
  for (let start = 0; start < bytes.length; start += 16) {
    const row = [...bytes.subarray(start, start + 16)];
    const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${hex(start, 6)}  ${row.map((byte) => hex(byte, 2)).join(" ").padEnd(47)}  ${letters}`);
  }
  return lines.join("\n");
}

/**
 * JSON as it was written. `JSON.parse` would round large numbers, sort numeric names, and drop repeated ones.
 * A string is a scalar, or an empty object or array. The items of an array have no name.
 * @typedef {string | {name?: string, value: Json}[]} Json
 */

/**
 * @param {string} text
 * @returns {Json | undefined}
 */
export function readJson(text) {
  const tokens = text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g);
  const next = () => tokens.next().value?.[0] ?? "";
  /** @type {(first: string, depth: number) => Json} */
  const read = (first, depth) => {
    if (depth > DEPTH_MAX) throw new RangeError("the JSON is too deep");
    if (first !== "{" && first !== "[") return first;
    const end = first === "{" ? "}" : "]";
    const items = [];
    for (let token = next(); token !== end; token = next()) {
      items.push(first === "{" ? { name: token, value: read(next(), depth + 1) } : { value: read(token, depth + 1) });
    }
    return items.length > 0 ? items : first + end;
  };
  try {
    JSON.parse(text);
    return read(next(), 0);
  } catch {
    return undefined;
  }
}

/** @type {(json: Json, indent?: string) => string} */
export function writeJson(json, indent = "") {
  if (typeof json === "string") return json;
  const deeper = `${indent}  `;
  const items = json.map(({ name, value }) => `${deeper}${name ? `${name}: ` : ""}${writeJson(value, deeper)}`);
  const [start, end] = json[0].name ? "{}" : "[]";
  return `${start}\n${items.join(",\n")}\n${indent}${end}`;
}

/** @type {(json: Json, indent?: string) => string} */
export function writeYaml(json, indent = "") {
  if (typeof json === "string") {
    const isWord = /^"(?!(?:y|n|yes|no|on|off|true|false|null)")[a-z/][\w./-]*"$/i.test(json);
    return isWord ? json.slice(1, -1) : json;
  }
  const deeper = `${indent}  `;
  const items = json.map(({ name, value }) => {
    const start = name ? `${writeYaml(name)}:${typeof value === "string" ? " " : `\n${deeper}`}` : "- ";
    return start + writeYaml(value, deeper);
  });
  return items.join(`\n${indent}`);
}
