// Lints the JavaScript that Curfew serves and the example. Paths are relative to the repository root, where
// scripts/verify runs ESLint.
import eslint from "@eslint/js";
import globals from "globals";

export default [
  eslint.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ["error", "smart"],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["clients/examples/**", "cluster-tests/bench/**"], languageOptions: { globals: globals.node } },
];
