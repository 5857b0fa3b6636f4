// The commands and the program of docs/services/mirrors.md. The working directory must be the root of the checkout.

import { execFileSync } from "node:child_process";
import { test } from "node:test";

test("the guide installs the mirror", () => {
  execFileSync("python3", ["-B", "-m", "unittest", "--buffer", "test_mirrors.Install"], { cwd: "tests/pages" });
});

test("the guide publishes, keeps, verifies and reads a mirror", () => {
  execFileSync("tests/pages/run", ["test_mirrors.Mirror"]);
});
