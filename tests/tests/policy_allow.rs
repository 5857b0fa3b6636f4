//! The targets and names that `cmtpd policy allow` takes.

use std::fs;

use cmtp_tests::issuer::{issuer, keys_of};
use cmtp_tests::{Home, Node, OutputExt, assert_has};

const CONFIG: &str = r#"
[names]
"greeter.mcom" = "0xS:0x001:greet"
"alias.mcom" = "0xR:greeter.mcom"
"loop.mcom" = "0xR:loop.mcom"
shop = "0xS:0x001:greet"
[[route]]
target = "0xS:0x001:greet"
to = "local:echo"
[[route]]
target = "0xS:shop:orders"
to = "local:echo"
"#;

/// Returns the resources that allow.cedar permits, each with `+` if that includes writes.
fn permitted(node: &Node) -> String {
    let text = fs::read_to_string(node.data().join("policies/allow.cedar")).unwrap();
    let resources = text.lines().filter_map(|line| {
        let resource = line.split_once("resource in Fqmn::\"")?.1.split_once('"')?.0;
        Some(format!("{resource}{}", if line.contains("action in [") { "+" } else { "" }))
    });
    Vec::from_iter(resources).join(" ")
}

#[test]
fn each_spelling_permits_its_targets() {
    let node = Node::start(CONFIG);
    let home = Home::new();
    let key = home.did.strip_prefix("did:key:").unwrap();
    // The argument, the permitted resources, and the warning.
    let table = [
        ("0xS:0x001:greet", "0xS:0x001:greet", ""),
        ("0xS:0x001:**", "0xS:0x001", ""),
        ("0xSW:0x001:color", "0xS:0x001:color+", ""),
        ("0xS:files:a/b", "0xS:files:a/b", ""),
        ("0xE:news", "0xE:news", ""),
        ("0xRW:register", "0xR:register+", ""),
        ("0xR:register:a.mcom", "0xR:register:a.mcom", ""),
        ("0xE:0xS:0x001", "0xE:0xS:0x001", "read access to 0xS:0x001"),
        ("0xR:whois", "0xR:whois", ""),
        ("greeter.mcom", "0xR:greeter.mcom 0xS:0x001:greet", ""),
        ("alias.mcom:de", "0xR:alias.mcom:de 0xR:greeter.mcom:de 0xS:0x001:greet:de", ""),
        ("0xR:Other.mcom", "0xR:Other.mcom 0xR:other.mcom", "allow that too"),
        ("0xR:shop", "0xR:shop 0xS:0x001:greet", ""),
        ("shop", "0xS:shop", ""),
        ("shop/orders", "0xS:shop:orders", ""),
        ("whoami", "0xS:whoami", ""),
        ("greeter.mcom/", "0xS:greeter.mcom", "no API named greeter.mcom\n"),
        ("other.mcom", "0xS:other.mcom", "pass 0xR:other.mcom"),
        ("@KEY/pay/v1", "0xP:KEY:0xS:pay:v1", ""),
    ];
    let allow = |typed: &str, more: &[&str]| {
        let typed = typed.replace("KEY", key);
        node.cmtpd(&[&["policy", "allow", &typed, "--as", &home.did], more].concat())
    };
    for (typed, resources, warning) in table {
        let said = allow(typed, &[]).succeeded().err();
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{typed}: {said}");
        assert_eq!(permitted(&node), resources.replace("KEY", key), "{typed}");
        allow(typed, &["--remove"]).succeeded();
        assert_eq!(permitted(&node), "", "{typed}");
    }
    let rejected = [
        ("0xS:*:greet", 2, "wildcard"),
        ("0xS:echo:[1]", 2, "a target such as"),
        ("0x001/greet", 2, "a target such as"),
        ("loop.mcom", 1, "loop"),
        ("@bank/pay", 1, "no peer bank"),
    ];
    for (typed, code, cause) in rejected {
        let said = allow(typed, &[]).exited(code).err();
        assert!(said.contains(cause), "{typed}: {said}");
    }
    assert_eq!(permitted(&node), "");
}

