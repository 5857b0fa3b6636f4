//! Files and text as users produce them: each is read like its clean equivalent, or an error names
//! the problem.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cmtp_tests::{Home, Node, OutputExt, binary};

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns variants of `text` as left by Notepad, an editor and a careless copy.
fn as_saved(text: &str) -> Vec<String> {
    vec![
        format!("\u{feff}{text}"),
        text.replace('\n', "\r\n"),
        format!("\u{feff}{}", text.replace('\n', "\r\n")),
        text.replace('\n', " \n"),
        format!("{text}\n\n"),
        text.trim_end().to_owned(),
    ]
}

fn cmtpd(arguments: &[&str]) -> Output {
    let mut command = Command::new(binary("cmtpd"));
    command.args(arguments).env_remove("CMTPD_DATA").stdin(Stdio::null());
    command.output().expect("cmtpd starts")
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a path is text")
}

#[test]
fn passphrase_unlocks_in_any_equivalent_spelling() {
    let new = |passphrase: &[u8]| {
        let home = Home::empty();
        let mut command = home.command();
        let made =
            command.args(["id", "new"]).env("CMTP_PASSPHRASE", OsStr::from_bytes(passphrase));
        let made = made.output().expect("cmtp starts");
        (home, made)
    };
    let (home, made) = new("café noir".as_bytes());
    made.succeeded();
    let show = |passphrase: &str| {
        home.command().args(["id", "show"]).env("CMTP_PASSPHRASE", passphrase).output().unwrap()
    };
    for same in ["café noir", "cafe\u{301} noir", "café noir\n", "cafe\u{301} noir\r\n"] {
        show(same).succeeded();
    }
    assert!(show("cafe noir").both().contains("wrong passphrase"));
    // An undecodable passphrase is not treated as absent.
    let (home, made) = new(b"caf\xe9 noir");
    made.exited(2);
    assert!(made.both().contains("CMTP_PASSPHRASE is not valid UTF-8"), "{}", made.both());
    assert!(!home.file("identity").exists());
}

#[test]
fn login_help_says_when_a_providers_session_ends() {
    let help = Home::empty().cmtp(["login", "--help"]).succeeded().out();
    assert!(help.contains("for a day if you log in with an identity provider"), "{help}");
}

#[test]
fn token_is_accepted_as_pasted() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let file = home.file("token");
    let call = |token: &str| {
        home.cmtp(["call", &node.url("0xS:echo"), "--data", "hello", "--token", token])
    };
    for text in as_saved(&format!("{token}\n")).into_iter().chain([format!("\"{token}\"")]) {
        fs::write(&file, &text).unwrap();
        assert_eq!(call(&format!("@{}", path(&file))).succeeded().out(), "hello", "{text:?}");
        assert_eq!(call(&text).succeeded().out(), "hello", "{text:?}");
    }
    let mut command = home.command();
    command.args(["call", &node.url("0xS:echo")]).env("CMTP_TOKEN", OsStr::from_bytes(b"caf\xe9"));
    let refused = command.output().expect("cmtp starts");
    assert!(refused.both().contains("CMTP_TOKEN is not valid UTF-8"), "{}", refused.both());
    fs::write(&file, utf16(&token)).unwrap();
    assert_eq!(call(&format!("@{}", path(&file))).succeeded().out(), "hello");
}

#[test]
fn root_words_are_accepted_as_written_down() {
    let home = Home::new();
    let words = home.cmtp(["id", "backup", "--plain"]).succeeded().out();
    let words: Vec<_> = words.split_whitespace().collect();
    let restore = |text: &[u8]| {
        let empty = Home::empty();
        let mut command = empty.command();
        command.args(["id", "restore", "--no-passphrase"]).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(text).unwrap();
        child.wait_with_output().unwrap()
    };
    let numbered = |form: fn(usize, &str) -> String| {
        (1..).zip(&words).map(|(number, word)| form(number, word)).collect::<String>()
    };
    for text in [
        format!("\u{feff}{}", numbered(|_, word| format!("{word}\r\n"))),
        numbered(|number, word| format!("{number}) {word}\n")),
        numbered(|number, word| format!("{number}: {}\n", word.to_uppercase())),
        numbered(|_, word| format!("{}, ", &word[..word.len().min(4)])),
        (0..12)
            .map(|row| format!("{}. {}  {}. {}\n", row + 1, words[row], row + 13, words[row + 12]))
            .collect(),
    ] {
        assert_eq!(restore(text.as_bytes()).succeeded().out().trim(), home.did, "{text}");
    }
    assert_eq!(restore(&utf16(&words.join(" "))).succeeded().out().trim(), home.did);
}

