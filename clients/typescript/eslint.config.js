import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import ts from "typescript-eslint";

const passThrough = { allowThrowingAny: true, allowThrowingUnknown: true };

export default defineConfig(
  { ignores: ["dist", "src/gen"] },
  js.configs.recommended,
  ts.configs.recommendedTypeChecked,
  {
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      // Caught errors and abort reasons have no static type and are passed on unchanged.
      "@typescript-eslint/only-throw-error": ["error", passThrough],
      "@typescript-eslint/prefer-promise-reject-errors": ["error", passThrough],
      // The test runner awaits the promises that test() returns.
      "@typescript-eslint/no-floating-promises": [
        "error",
        { allowForKnownSafeCalls: [{ from: "package", package: "node:test", name: "test" }] },
      ],
    },
  },
  {
    files: ["src/**"],
    rules: {
      "no-restricted-imports": ["error", { name: "./index.js", message: "Importing the entry point creates a cycle." }],
    },
  },
);
