//! `cmtp contract`, from a new directory to an audit.

use std::fs;
use std::path::PathBuf;

use cmtp_tests::modules::built;
use cmtp_tests::{Home, root, size};

use super::scene::{Shell, has, printed};

/// A directory in which an author runs `cmtp contract`.
pub struct Workshop(Home);

impl Workshop {
    pub fn new() -> Self {
        Self(Home::empty())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.0.file(name)
    }

    pub fn run(&self, line: &str) -> String {
        let mut command = self.0.command();
        // Reuse the directory in which cosmwasm-std is already built.
        let built = format!("{}/published", std::env::var("CARGO_TARGET_DIR").unwrap());
        command.env("CARGO_TARGET_DIR", built);
        printed(command.arg("contract").args(line.split(' ')).current_dir(self.file("")))
    }

    /// Replaces the first `from` in a file, and returns its `FILE:LINE`.
    pub fn edit(&self, file: &str, from: &str, to: &str) -> String {
        let text = fs::read_to_string(self.file(file)).unwrap();
        fs::write(self.file(file), text.replacen(from, to, 1)).unwrap();
        format!("{file}:{}", text.lines().position(|it| it.contains(from)).unwrap() + 1)
    }
}

#[test]
fn examples_are_built_tested_deployed_upgraded_audited_and_executed_again() {
    // [CON-17]
    let mut shell = Shell::new("");
    let me = shell.home.did.clone();
    let first = format!(
        "\u{feff}{{\"initial_balances\":\r\n[{{\"address\":\"{me}\",\"amount\":\"9\"}}]}}\r\n"
    );
    fs::write(shell.home.file("first.json"), first).unwrap();
    let transfer = format!(r#"transfer '{{"recipient":"{}","amount":"2"}}'"#, shell.node.did);
    let balance = format!(r#"'{{"balance":{{"address":"{me}"}}}}'"#);
    let examples = [
        ("greeter", "greet Ada", "Hello, Ada!", "count", "2"),
        ("token", &transfer, "", &balance, r#"{"balance":"5"}"#),
        ("consents", "give research", "given", "of $ME", r#"{"research":1"#),
    ];
    for (name, ..) in examples {
        shell.ok(&format!(
            "cmtp contract new {name} --example {name}; ln -s $NODE_PATH {name}/node_modules"
        ));
        assert!(shell.ok(&format!("cat {name}/contract.ts")).lines().count() < 100);
        has(&shell.ok(&format!("cmtp contract test {name}")), "passed, 0 failed");
    }
    let examples = &examples[size(1..2, 0..3)];
    for &(name, call, reply, query, answer) in examples {
        shell.ok(&format!(
            "cmtp contract deploy $NODE/{name} {name}/contract.wasm --message @first.json"
        ));
        assert_eq!(
            shell.ok(&format!("cmtp contract call $NODE/{name} {call} --save {name}.1")),
            reply
        );
        let migrate = r#"export function migrate(env: Region, message: Region): Region { return reply(""); }"#;
        shell.ok(&format!("cd {name}; echo '{migrate}' >>contract.ts; cmtp contract upgrade $NODE/{name} --version 1.1.0"));
        assert_eq!(
            shell.ok(&format!("cmtp contract call $NODE/~1.1:{name} {call} --save {name}.2")),
            reply
        );
        has(&shell.ok(&format!("cmtp contract query $NODE/{name} {query} --save asked")), answer);
    }
    assert_eq!(shell.ok("cmtp contract list $NODE"), size("token", "consents\ngreeter\ntoken"));
    shell.node.stop();
    shell.node.read_by_peer();
    shell.ok("cmtp audit export $CMTPD_DATA archive --with-keys keys; cmtp audit verify archive --keys keys --decide --execute");
    let again = |file: &str| {
        shell.run(&format!("cmtp audit replay {file} --execute --archive archive --keys keys"))
    };
    for file in examples.iter().flat_map(|it| [1, 2].map(|version| format!("{}.{version}", it.0))) {
        has(&again(&file), "0: executed again: the same response and the same changes");
        has(&again(&file), "earlier entries were trusted");
    }
    has(&again("asked"), "the call changed nothing");
}

#[test]
fn a_call_that_fails_is_saved() {
    let shell = Shell::new("");
    shell.ok("cmtp contract deploy $NODE/greeter $BUILT/greeter.wasm");
    for verb in ["call", "query"] {
        let line = format!("cmtp contract {verb} $NODE/greeter wave --save {verb}.cmtp");
        has(&shell.run(&line), "1: 400");
        let verified = shell.run(&format!("cmtp verify {verb}.cmtp --pin {}", shell.node.did));
        assert!(verified.starts_with("0: ") && verified.contains("400"), "{verified}");
    }
}

#[test]
fn a_test_that_fails_and_a_rejected_instruction_are_named_by_their_lines() {
    let workshop = Workshop::new();
    has(&workshop.run("new as"), "0: created");
    has(&workshop.run("new as"), "is not empty");
    let modules = std::env::var("NODE_PATH").unwrap();
    std::os::unix::fs::symlink(modules, workshop.file("as/node_modules")).unwrap();
    let line = workshop.edit("as/calls.txt", "=> 2", "=> 3");
    has(&workshop.run("test as"), &format!("1: {line}\n  expected  3\n  actual    2"));
    workshop.edit("as/asconfig.json", r#""runtime""#, r#""enable": ["simd"], "runtime""#);
    let simd = "v128.store(64, i32x4.splat(name.length)); return reply(`";
    let line = workshop.edit("as/contract.ts", "return reply(`", simd);
    has(&workshop.run("build as"), &format!("{line}: a node would reject this: "));
}

#[test]
fn the_demo_has_the_current_greeter_build() {
    let path = "cmtp-server/demo/greeter.wasm";
    assert!(
        fs::read(root().join(path)).unwrap() == built("greeter"),
        "copy {}/greeter.wasm to {path}",
        std::env::var("CMTP_CONTRACTS").unwrap()
    );
}
