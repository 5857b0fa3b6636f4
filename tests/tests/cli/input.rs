//! Texts and files on the command line mean what their user expects.

use std::fs::{self, File};
use std::process::Stdio;

use cmtp_tests::{OutputExt, assert_has};

use super::{User, error};

#[test]
fn a_text_never_sends_a_file() {
    let user = User::new();
    fs::write(user.home.file("secret"), "password").unwrap();
    for line in ["pub chat @secret", "put 0x001:note @secret"] {
        assert_has(&error(&user.run(line), 2), &["--data-raw TEXT", "@- < FILE"]);
    }
    for (number, text) in (1..).zip(["@secret", "@-", "--lines", "--json"]) {
        user.run(&format!("pub chat --data-raw {text}")).succeeded();
        assert_has(&user.run(&format!("sub chat --from {number} --count 1")).out(), &[text]);
        user.run(&format!("put 0x001:other -- {text}")).succeeded();
        assert_eq!(user.run("get 0x001:other").out(), text);
        user.run(&format!("put 0x001:note --data-raw {text}")).succeeded();
        assert_eq!(user.run("get 0x001:note").out(), text);
        assert_eq!(user.run(&format!("call 0xS:echo --data-raw {text}")).out(), text);
    }
    let file = File::open(user.home.file("secret")).unwrap();
    user.command("put 0x001:note @-").stdin(file).output().unwrap().succeeded();
    assert_eq!(user.run("get 0x001:note").out(), "password");
    for line in
        ["pub chat", "put 0x001:note", "pub chat a --data-raw b", "pub chat --lines --data-raw b"]
    {
        error(&user.run(line), 2);
    }
}

#[test]
fn the_json_option_of_curl_sends_nothing() {
    let user = User::new();
    for body in [r#"{"qty":2}"#, "[2]", "@order.json"] {
        assert_has(&error(&user.run(&format!("call 0xS:echo --json {body}")), 2), &["--data BODY"]);
        user.run(&format!("call 0xS:echo {body} --json")).succeeded();
    }
    user.run("call 0xS:echo --json Ada").succeeded();
}

#[test]
fn verify_reads_standard_input_once() {
    let user = User::new();
    user.run("call 0xS:echo -d hi --save a.cmtp").succeeded();
    let verify = |line: &str| {
        user.command(line).stdin(File::open(user.home.file("a.cmtp")).unwrap()).output().unwrap()
    };
    assert_has(&verify("verify -").succeeded().out(), &["authentic"]);
    for line in ["verify - -", "verify - --body -", "verify a.cmtp --body - --response -"] {
        assert_has(&error(&verify(line), 2), &["only once"]);
    }
}

#[test]
fn keys_from_a_pipe_are_named_as_the_cause() {
    let user = User::new();
    user.run("call 0xS:echo -d hi").succeeded();
    user.run(&format!("audit export {} archive --with-keys keys", user.node.data().display()))
        .succeeded();
    let mut cat = std::process::Command::new("cat");
    let mut cat = cat.arg(user.home.file("keys")).stdout(Stdio::piped()).spawn().unwrap();
    let mut verify = user.command("audit verify archive --keys /dev/stdin");
    let output = verify.stdin(cat.stdout.take().unwrap()).output().unwrap();
    cat.wait().unwrap();
    assert_has(&output.exited(2).err(), &["/dev/stdin", "pass a regular file"]);
}

#[test]
fn a_json_error_in_a_batch_has_one_line_number() {
    let user = User::new();
    fs::write(user.home.file("lines"), "put a 1\n\n{\"key\": b}").unwrap();
    let message = error(&user.run("batch 0x001 lines"), 2);
    assert_has(&message, &["line 3: ", "column 9"]);
    assert_eq!(message.matches("line").count(), 1, "{message}");
}