#[test]
fn a_name_and_its_target_are_removed_independently() {
    let node = Node::start(CONFIG);
    let home = Home::new();
    let allow = |arguments: &[&str]| {
        node.cmtpd(&[&["policy", "allow", "--as", &home.did], arguments].concat()).succeeded();
    };
    let call = |target: &str| home.cmtp(["call", &node.url(target), "--login"]);
    allow(&["greeter.mcom", "--write"]);
    assert_eq!(permitted(&node), "0xR:greeter.mcom+ 0xS:0x001:greet");
    call("greeter.mcom").succeeded();
    allow(&["0xS:0x001:greet"]);
    allow(&["greeter.mcom", "--remove"]);
    assert!(call("greeter.mcom").exited(1).err().contains("403"));
    call("0xS:0x001:greet").succeeded();
}

#[test]
fn a_permit_has_the_actions_of_its_opcode() {
    let mut node = Node::start("");
    let home = Home::new();
    node.cmtpd(&["policy", "allow", "0xE:jobs", "--write", "--as", &home.did]).succeeded();
    home.cmtp(["pub", &node.url("jobs"), "hello", "--login"]).succeeded();
    // The commands then do not wait for the node.
    node.stop();
    let policy =
        |arguments: &[&str]| node.cmtpd(&[&["policy"], arguments, &["--as", &home.did]].concat());
    let is_allowed =
        |it: &str| policy(&["explain", "--granted", "session", "--target", it]).status.success();
    for target in ["0xE:news", "0xR:register:a.mcom", "0xA:code:deploy"] {
        let write = target.replacen(':', "W:", 1);
        policy(&["allow", target]).succeeded();
        assert!(is_allowed(target) && !is_allowed(&write), "{target}");
        policy(&["allow", target, "--write"]).succeeded();
        assert!(is_allowed(&write), "{target}");
        policy(&["allow", target, "--remove"]).succeeded();
        assert_eq!(permitted(&node), "0xE:jobs+");
    }
}

#[test]
fn a_permit_with_the_wrong_actions_is_reported_and_replaced() {
    let node = Node::start("");
    let line = r#"permit (principal == Persona::"anonymous", action in [Action::"read", Action::"write"], resource in Fqmn::"0xE:news");"#;
    fs::write(node.data().join("policies/allow.cedar"), line).unwrap();
    let warnings = || node.cmtpd(&["policy", "check"]).succeeded().err();
    assert_has(&warnings(), &["allow#0", "use Action::\"subscribe\"", "use Action::\"publish\""]);
    node.cmtpd(&["policy", "allow", "0xE:news", "--user", "anonymous"]).succeeded();
    assert_eq!(permitted(&node), "0xE:news");
    assert_eq!(warnings(), "");
    // A line with actions of the operator's own choice stays.
    let own = r#"permit (principal == Persona::"anonymous", action == Action::"publish", resource in Fqmn::"0xE:news");"#;
    let file = node.data().join("policies/allow.cedar");
    fs::write(&file, own).unwrap();
    node.cmtpd(&["policy", "allow", "0xE:news", "--user", "anonymous"]).succeeded();
    assert!(fs::read_to_string(file).unwrap().contains(own));
}

#[test]
fn a_group_is_compared_with_the_issuers_only_if_they_are_known() {
    let home = Home::new();
    fs::write(home.file("jwks"), keys_of(1)).unwrap();
    let node = Node::start(&issuer(home.file("jwks").to_str().unwrap()));
    let file = node.data().join("cmtpd.toml");
    let config = ["--config", file.to_str().unwrap()];
    for (group, options, warning) in [
        ("corp/staff", &[][..], ""),
        ("corp/staff", &config, ""),
        ("crop/staff", &config, "no [[issuer]] named \"crop\""),
    ] {
        let allow = ["policy", "allow", "whoami", "--group", group];
        let said = node.cmtpd(&[&allow, options].concat()).succeeded().err();
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{group}: {said}");
    }
}

#[test]
fn a_new_permit_does_not_reload_the_configuration() {
    let node = Node::start_wrapped(CONFIG, &["env", "RUST_LOG=info"]);
    let output = node.cmtpd(&["policy", "allow", "0xE:news", "--as", &Home::new().did]);
    assert_has(&output.succeeded().out(), &["the node has applied the change"]);
    node.assert_log_lacks("the configuration was reloaded");
    let mut entries = fs::read_dir(node.data()).unwrap().flatten();
    assert!(!entries.any(|it| it.file_name().to_string_lossy().starts_with(".cmtp-policy-")));
}
