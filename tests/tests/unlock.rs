//! Unlocking an identity: the passphrase is not prompted for again for a while, and no other user
//! gains access.
//!
//! These tests need the kernel keyring. If it is forbidden, as in many containers, they fail and
//! report that.

use std::fs;
use std::process::{Command, Output};

use cmtp_tests::{Home, Node, OutputExt, python, until};

/// Runs a command in a session keyring of its own that has no link to the user's, as some logins and services do.
const ANOTHER_LOGIN: &str = r#"
import ctypes, os, sys
KEYCTL = {"x86_64": 250, "aarch64": 219}[os.uname().machine]
JOIN_SESSION_KEYRING = 1
assert ctypes.CDLL(None).syscall(KEYCTL, JOIN_SESSION_KEYRING, None) > 0
os.execv(sys.argv[1], sys.argv[1:])
"#;

/// Runs a command to which add_key, request_key and keyctl are forbidden, as Docker does.
const NO_KEYRING: &str = r#"
import ctypes, os, struct, sys
first = {"x86_64": 248, "aarch64": 217}[os.uname().machine]
LOAD, AT_LEAST, ABOVE, RETURN = 0x20, 0x35, 0x25, 0x06
ALLOW, EPERM = 0x7FFF0000, 0x00050001
steps = [(LOAD, 0, 0, 0), (AT_LEAST, 0, 1, first), (ABOVE, 0, 1, first + 2), (RETURN, 0, 0, ALLOW), (RETURN, 0, 0, EPERM)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
NO_NEW_PRIVS, SECCOMP, FILTER = 38, 22, 2
libc = ctypes.CDLL(None)
assert libc.prctl(NO_NEW_PRIVS, 1, 0, 0, 0) == 0
assert libc.prctl(SECCOMP, FILTER, program, 0, 0) == 0
os.execv(sys.argv[1], sys.argv[1:])
"#;

const ASKED: &str = "Passphrase of";

/// Creates an identity with the passphrase `sesame` typed at the prompt, which leaves it unlocked.
fn unlocked() -> Home {
    let home = Home::empty();
    let shown = typed(&home, &["sesame", "sesame"], &["id", "new"]).succeeded().out();
    assert!(
        shown.contains("it locks after 15m without use"),
        "the kernel's keyring can't be used here, and these tests are about it: allow keyctl(2), as `docker run \
         --security-opt seccomp=unconfined` does\n{shown}"
    );
    home
}

fn typed(home: &Home, answers: &[&str], arguments: &[&str]) -> Output {
    home.typing(answers).args(arguments).output().unwrap()
}

/// Returns whether a call works without a passphrase prompt.
fn is_open(home: &Home) -> bool {
    is_shown(&home.cmtp(["id", "show"]))
}

fn is_shown(output: &Output) -> bool {
    let error = output.err();
    assert!(output.status.success() || error.contains("is encrypted"), "{error}");
    output.status.success()
}

/// Wraps `command` in the Python script `program`.
fn by_way_of(program: &str, command: &Command) -> Command {
    let mut python = python();
    python.args(["-c", program]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => python.env(name, value),
            None => python.env_remove(name),
        };
    }
    python
}

#[test]
fn passphrase_is_prompted_once_and_again_after_a_lock() {
    let (node, home) = (Node::start(""), unlocked());
    let shown = home.cmtp(["id", "show"]).succeeded().out();
    let token = node.grant(shown.trim(), &["--read", "0xS:**"]);
    let url = node.url("0xS:echo");
    let call = ["call", &url, "--token", &token, "--data", "hi"];
    assert_eq!(home.cmtp(call).succeeded().out(), "hi");
    assert!(!typed(&home, &[], &call).succeeded().out().contains(ASKED));

    home.cmtp(["id", "lock"]).succeeded();
    assert!(!is_open(&home));
    assert!(typed(&home, &["sesame"], &call).succeeded().out().contains(ASKED));
    assert!(!typed(&home, &[], &call).succeeded().out().contains(ASKED));
    // Locking is idempotent.
    home.cmtp(["id", "lock"]).succeeded();
    home.cmtp(["id", "lock"]).succeeded();
}

#[test]
fn root_operations_and_file_changes_always_prompt() {
    let home = unlocked();
    let file = home.file("made");
    let file = file.to_str().unwrap();
    for arguments in [
        &["id", "backup"][..],
        &["id", "persona", "add", "work"],
        &["id", "passphrase", "--no-passphrase"],
        &["id", "export", "main", "-o", file],
        &["id", "revoke", "main", "--file", file],
    ] {
        assert!(!is_shown(&home.cmtp(arguments)), "{arguments:?}");
    }
    // That prompt also unlocks the identity for calls.
    assert!(
        typed(&home, &["sesame"], &["id", "persona", "add", "work"])
            .succeeded()
            .out()
            .contains(ASKED)
    );
    assert!(home.cmtp(["id", "list"]).succeeded().out().contains("work"));
}