#[test]
fn operator_files_are_read_as_saved() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let keys = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"a","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
    let configuration = format!(
        "data = {:?}\n[[issuer]]\nname = \"corp\"\niss = \"https://x\"\naudience = \"y\"\njwks = {:?}\nalgorithms = [\"EdDSA\"]\n",
        at("data"),
        at("keys.json")
    );
    fs::write(at("keys.json"), keys).unwrap();
    fs::write(at("node.toml"), &configuration).unwrap();
    let check = || cmtpd(&["check-config", path(&at("node.toml"))]);
    let issuer = || cmtpd(&["issuer", "check", "corp", "--config", path(&at("node.toml"))]);
    let (clean, listed) = (check().succeeded().out(), issuer().succeeded().out());
    for text in as_saved(&configuration) {
        fs::write(at("node.toml"), &text).unwrap();
        assert_eq!(check().succeeded().out(), clean, "{text:?}");
    }
    for text in as_saved(&keys.replace(',', ",\n")) {
        fs::write(at("keys.json"), &text).unwrap();
        assert_eq!(issuer().succeeded().out(), listed, "{text:?}");
    }
    fs::write(at("keys.json"), utf16(keys)).unwrap();
    assert_eq!(issuer().succeeded().out(), listed);
}

#[test]
fn ineffective_policy_is_rejected_or_reported() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let check = || cmtpd(&["policy", "check", path(folder.path())]);
    fs::write(at("a.cedar"), "permit (principal, action, resource);\n").unwrap();
    fs::write(at("deny.cedar.txt"), "forbid (principal, action, resource);\n").unwrap();
    let checked = check();
    checked.succeeded();
    assert!(checked.both().contains("cmtpd: deny.cedar.txt is skipped"), "{}", checked.both());
    assert!(!checked.both().contains("cmtpd: cmtpd:"), "{}", checked.both());
    fs::write(
        at("b.cedar"),
        "\nforbid (principal, action, resource in Fqmn::\"0xSW:0x001:color\");",
    )
    .unwrap();
    let refused = check();
    refused.exited(1);
    let names = ["b.cedar, line 2, policy b#0", "write Fqmn::\"0xS:0x001:color\""];
    assert!(names.iter().all(|name| refused.both().contains(name)), "{}", refused.both());
    // cedar-policy reports `in` on a string as an error only at evaluation.
    fs::write(
        at("b.cedar"),
        "permit (principal, action, resource);\nforbid (principal, action, resource) when { context.granted in [\"operator\"] };",
    )
    .unwrap();
    assert!(check().both().contains("b.cedar, line 2"), "{}", check().both());
}

#[test]
fn misspelled_condition_is_not_sent() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let write = |value: &str, field: &str| {
        let url = node.url("0xSW:0x001:color");
        home.cmtp(["call", &url, "--data", value, "--token", &token, "-H", field])
    };
    write("blue", "if-state-version: \"0\"").succeeded();
    let refused = write("red", "if_state_version: 99");
    refused.exited(2);
    assert!(refused.both().contains("spelled if-state-version"), "{}", refused.both());
    let read = home.cmtp(["call", &node.url("0xS:0x001:color"), "--token", &token]);
    assert_eq!(read.succeeded().out(), "blue");
}

