//! The users of the HTTPS listener: the spellings of their IDs, their names, and their API keys.

use std::fs;
use std::process::Command;

use cmtp_codec::Digest;
use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::wire::now;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, binary, reserve_port};
use serde_json::{Value, json};

use crate::api::client::Call;
use crate::api::upstream::Upstream;

const PLAIN: &str = "corp/josé b";
const ESCAPED: &str = "corp/jos%C3%A9%20b";

/// A node that serves the API `shop` to API keys, and to the users of `corp`.
struct Shop {
    node: Node,
    home: Home,
    address: String,
    _upstream: Upstream,
}

impl Shop {
    fn start() -> Self {
        let home = Home::new();
        let upstream = Upstream::start();
        let address = format!("127.0.0.1:{}", reserve_port());
        fs::write(home.file("jwks"), keys_of(1)).unwrap();
        let config = format!(
            "[[route]]\napi = \"shop\"\nto = \"{}\"\npublic = [\"*\"]\n\
             [https]\nlisten = \"{address}\"\nplain = true\nissuers = [\"corp\"]\n{}",
            upstream.url(),
            issuer(home.file("jwks").to_str().unwrap()),
        );
        let shop = Self { node: Node::start_logging(&config), home, address, _upstream: upstream };
        let is_ready = || {
            let response = Call::new("GET /.cmtp/healthz").try_to(&shop.address).ok()?;
            (response.status() == 200).then_some(())
        };
        until("the listener is ready", is_ready);
        shop
    }

    /// Calls the API with a token or an API key, and returns the status.
    fn status(&self, credential: &str) -> u16 {
        let call = Call::new("GET /").header("authorization", &format!("Bearer {credential}"));
        call.try_to(&self.address).unwrap().status()
    }

    /// Runs `cmtp audit COMMAND` with one option, and returns the output.
    fn audit(&self, command: &str, option: &str, value: &str) -> String {
        let data = self.node.data().to_str().unwrap();
        self.home.cmtp(["audit", command, data, option, value]).succeeded().out()
    }
}

fn token(name: &str) -> String {
    let now = now() / 1_000_000;
    let claims = json!({ "iss": "https://login.example", "aud": "cmtp-node-1", "sub": name, "iat": now, "exp": now + 600 });
    sign(1, &claims)
}

#[test]
fn every_command_accepts_each_spelling_of_a_user() {
    let shop = Shop::start();
    let node = &shop.node;
    let door = DoorState::new("shop");
    door.add_key("ada", &[]);
    let jose = token("josé b");
    succeeds(node, &["policy", "allow", "shop", "--user", PLAIN]);
    assert_eq!(shop.status(&jose), 200);
    until("the call is journalled", || {
        shop.audit("search", "--user", ESCAPED).contains(ESCAPED).then_some(())
    });

    for user in [PLAIN, ESCAPED, "corp/jos%c3%a9%20b", " \"corp/josé b\"\n"] {
        succeeds(node, &["policy", "explain", "--user", user, "--target", "shop/a"]);
        for command in ["search", "entries"] {
            assert!(shop.audit(command, "--user", user).contains(ESCAPED), "{command} {user}");
        }
        let plan = node.cmtpd(&["erase", "--forget", "--user", user, "--dry-run", "--json"]);
        assert_ne!(plan.succeeded().json()["messages"], json!([]), "{user}");
        let erased = door.command(&["erase", "--user", user, "--json"]).output().unwrap();
        assert_eq!(erased.succeeded().json()["user"], ESCAPED);

        succeeds(node, &["member", "remove", user]);
        assert_eq!(shop.status(&jose), 403, "{user}");
        succeeds(node, &["member", "add", user]);
        assert_eq!(shop.status(&jose), 200, "{user}");
    }
    succeeds(node, &["policy", "allow", "shop", "--user", ESCAPED, "--remove"]);
    assert_eq!(shop.status(&jose), 403);
}

#[test]
fn every_command_rejects_an_impossible_user_alike() {
    let node = Node::start("");
    let home = Home::empty();
    let data = node.data().to_str().unwrap();
    for (user, cause) in [("corp/", "has no name"), ("Corp/ada", "has an invalid source")] {
        for output in [
            node.cmtpd(&["member", "remove", user]),
            node.cmtpd(&["member", "add", user]),
            node.cmtpd(&["policy", "allow", "shop", "--user", user]),
            node.cmtpd(&["policy", "explain", "--target", "shop/a", "--user", user]),
            node.cmtpd(&["erase", "--forget", "--dry-run", "--user", user]),
            DoorState::new("shop").command(&["erase", "--user", user]).output().unwrap(),
            Command::new(binary("cmtpd"))
                .args(["fleet", "erase", "--user", user])
                .output()
                .unwrap(),
        ] {
            let error = output.exited(2).err();
            assert!(error.contains(&format!("the user {user:?} {cause}")), "{error}");
        }
        for command in ["search", "entries"] {
            let note = home.cmtp(["audit", command, data, "--user", user]).succeeded().err();
            assert!(note.contains(&format!("the user {user:?} {cause}")), "{note}");
        }
    }
}

