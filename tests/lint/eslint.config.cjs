// CommonJS, because only require() finds the linters' packages through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");
const typescript = require("typescript-eslint");

module.exports = [
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ["**/*.{ts,cts,mts}"] })),
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
];
