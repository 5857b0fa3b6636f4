//! `tests/lint/run`, on small repositories.

use std::fs;
use std::process::{Command, Output};

use cmtp_tests::{OutputExt, root, stdout_of};

#[test]
fn each_linter_rejects_a_faulty_file() {
    let output = lint(&[
        ("tests/unused.py", "import os\n"),
        ("untyped.py", "def double(x):\n    return 2 * x\n"),
        ("tests/undefined.mjs", "missing();\n"),
        ("mistyped.ts", "export const count: number = \"one\";\n"),
        ("go/format.go", "package format\n\nfunc F(x int) int { x = x; return x }\n"),
        ("script", "#!/bin/sh\nrm $1\n"),
    ]);
    let report = output.out();
    output.exited(1);
    for tool in ["ruff", "mypy", "eslint", "tsc", "go vet", "shellcheck"] {
        assert!(report.contains(&format!("{tool}: FAILED")), "{tool}: {output:?}");
    }
}

#[test]
fn exempt_files_are_skipped_and_tests_need_no_types() {
    let output = lint(&[
        ("fuzz/seeds.py", "import os\n"),
        ("tests/untyped.py", "def double(x):\n    return 2 * x\n"),
        ("typed.py", "def double(x: int) -> int:\n    return 2 * x\n"),
        ("cmtp-client/examples/http_service.mjs", "export const old = (x) => missing(x);\n"),
        ("new.mjs", "export { old } from \"./cmtp-client/examples/http_service.mjs\";\n"),
        ("tests/untyped.mjs", "export const double = (x) => 2 * x;\n"),
        ("go/same.go", "package same\n\nfunc F(x int) int { return x }\n"),
    ]);
    output.succeeded();
    assert_eq!(
        output.out(),
        "ruff: 2 checked\nmypy: 1 checked\neslint: 2 checked\ntsc: 1 checked\n\
         go vet: 1 checked\nshellcheck: no files\n"
    );
}

/// Runs the linters on a repository with these files.
fn lint(files: &[(&str, &str)]) -> Output {
    let repository = tempfile::tempdir().unwrap();
    stdout_of(Command::new("git").args(["init", "--quiet"]).arg(repository.path()));
    for (name, text) in files {
        let path = repository.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    Command::new(root().join("tests/lint/run")).arg(repository.path()).output().unwrap()
}
