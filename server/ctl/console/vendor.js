// Copies the libraries of the page from their packages to `page/vendor`. With `--check`, only compares them.
//
// Preact updates the document without losing focus or selection, and never parses text as markup. uPlot draws the
// plots. Neither has a dependency or needs a build.

import { readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";

const LIBRARIES = {
  preact: ["dist/preact.umd.js", "hooks/dist/hooks.umd.js"],
  uplot: ["dist/uPlot.iife.min.js", "dist/uPlot.min.css"],
};

/** @type {Record<string, string>} */
const files = { LICENSES: "" };
for (const [library, paths] of Object.entries(LIBRARIES)) {
  const read = (/** @type {string} */ path) => readFileSync(`node_modules/${library}/${path}`, "utf8");
  for (const path of paths) files[basename(path)] = read(path);
  const { version } = JSON.parse(read("package.json"));
  files.LICENSES += `${library} ${version}, in the console\n\n${read("LICENSE").trim()}\n\n`;
}

for (const [name, text] of Object.entries(files)) {
  const path = `page/vendor/${name}`;
  if (!process.argv.includes("--check")) writeFileSync(path, text);
  if (readFileSync(path, "utf8") !== text) throw new Error(`${path} differs from its package; run \`npm run vendor\``);
}