#[test]
fn erasing_a_removed_user_erases_their_name_and_keeps_the_block() {
    // [TEM-9]
    let shop = Shop::start();
    let node = &shop.node;
    succeeds(node, &["member", "remove", "corp/bob"]);
    for (name, scope) in [("ada", &[][..]), ("eve", &["--for", "shop"][..])] {
        let user = format!("corp/{name}");
        let listed = format!("{name}@corp");
        succeeds(node, &["policy", "allow", "shop", "--user", &user]);
        assert_eq!(shop.status(&token(name)), 200);
        succeeds(node, &["member", "remove", &user]);
        assert!(shop.audit("search", "--text", &listed).contains("team"));

        let erase = ["erase", "--forget", "--user", user.as_str(), "--yes"];
        // [ERA-10] The policy has the name too.
        let error = node.cmtpd(&[&erase[..], scope].concat()).exited(1).err();
        assert!(error.contains("no call is left to erase"), "{error}");
        let members = succeeds(node, &["member", "list"]);
        assert!(!members.contains(&listed) && members.contains("bob@corp"), "{members}");
        assert!(!shop.audit("search", "--text", &listed).contains("team"));
        assert_eq!(shop.status(&token(name)), 403);
        succeeds(node, &["member", "add", &user]);
        assert_eq!(shop.status(&token(name)), 200);
    }
}

#[test]
fn an_invalid_entry_of_the_key_file_admits_nobody_and_can_be_removed() {
    let shop = Shop::start();
    let node = &shop.node;
    let file = node.data().join("doors/shop/api-keys.json");
    let mut entries = [
        entry("ada", 0),
        entry("", 1),
        entry("a b", 2),
        entry("a\0b", 3),
        entry("group", 4),
        entry("one", 5),
        entry("other", 5),
        entry("upper", 6),
        entry("short", 7),
    ];
    entries[4]["groups"] = json!(["shop", " orders "]);
    entries[7]["sha256"] = json!(hash(6).to_uppercase());
    entries[8]["sha256"] = json!("abc");
    fs::write(&file, json!(entries).to_string()).unwrap();
    until("the file is read", || (shop.status(&secret(0)) == 200).then_some(()));
    for number in 1..=7 {
        assert_eq!(shop.status(&secret(number)), 401, "key {number}");
    }
    let status = || node.cmtpd(&["status"]).out();
    until("the status warns", || status().contains("has an invalid API key").then_some(()));

    // A change leaves the invalid entries for the operator to correct.
    let bob = succeeds(node, &["api-key", "add", "bob"]);
    assert_eq!(shop.status(bob.trim()), 200);
    node.cmtpd(&["api-key", "add", "group", "--next"]).exited(1);
    let warnings = node.cmtpd(&["api-key", "list"]).succeeded().err();
    let log = || node.log();
    for fault in [
        r#"2 (api_key/) admits nobody: invalid name """#,
        r#"3 (api_key/a%20b) admits nobody: invalid name "a b""#,
        r#"4 (api_key/a%00b) admits nobody: invalid name "a\0b""#,
        r#"5 (api_key/group) admits nobody: invalid name " orders ""#,
        "6 (api_key/one) admits nobody: entry 7 (api_key/other) has the same sha256",
        "7 (api_key/other) admits nobody: entry 6 (api_key/one) has the same sha256",
        "8 (api_key/upper) admits nobody: invalid sha256",
        r#"9 (api_key/short) admits nobody: invalid sha256 "abc""#,
    ] {
        let line = format!("doors/shop/api-keys.json: entry {fault}");
        assert!(warnings.contains(&line), "{line}: {warnings}");
        until("the entry is logged", || log().contains(&line).then_some(()));
    }
    assert_eq!(succeeds(node, &["api-key", "list", "--json"]).matches("\"error\"").count(), 8);

    for user in ["api_key/", "a b", "api_key/a%00b", "group", "upper", "short"] {
        succeeds(node, &["api-key", "remove", user]);
    }
    let warning = node.cmtpd(&["api-key", "remove", "one"]).succeeded().err();
    assert!(warning.contains("api_key/other has the same key"), "{warning}");
    assert_eq!(shop.status(&secret(5)), 200);
    assert!(!node.cmtpd(&["api-key", "list"]).succeeded().err().contains("admits nobody"));
}