#[test]
fn unreadable_known_nodes_are_not_treated_as_empty() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let (answer, known) = (home.file("a.cmtp"), home.file("known_nodes"));
    let save = ["call", &node.url("0xS:echo"), "--token", &token, "--save", path(&answer)];
    home.cmtp(save).succeeded();
    let clean = fs::read_to_string(&known).unwrap();
    for text in as_saved(&clean) {
        fs::write(&known, &text).unwrap();
        home.cmtp(["verify", path(&answer)]).succeeded();
    }
    for (bytes, says) in [
        (utf16(&clean).split_off(2), "known_nodes: line 1: has a NUL byte"),
        (format!("# mine\n{}", clean.replace(' ', ";")).into_bytes(), "known_nodes, line 2"),
    ] {
        fs::write(&known, bytes).unwrap();
        let copy = home.file("copy.cmtp");
        for arguments in
            [vec!["verify", path(&answer)], vec!["disclose", path(&answer), "-o", path(&copy)]]
        {
            let refused = home.cmtp(arguments);
            refused.exited(2);
            assert!(refused.both().contains(says), "{}", refused.both());
        }
        home.cmtp(["verify", path(&answer), "--pin", &node.did]).succeeded();
    }
}

#[test]
fn no_directory_named_tilde_is_created() {
    let (folder, user) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let run = |program: &str, arguments: &[&str], variable: &str| {
        let mut command = Command::new(binary(program));
        command.args(arguments).current_dir(folder.path()).stdin(Stdio::null());
        for own in ["CMTPD_DATA", "CMTP_HOME", "CMTP_PASSPHRASE"] {
            command.env_remove(own);
        }
        command.env("HOME", user.path()).env(variable, "~/by-variable").output().unwrap()
    };
    let did = run("cmtp", &["id", "new"], "CMTP_HOME").succeeded().out();
    assert!(user.path().join("by-variable/identity").exists());
    assert!(did.starts_with("did:key:"));
    run("cmtpd", &["did"], "CMTPD_DATA").succeeded();
    assert!(user.path().join("by-variable/node.key").exists());
    run("cmtpd", &["did", "--data=~/by-flag"], "X").succeeded();
    fs::write(folder.path().join("node.toml"), "data = \"~/by-file\"\n").unwrap();
    run("cmtpd", &["did", "--config", "node.toml"], "X").succeeded();
    assert!(user.path().join("by-flag/node.key").exists());
    assert!(user.path().join("by-file/node.key").exists());
    let refused = run("cmtpd", &["did", "--data=~ann/node"], "X");
    assert!(refused.both().contains("~ann/node: ~user is not expanded"), "{}", refused.both());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "there is a folder more");
    // The other variable applies only if nothing was stored before.
    fs::create_dir(user.path().join("xdg")).unwrap();
    let show = |xdg: &str| {
        let mut command = Command::new(binary("cmtp"));
        command.args(["id", "new"]).env_remove("CMTP_HOME").env("HOME", user.path());
        command.env("XDG_CONFIG_HOME", xdg).stdin(Stdio::null()).output().unwrap()
    };
    show("").succeeded();
    assert!(user.path().join(".config/cmtp/identity").exists());
    let there = show(path(&user.path().join("xdg"))).both();
    assert!(there.contains(".config/cmtp/identity already holds an identity"), "{there}");
    fs::rename(user.path().join(".config"), user.path().join("before")).unwrap();
    show(path(&user.path().join("xdg"))).succeeded();
    assert!(user.path().join("xdg/cmtp/identity").exists());
}

#[test]
fn node_warns_about_ineffective_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    fs::create_dir(at("policies")).unwrap();
    fs::write(at("policies/a.cedar"), "permit (principal, action, resource);\n").unwrap();
    fs::write(at("policies/deny.CEDAR"), "forbid (principal, action, resource);\n").unwrap();

    let configuration = "body-max = 100000000\n[names]\n\"hello:world\" = \"0xS:echo\"\n";
    let node = Node::start_in(folder.path(), configuration, &[]);
    for part in ["deny.CEDAR", "capped at 16777216", "\"hello:world\": this name cannot be called"]
    {
        node.await_log(part);
    }
}

