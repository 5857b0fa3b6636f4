//! Terminal output is coloured, unless disabled, and fits the width. Piped output is plain.

use std::fs;

use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt, python};

/// Runs a command on a terminal of its own, and prints what it wrote there.
pub(crate) const ON_A_TERMINAL: &str =
    "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

const GREEN: &str = "\x1b[32m";

struct Scene {
    node: Node,
    home: Home,
    file: String,
}

impl Scene {
    fn new() -> Self {
        let (node, home) = (Node::start(""), Home::new());
        let token = node.grant(&home.did, &["--read", "0xS:**"]);
        let file = home.file("saved.cmtp").to_str().unwrap().to_owned();
        let url = node.url("0xS:echo");
        let output = home.cmtp(["call", &url, "--token", &token, "--data", "hi", "--save", &file]);
        output.succeeded();
        Self { node, home, file }
    }

    /// Returns the output of `cmtp ARGUMENTS FILE` on a terminal with these variables set.
    fn on_a_terminal(&self, arguments: &[&str], variables: &[(&str, &str)]) -> String {
        let output = python()
            .args(["-c", ON_A_TERMINAL])
            .arg(cmtp_tests::binary("cmtp"))
            .args(arguments)
            .arg(&self.file)
            .env("CMTP_HOME", self.home.file(""))
            .env("TERM", "xterm")
            .env_remove("NO_COLOR")
            .envs(variables.iter().copied())
            .output()
            .unwrap();
        let said = output.out();
        assert!(output.status.success(), "{said}{}", output.err());
        assert!(said.contains("authentic"), "{said}");
        said
    }
}

#[test]
fn trees_and_verdicts_are_coloured_on_a_terminal_only() {
    let scene = Scene::new();
    for command in ["inspect", "verify"] {
        let verbose = if command == "verify" { &["-v"][..] } else { &[] };
        let coloured = [
            (&[command][..], &[][..]),
            // An empty NO_COLOR counts as unset. An explicit request for colours overrides it.
            (&[command], &[("NO_COLOR", "")]),
            (&[command, "--color", "always"], &[("NO_COLOR", "1")]),
        ];
        for (arguments, variables) in coloured {
            let said = scene.on_a_terminal(&[arguments, verbose].concat(), variables);
            let signed = format!("{GREEN}signed by caller\x1b[0m");
            assert!(said.contains(&signed), "{arguments:?} {variables:?}\n{said}");
            assert!(said.contains("\x1b[36mvouched by node\x1b[0m"), "{said}");
            assert!(said.contains(&format!("{GREEN}authentic")), "{said}");
        }
        let plain = [
            (&[command][..], &[("NO_COLOR", "1")][..]),
            (&[command], &[("TERM", "dumb")]),
            (&[command, "--color", "never"], &[]),
        ];
        for (arguments, variables) in plain {
            let said = scene.on_a_terminal(arguments, variables);
            assert!(!said.contains('\x1b'), "{arguments:?} {variables:?}\n{said}");
        }
        // Into a pipe.
        let piped = scene.home.cmtp([command, &scene.file]);
        assert!(!piped.out().contains('\x1b'));
        let piped = scene.home.cmtp([command, &scene.file, "--color", "always"]);
        assert!(piped.out().contains(GREEN));
    }
}

#[test]
fn call_tree_follows_the_same_colour_rules() {
    let scene = Scene::new();
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    let url = scene.node.url("0xS:echo");
    for (color, is_coloured) in [("auto", false), ("always", true), ("never", false)] {
        let output = scene.home.cmtp(["--color", color, "call", &url, "-v", "--token", &token]);
        let tree = output.err();
        assert!(tree.contains("vouched by node"), "{tree}");
        assert_eq!(tree.contains('\x1b'), is_coloured, "{color}\n{tree}");
    }
}

#[test]
fn output_fits_the_terminal() {
    let scene = Scene::new();
    let narrow = ["sh", "-c", "stty cols 80 rows 40; exec \"$@\"", "sh"];
    let on_a_narrow_one = |arguments: &[&str]| {
        let mut shown = python();
        shown.args(["-c", ON_A_TERMINAL]).args(narrow);
        shown.arg(cmtp_tests::binary("cmtp")).args(arguments);
        let output =
            shown.env("CMTP_HOME", scene.home.file("")).env("NO_COLOR", "1").output().unwrap();
        output.succeeded();
        output.stdout
    };
    let tree = String::from_utf8(on_a_narrow_one(&["inspect", &scene.file])).unwrap();
    assert!(tree.contains("authentic"), "{tree}");
    assert!(tree.lines().all(|line| line.trim_end().chars().count() <= 80), "{tree}");

    let picture = scene.home.file("picture.png");
    fs::write(&picture, b"\x89PNG\r\n\x1a\n\0").unwrap();
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    // Omit the scheme, as users do.
    let url = scene.node.url("0xS:echo").replace("cmtp://", "");
    let data = format!("@{}", picture.display());
    let call = ["call", &url, "--token", &token, "-d", &data];
    let shown = on_a_narrow_one(&call);
    assert!(String::from_utf8(shown).unwrap().contains("9 bytes of binary data"));
    assert_eq!(scene.home.cmtp(call).stdout, fs::read(&picture).unwrap());
}

#[test]
fn untrusted_control_characters_do_not_reach_the_terminal() {
    let (node, home) = (Node::start(""), Home::new());
    let all = ["0xS:**", "0xE:**"].map(|it| ["--read", it, "--write", it]).concat();
    let token = node.grant(&home.did, &all);
    let raw = home.file("raw");
    fs::write(&raw, b"\x9b2J").unwrap();
    let shown = |line: &str| {
        let line = format!("{line} --token {token}").replace('~', &node.url(""));
        let mut command = python();
        command.args(["-c", ON_A_TERMINAL]).arg(cmtp_tests::binary("cmtp")).args(line.split(' '));
        let output = command.env("CMTP_HOME", home.file("")).output().unwrap();
        assert!(output.status.success() && !output.stdout.contains(&0x9b), "{line}: {output:?}");
        output.out()
    };
    shown(&format!("call ~0xSW:0x001:raw --data @{}", raw.display()));
    assert!(shown("get ~0x001:raw").contains("3 bytes of binary data"));
    shown("pub ~news \u{9b}2J");
    shown("put ~0x001:\u{9b}2J \u{9b}2J");
    for line in [
        "sub ~news --from 1 --count 1 --json",
        "get ~0x001:\u{9b}2J --json",
        "list ~0x001 --json",
        "call ~0xS:0x001:\u{9b}2J --json",
    ] {
        assert!(shown(line).contains("\\u009b2J"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_shows_its_progress_on_a_terminal_only() {
    let mut node = Node::start("");
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    for _ in 0..260 {
        let request = caller.write(&connection, "0xSW:0x001:color", "blue");
        assert!(caller.insist(&mut connection, &request).await.is_success());
    }
    node.stop();
    let erase = ["erase", "--forget", "--user", "api_key/ada", "--dry-run"];
    assert!(!node.cmtpd(&erase).succeeded().err().contains("reading entry"));
    let mut on_a_terminal = python();
    on_a_terminal.args(["-c", ON_A_TERMINAL]).arg(cmtp_tests::binary("cmtpd")).args(erase);
    on_a_terminal.arg("--data").arg(node.data()).env("TERM", "xterm");
    let said = on_a_terminal.output().unwrap().succeeded().out();
    assert!(said.contains("reading entry 255") && said.contains("to erase: 0"), "{said}");
}
