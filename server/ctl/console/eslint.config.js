import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["page/vendor"] },
  js.configs.recommended,
  { rules: { eqeqeq: "error", "prefer-const": "error", "max-len": ["error", 120] } },
  { languageOptions: { globals: { ...globals.browser, preact: false, preactHooks: false, uPlot: false } } },
  { ignores: ["page/*"], languageOptions: { globals: globals.node } },
];
