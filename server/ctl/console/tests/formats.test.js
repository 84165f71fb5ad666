// The formats of values.

import assert from "node:assert/strict";
import { test } from "node:test";
import { decode, readJson, visible, writeJson, writeYaml } from "../page/formats.js";

test("JSON keeps large numbers, repeated names and their order", () => {
  const text = String.raw`{"2":12345678901234567890,"1":1.0,"1":["]\"\\",{},[]],"":null}`;
  assert.equal(writeJson(readJson(text)).replace(/\s/g, ""), text);
});

test("YAML quotes each string that could be read as something else", () => {
  const json = readJson('{"a":[{"b":"word","c":"no"},["1",1]],"d: e":{"f":""}}');
  assert.equal(writeYaml(json), 'a:\n  - b: word\n    c: "no"\n  - - "1"\n    - 1\n"d: e":\n  f: ""');
});

test("what is not JSON, or is too deep, is left as text", () => {
  const deep = "[".repeat(100_000) + "]".repeat(100_000);
  for (const text of ["", "{", "{a: 1}", deep]) assert.equal(readJson(text), undefined);
});

test("no character is hidden", () => {
  assert.equal(visible(decode(btoa("\xef\xbb\xbfa\r\n\t")).text), "\\ufeffa\\x0d\n\t");
  assert.equal(visible("\u202e\u{e0041}é"), "\\u202e\\U000e0041é");
});