#[test]
fn wrong_passphrase_other_file_or_other_home_stays_locked() {
    let (home, other) = (unlocked(), Home::empty());
    let identity = fs::read(home.file("identity")).unwrap();
    cmtp_client::write_whole(&other.file("identity"), &identity, cmtp_client::Existing::Keep)
        .unwrap();
    assert!(is_open(&home) && !is_open(&other));
    let wrong = typed(&other, &["barley"], &["id", "unlock"]);
    wrong.exited(2);
    assert!(!is_open(&other));

    let replace =
        home.command().args(["id", "new", "--force"]).env("CMTP_PASSPHRASE", "x").output();
    replace.unwrap().succeeded();
    assert!(!is_open(&home), "the file is another");
}

#[tokio::test]
async fn identity_locks_after_the_chosen_idle_time() {
    let home = unlocked();
    let unlock = |arguments: &[&str]| {
        let output = home.cmtp([&["id", "unlock"], arguments].concat());
        output.succeeded();
        output.err()
    };
    assert!(unlock(&["--for", "8h"]).contains("after 8h without use"));
    assert!(unlock(&[]).contains("after 8h without use"), "the time stays as it was chosen");
    assert!(unlock(&["--for", "1s"]).contains("after 1s without use"));
    // Listing the keys does not count as use.
    let name = home.file("").canonicalize().unwrap().display().to_string();
    let is_kept = || {
        let keys = fs::read_to_string("/proc/keys").unwrap();
        keys.lines().any(|key| key.contains(&name) && !key.contains(" expd "))
    };
    until("it locks", async || !is_kept()).await;
    assert!(!is_open(&home));
}

#[test]
fn scripted_unlock_applies_to_every_login_of_the_user() {
    let home = unlocked();
    home.cmtp(["id", "lock"]).succeeded();
    let show = || {
        let mut show = home.command();
        show.args(["id", "show"]);
        show
    };
    // A passphrase in the environment applies to one command only, unless that command is `unlock`.
    for (command, opens) in [("show", false), ("unlock", true)] {
        let output = home.command().args(["id", command]).env("CMTP_PASSPHRASE", "sesame").output();
        output.unwrap().succeeded();
        assert_eq!(is_open(&home), opens, "{command}");
    }
    assert!(is_shown(&by_way_of(ANOTHER_LOGIN, &show()).output().unwrap()));
    by_way_of(ANOTHER_LOGIN, home.command().args(["id", "lock"])).output().unwrap().succeeded();
    assert!(!is_open(&home));
}

#[test]
fn disabled_caching_prompts_each_time() {
    let home = unlocked();
    home.cmtp(["id", "lock"]).succeeded();
    for _ in 0..2 {
        let mut show = home.typing(&["sesame"]);
        let shown = show
            .args(["id", "show"])
            .env("CMTP_UNLOCKED_FOR", "0")
            .output()
            .unwrap()
            .succeeded()
            .out();
        assert!(shown.contains(ASKED) && !shown.contains("unlocked"), "{shown}");
    }
    let mut show = home.typing(&["sesame"]);
    let shown = show
        .args(["id", "show"])
        .env("CMTP_UNLOCKED_FOR", "long")
        .output()
        .unwrap()
        .succeeded()
        .out();
    assert!(shown.contains("CMTP_UNLOCKED_FOR=long: \"long\" is not a duration"), "{shown}");
    assert!(shown.contains("did:key:z6Mk") && !is_open(&home), "{shown}");
}

#[test]
fn too_many_personas_for_the_keyring_prompts_each_time() {
    let (root, home) = (Home::new(), unlocked());
    let words = root.cmtp(["id", "backup", "--plain"]).succeeded().out();
    let restore = ["id", "restore", "--force", "--personas", "300"];
    let shown = typed(&home, &[words.trim(), "sesame", "sesame"], &restore).succeeded().out();
    assert!(shown.contains(&root.did) && !shown.contains("unlocked"), "{shown}");
    let unlock = typed(&home, &["sesame"], &["id", "unlock"]);
    let shown = unlock.out();
    assert!(shown.contains("too full for this many personas"), "{shown}");
    assert!(unlock.status.code() == Some(2) && !is_open(&home));
}

#[test]
fn missing_keyring_prompts_each_time_and_unlock_explains_why() {
    let home = Home::empty();
    let forbidden = |answers: &[&str], arguments: &[&str]| {
        by_way_of(NO_KEYRING, home.typing(answers).args(arguments)).output().unwrap()
    };
    forbidden(&["sesame", "sesame"], &["id", "new"]).succeeded();
    for _ in 0..2 {
        let shown = forbidden(&["sesame"], &["id", "show"]).succeeded().out();
        assert!(shown.contains(ASKED) && !shown.contains("unlocked"), "{shown}");
    }
    let unlock = forbidden(&["sesame"], &["id", "unlock"]);
    let shown = unlock.out();
    assert_eq!(unlock.status.code(), Some(2), "{shown}");
    assert!(
        shown.contains("needs the Linux kernel keyring") && shown.contains("CMTP_PASSPHRASE"),
        "{shown}"
    );
    forbidden(&[], &["id", "lock"]).succeeded();
}
