import eslint from "@eslint/js";
import globals from "globals";

export default [
  { ignores: [".*_cache"] },
  eslint.configs.recommended,
  {
    languageOptions: { globals: globals.nodeBuiltin },
    rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" },
  },
];