#[test]
fn output_path_is_written_to_and_keeps_its_file_type() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let (pipe, link, file) = (home.file("pipe"), home.file("link"), home.file("a.cmtp"));
    let save = |to: &Path| {
        let url = node.url("0xS:echo");
        home.cmtp(["call", &url, "--data", "hello", "--token", &token, "--save", path(to)])
    };
    assert_eq!(save(&file).succeeded().out(), "hello");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    // Without a writer, the reader would block indefinitely.
    let mut reader = Command::new("timeout");
    let reader = reader.args(["20", "cat"]).arg(&pipe).stdout(Stdio::piped()).spawn().unwrap();
    save(&pipe).succeeded();
    fs::write(home.file("b.cmtp"), reader.wait_with_output().unwrap().stdout).unwrap();
    home.cmtp(["verify", path(&home.file("b.cmtp"))]).succeeded();
    fs::write(&file, "").unwrap();
    symlink("a.cmtp", &link).unwrap();
    save(&link).succeeded();
    assert!(link.is_symlink());
    home.cmtp(["verify", path(&file)]).succeeded();
    // Write to the same file as the response. Neither overwrites the other.
    let mut command = home.command();
    command.args(["call", &node.url("0xS:echo"), "--data", "hello", "--token", &token]);
    command.args(["--save", "/dev/stdout"]).stdout(fs::File::create(home.file("out")).unwrap());
    assert!(command.status().unwrap().success());
    let both = fs::read(home.file("out")).unwrap();
    assert!(both.starts_with(b"hello") && both.len() > 500, "{} bytes", both.len());
    // A bind-mounted file, as in a container, cannot be replaced.
    let mount = "mount --bind \"$0\" \"$0\" && exec \"$@\"";
    fs::write(&file, "").unwrap();
    let mut command = Command::new("unshare");
    command.args(["-m", "sh", "-c", mount]).arg(&file).arg(binary("cmtp"));
    command.args(["call", &node.url("0xS:echo"), "--token", &token, "--save", path(&file)]);
    command.env("CMTP_HOME", home.file("")).output().expect("unshare starts").succeeded();
    home.cmtp(["verify", path(&file)]).succeeded();
    symlink("/dev/null", home.file("null")).unwrap();
    let disclosed = home.cmtp(["disclose", path(&file), "-o", path(&home.file("null"))]);
    disclosed.succeeded();
    assert!(home.file("null").is_symlink());
}

#[test]
fn group_readable_mounted_secret_is_accepted() {
    let home = Home::new();
    let identity = home.file("identity");
    let show = |mode: u32| {
        fs::set_permissions(&identity, fs::Permissions::from_mode(mode)).unwrap();
        home.cmtp(["id", "show"])
    };
    for mode in [0o400, 0o440, 0o600, 0o640] {
        assert_eq!(show(mode).succeeded().out().trim(), home.did, "{mode:o}");
    }
    for mode in [0o444, 0o604, 0o660, 0o644] {
        let refused = show(mode).both();
        assert!(refused.contains("chmod 600") && refused.contains("defaultMode"), "{refused}");
    }
    // The file belongs to a group that the process is not in.
    if std::os::unix::fs::chown(&identity, None, Some(54_321)).is_ok() {
        assert!(show(0o440).both().contains("accessible to other users"));
    }
}

#[test]
fn read_only_home_does_not_prevent_calls() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let folder = home.file("");
    let mount = "mount --bind \"$0\" \"$0\" && mount -o remount,ro,bind \"$0\" && exec \"$@\"";
    let call = |arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-c", mount]).arg(&folder).arg(binary("cmtp"));
        command.args(["call", "--data", "hello"]).args(arguments);
        command.env("CMTP_HOME", &folder).env("CMTP_TOKEN", &token).stdin(Stdio::null());
        command.output().expect("unshare starts")
    };
    let url = node.url("0xS:echo");
    let named = url.replace("cmtp://", &format!("cmtp://{}@", node.did));
    assert_eq!(call(&[&named]).succeeded().out(), "hello");
    assert_eq!(call(&[&url, "--pin", &node.did]).succeeded().out(), "hello");
    let refused = call(&[&url]).both();
    assert!(refused.contains(&format!("--pin {}", node.did)), "{refused}");
}