#[test]
fn an_invalid_entry_admits_nobody_in_a_cluster() {
    // [DOR-25]
    let upstream = Upstream::start();
    let address = format!("127.0.0.1:{}", reserve_port());
    let config = format!(
        "[[route]]\napi = \"shop\"\nto = \"{}\"\npublic = [\"*\"]\n\
         [https]\nlisten = \"{address}\"\nplain = true\n",
        upstream.url()
    );
    let mut cluster = Cluster::single_node(&config, None);
    succeeds(&cluster[1], &["api-key", "add", "first", "--for", "shop"]);
    let entries = json!([entry("ada", 0), entry("a b", 1)]);
    fs::write(cluster[1].data().join("doors/shop/api-keys.json"), entries.to_string()).unwrap();
    cluster.init();
    let status = |number: u8| {
        let call = Call::new("GET /").header("x-api-key", &secret(number));
        call.try_to(&address).ok().map(|response| response.status())
    };
    until("the member serves", || status(0).filter(|it| *it == 200));
    assert_eq!(status(1), Some(401));

    let warnings = cluster[1].cmtpd(&["api-key", "list"]).succeeded().err();
    let expected = "the cluster's API keys for shop: entry 2 (api_key/a%20b) admits nobody";
    assert!(warnings.contains(expected), "{warnings}");
    succeeds(&cluster[1], &["api-key", "remove", "api_key/a%20b"]);
    assert!(!cluster[1].cmtpd(&["api-key", "list"]).succeeded().both().contains("a%20b"));

    // [DOR-49]
    succeeds(&cluster[1], &["api-key", "remove", "ada"]);
    assert!(cluster[1].cmtpd(&["api-key", "add", "ada"]).exited(1).err().contains("--same-user"));
    assert_eq!(succeeds(&cluster[1], &["api-key", "list", "--json"]), "");
}

/// Returns an entry of a key file, for the key [`secret`].
fn entry(name: &str, number: u8) -> Value {
    json!({ "name": name, "groups": ["shop"], "created": 1, "sha256": hash(number) })
}

fn secret(number: u8) -> String {
    format!("cmtp_{number:048x}")
}

fn hash(number: u8) -> String {
    Digest::of(secret(number).as_bytes()).to_string()
}

#[test]
fn a_removal_names_the_users_other_apis_and_reserves_the_name() {
    // [DOR-49]
    let home = Home::new();
    let route = |api| {
        format!(
            "[[route]]\napi = '{api}'\nto = 'http://127.0.0.1:1'\npublic = ['{api}.localhost']\n"
        )
    };
    let apis = ["billing", "shop", "stock"];
    let https = format!("[https]\nlisten = '127.0.0.1:{}'\nplain = true\n", reserve_port());
    let node = Node::start(&(apis.map(route).concat() + &https));
    let run = |place: &str, api: &str, arguments: &[&str]| {
        let path = match place {
            "--data" => node.data().to_owned(),
            "--state" => home.file("doors"),
            _ => home.file(&format!("{api}.json")),
        };
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).args(["--for", api, place]).arg(path);
        command.output().unwrap()
    };
    let cmtpd = |place: &str, api: &str, arguments: &[&str]| {
        let output = run(place, api, arguments);
        output.succeeded();
        output
    };
    for api in apis {
        cmtpd("--state", api, &["door", "policy"]);
    }
    for place in ["--data", "--state", "--file"] {
        for (api, name) in apis.into_iter().zip(["acme", "acme", "other"]) {
            cmtpd(place, api, &["api-key", "add", name]);
        }
        let removed = cmtpd(place, "shop", &["api-key", "remove", "acme", "--json"]);
        assert!(removed.err().contains("still has a key for billing;"), "{place}: {removed:?}");
        assert_eq!(
            serde_json::from_str::<Value>(&removed.out()).unwrap()["other_apis"],
            json!(["billing"])
        );
        assert_eq!(cmtpd(place, "billing", &["api-key", "remove", "acme"]).err(), "", "{place}");
        for api in apis {
            let reused = run(place, api, &["api-key", "add", "acme"]);
            assert!(reused.exited(1).err().contains("--same-user"), "{place} {api}: {reused:?}");
        }
        let listed = cmtpd(place, "shop", &["api-key", "list", "--json"]);
        assert_eq!(listed.both(), "", "{place}");
        let mistyped = run(place, "shop", &["api-key", "add", "acne", "--same-user"]);
        assert!(mistyped.exited(1).err().contains("check the spelling"), "{place}: {mistyped:?}");
        // A user who has a key can get one for any API that has not removed them.
        cmtpd(place, "shop", &["api-key", "add", "acme", "--same-user"]);
        cmtpd(place, "stock", &["api-key", "add", "acme"]);
        run(place, "billing", &["api-key", "add", "acme"]).exited(1);
    }
    assert!(!fs::read_to_string(home.file("billing.json")).unwrap().contains("acme"));
}
