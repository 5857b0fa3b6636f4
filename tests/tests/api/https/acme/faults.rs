//! Orders at an authority that fails, through a proxy that injects the faults.

use std::fs;
use std::process::Command;
use std::time::SystemTime;

use cmtp_tests::http::Service;
use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, binary, reserve_port, root};
use serde_json::{Value, json};

use super::super::certificates::authority::{Authority, VALID, is_accepted};
use super::Pebble;

/// A node that orders from Pebble through the proxy.
struct Orders {
    pebble: Pebble,
    proxy: Service,
    port: u16,
    node: Option<Node>,
}

impl Orders {
    /// `settings` are added to Pebble's. It takes every challenge as valid.
    fn new(settings: &Value) -> Self {
        Self::with_variables(settings, &[("PEBBLE_VA_ALWAYS_VALID", "1")])
    }

    fn with_variables(settings: &Value, variables: &[(&str, &str)]) -> Self {
        let (mut pebble, port) = (Pebble::new(), reserve_port());
        let no_dns = format!("127.0.0.1:{}", reserve_port());
        pebble.launch(&no_dns, settings, variables);
        let mut proxy = Command::new("node");
        proxy.arg(root().join("tests/tests/api/https/acme/proxy.mjs"));
        let proxy =
            Service::start(proxy.arg(pebble.files.file("")).arg(pebble.directory.to_string()));
        let orders = Self { pebble, proxy, port, node: None };
        orders.inject(&Value::Null);
        orders
    }

    fn acme(&self) -> String {
        format!("acme = \"https://localhost:{}/dir\"\n", self.proxy.place)
    }

    fn config(&self, hosts: &[&str], source: &str) -> String {
        format!(
            "[[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:1\"\npublic = {hosts:?}\n\
             [https]\nlisten = \"127.0.0.1:{}\"\n{source}",
            self.port
        )
    }

    fn start(&mut self, hosts: &[&str], source: &str) {
        let [trusted, data] = ["cert.pem", "data"].map(|it| self.pebble.files.file(it));
        fs::create_dir(&data).unwrap();
        let serve = format!("SSL_CERT_FILE={trusted:?} NO_PROXY='*' exec \"$@\"");
        self.node =
            Some(Node::start_in(&data, &self.config(hosts, source), &["sh", "-c", &serve, "sh"]));
    }

    fn node(&mut self) -> &mut Node {
        self.node.as_mut().unwrap()
    }

    /// Replaces the proxy's fault.
    fn inject(&self, fault: &Value) {
        let [new, file] = ["new.json", "fault.json"].map(|it| self.pebble.files.file(it));
        fs::write(&new, fault.to_string()).unwrap();
        fs::rename(new, file).unwrap();
    }

    fn log(&self) -> String {
        self.node.as_ref().unwrap().log()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.pebble.files.file(name)).unwrap_or_default()
    }

    fn count(&self, file: &str, text: &str) -> usize {
        self.read(file).matches(text).count()
    }

    /// Waits until the node has logged this many failed attempts, and returns the line of the last.
    fn failure(&self, number: usize) -> String {
        until("an attempt fails", || {
            let log = self.log();
            log.lines()
                .filter(|it| it.contains("; trying again in"))
                .nth(number - 1)
                .map(str::to_owned)
        })
    }

    fn reload(&self) {
        self.node.as_ref().unwrap().reload();
    }

    fn works(&self, host: &str) -> bool {
        is_accepted(host, self.port, &self.pebble.files.file("root.pem"))
    }

    fn until_works(&self, host: &str) {
        until("the name has its certificate", || self.works(host).then_some(()));
    }

    fn issued(&self) -> usize {
        self.count("pebble.log", "Issued certificate")
    }
}

fn problem(kind: &str, detail: &str) -> Value {
    json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail })
}

#[test]
fn no_fault_after_finalization_costs_a_second_certificate() {
    let mut orders = Orders::new(&json!({}));
    let faults = [
        // The next attempt needs no finalization and would succeed, so it must wait for the restart.
        json!({
            "path": "/finalize-order", "forward": true, "status": 502, "body": "<html>",
            "headers": { "retry-after": "3600" },
        }),
        json!({ "path": "/my-order", "status": 500, "body": problem("serverInternal", "down") }),
        json!({ "path": "/my-order", "status": 403, "body": "blocked by a firewall" }),
        json!({ "path": "/certZ", "status": 503, "body": "" }),
        json!({ "path": "/certZ", "status": 404, "body": problem("malformed", "not replicated") }),
        json!({ "path": "/certZ", "status": 200, "body": "no PEM" }),
    ];
    orders.inject(&faults[0]);
    orders.start(&["shop.test"], &orders.acme());
    orders.failure(1);
    // Each restart also shows that the order is on disk.
    for fault in &faults[1..] {
        orders.node().kill();
        orders.inject(fault);
        let failures = orders.log().matches("; trying again in").count();
        orders.node().restart();
        orders.failure(failures + 1);
        assert_eq!(orders.count("requests", "/order-plz"), 1, "{fault}");
    }
    orders.inject(&Value::Null);
    orders.reload();
    orders.until_works("shop.test");
    assert_eq!((orders.issued(), orders.count("requests", "/order-plz")), (1, 1));
    assert!(!orders.node().data().join("certificates/shop.test.order").exists());
}

#[test]
fn a_slow_order_is_polled_until_it_is_done() {
    let mut orders = Orders::new(&json!({}));
    let processing = json!({ "status": "processing", "authorizations": [], "finalize": "" });
    orders.inject(&json!({ "path": "/my-order", "body": processing }));
    orders.start(&["shop.test"], &orders.acme());
    // An interval that keeps doubling allows only eight polls in two minutes.
    until("the node keeps polling", || {
        assert_eq!(orders.log().matches("trying again").count(), 0, "{}", orders.log());
        (orders.count("requests", "/my-order") > 8).then_some(())
    });
    orders.inject(&Value::Null);
    orders.until_works("shop.test");
    assert_eq!(orders.count("requests", "/order-plz"), 1);
}

#[test]
fn an_unfinished_order_is_not_polled_before_its_retry_after() {
    for (path, value, expected) in [
        ("/authZ", "200", "again in 200 s"),
        ("/chalZ", "Tue, 31 Dec 2999 23:59:59 GMT", "again in 600 s"),
        ("/finalize-order", "86400", "again in 600 s"),
    ] {
        let mut orders = Orders::new(&json!({}));
        orders.inject(&json!({ "path": path, "adds": { "retry-after": value } }));
        orders.start(&["shop.test"], &orders.acme());
        let line = orders.failure(1);
        assert!(line.contains(expected) && line.contains("still working"), "{line}");
        let requests = orders.read("requests");
        assert!(!requests.split_once(path).unwrap().1.contains("/my-order"), "{requests}");

        orders.node().kill();
        orders.inject(&Value::Null);
        orders.node().restart();
        orders.until_works("shop.test");
        assert_eq!(orders.count("requests", "/order-plz"), 1, "{path}");
    }
}

#[test]
fn an_account_has_the_operators_email_address() {
    let mut orders = Orders::new(&json!({}));
    orders.inject(&json!({
        "path": "/sign-me-up", "payload": "\"contact\":[]", "status": 400,
        "body": problem("malformed", "Accounts must have at least one contact."),
    }));
    orders.start(&["shop.test"], &orders.acme());
    let line = orders.failure(1);
    assert!(line.contains("set acme-email") && !line.contains("eab-key"), "{line}");

    let file = orders.node().data().join("cmtpd.toml");
    let check = |source: &str, email: &str| {
        let source = format!("{source}acme-email = {email:?}\n");
        fs::write(&file, orders.config(&["shop.test"], &source)).unwrap();
        Command::new(binary("cmtpd")).arg("check-config").arg(&file).output().unwrap()
    };
    for email in [
        "",
        "ops",
        "@a.test",
        "ops@",
        "ops@host",
        "o ps@a.test",
        "mailto:ops@a.test",
        "ops@a.test,b@a.test",
        "ops@a.test?cc=b",
    ] {
        let error = check(&orders.acme(), email).exited(1).err();
        assert!(error.contains("expected one address"), "{email}: {error}");
    }
    assert!(check("plain = true\n", "ops@a.test").exited(1).err().contains("needs acme"));
    // Pebble rejects a contact that is no `mailto` URL.
    check(&orders.acme(), "ada.l+tls@shop.test").succeeded();
    orders.reload();
    orders.until_works("shop.test");
}

#[test]
fn a_failed_challenge_names_its_fix_and_leads_to_a_new_order() {
    let mut orders = Orders::with_variables(&json!({}), &[]);
    orders.start(&["shop.test"], &orders.acme());
    for number in [1, 2] {
        let line = orders.failure(number);
        assert!(line.contains("must lead to this gateway"), "{line}");
    }
    assert!(orders.count("requests", "/order-plz") >= 2);
}

#[test]
fn a_challenge_that_fails_before_the_authority_responds_names_its_fix() {
    let mut orders = Orders::with_variables(&json!({}), &[]);
    let challenge = json!({
        "type": "tls-alpn-01", "url": "", "token": "", "status": "invalid",
        "error": problem("dns", "no such host"),
    });
    orders.inject(
        &json!({ "path": "/chalZ", "forward": true, "until": "set INVALID", "body": challenge }),
    );
    orders.start(&["shop.test"], &orders.acme());
    let line = orders.failure(1);
    assert!(line.contains("must lead to this gateway"), "{line}");
}

#[test]
fn an_order_that_is_unknown_or_too_old_is_replaced() {
    let mut orders = Orders::new(&json!({}));
    orders.inject(&json!({ "path": "/finalize-order", "status": 503, "body": "" }));
    orders.start(&["a.test", "b.test"], &orders.acme());
    let stored = orders.node().data().join("certificates");
    let [unknown, old] = ["a.test.order", "b.test.order"].map(|it| stored.join(it));
    orders.failure(2);
    orders.node().kill();
    let text = fs::read_to_string(&unknown).unwrap();
    fs::write(&unknown, text.replace("/my-order/", "/my-order/unknown")).unwrap();
    fs::File::open(old).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    orders.inject(&Value::Null);
    orders.node().restart();
    orders.until_works("a.test");
    orders.until_works("b.test");
    assert_eq!(orders.count("requests", "/order-plz"), 4);
}

#[test]
fn an_order_that_is_still_rejected_after_an_hour_is_replaced() {
    let mut orders = Orders::new(&json!({}));
    orders
        .inject(&json!({ "path": "/certZ", "status": 404, "body": problem("malformed", "gone") }));
    orders.start(&["shop.test"], &orders.acme());
    orders.failure(1);
    orders.node().kill();
    let stored = fs::File::open(orders.node().data().join("certificates/shop.test.order")).unwrap();
    stored.set_modified(SystemTime::now() - std::time::Duration::from_secs(7200)).unwrap();
    orders.node().restart();
    cmtp_tests::witness::until("the node orders again", || {
        (orders.count("requests", "/order-plz") == 2).then_some(())
    });
}

#[test]
fn names_that_hang_delay_no_other_and_share_its_account() {
    let mut orders = Orders::new(&json!({}));
    orders.inject(&json!({ "path": "/order-plz", "payload": "slow", "hang": true }));
    orders.start(&["a.slow.test", "b.slow.test", "z.test"], &orders.acme());
    orders.until_works("z.test");
    assert_eq!(orders.log().matches("trying again").count(), 0, "{}", orders.log());
    assert_eq!(orders.count("requests", "/sign-me-up"), 1);
}

#[test]
fn a_reload_ends_the_nodes_own_delay_but_not_the_authoritys() {
    let mut orders = Orders::new(&json!({}));
    orders.inject(&json!({ "path": "/dir", "status": 503, "body": "<html>" }));
    orders.start(&["a.test"], &orders.acme());
    assert!(orders.failure(1).contains("responded with 503"), "{}", orders.log());
    let reject = json!({ "path": "/order-plz", "status": 400, "body": problem("caa", "no") });
    orders.inject(&reject);
    // The last of these delays is far longer than the test waits.
    until("the delay is long", || {
        let failures = orders.log().matches("; trying again in").count();
        orders.reload();
        orders.failure(failures + 1);
        orders.log().contains("again in 2592 s").then_some(())
    });

    for (number, value) in ["7000", "Tue, 31 Dec 2999 23:59:59 GMT"].into_iter().enumerate() {
        orders.inject(&json!({
            "path": "/order-plz", "payload": format!("\"{}.test", ["a", "b"][number]), "status": 429,
            "headers": { "retry-after": value }, "body": problem("rateLimited", "too many"),
        }));
        let config = orders.config(&["a.test", "b.test"][..=number], &orders.acme());
        fs::write(orders.node().data().join("cmtpd.toml"), config).unwrap();
        orders.reload();
        let expected = ["again in 7000 s", "again in 86400 s"][number];
        until(expected, || orders.log().contains(expected).then_some(()));
    }
    assert!(orders.log().contains("429 Too Many Requests: too many"));
    orders.inject(&Value::Null);
    let config = orders.config(&["a.test", "b.test", "c.test"], &orders.acme());
    fs::write(orders.node().data().join("cmtpd.toml"), config).unwrap();
    orders.reload();
    orders.until_works("c.test");
    assert!(!orders.read("pebble.log").contains("a.test") && orders.issued() == 1);
}

#[test]
fn only_a_closed_account_is_replaced() {
    let mut orders = Orders::new(&json!({}));
    let reject = |detail| json!({ "path": "/order-plz", "status": 403, "body": problem("unauthorized", detail) });
    orders.inject(&reject("this name is not yours"));
    orders.start(&["shop.test"], &orders.acme());
    let account = orders.node().data().join("certificates/acme-account");
    let line = orders.failure(1);
    assert!(line.contains(&format!("remove {}", account.display())), "{line}");
    let first = fs::read(&account).unwrap();
    orders.inject(&reject("Account has been deactivated"));
    until("the account is gone", || (!account.exists()).then_some(()));
    orders.inject(&Value::Null);
    orders.reload();
    orders.until_works("shop.test");
    assert_ne!(fs::read(&account).unwrap(), first);
}

#[test]
fn a_revocation_is_retried_after_a_restart_and_a_further_rotation() {
    // [NKY-13]
    let mut orders = Orders::new(&json!({}));
    orders.start(&["shop.test"], &orders.acme());
    orders.until_works("shop.test");
    // The authority revokes, but its response is lost.
    orders.inject(&json!({ "path": "/revoke-cert", "forward": true, "status": 502, "body": "" }));
    for obtained in [2, 3] {
        orders.node().cmtpd(&["keys", "rotate", "--now"]).succeeded();
        until("the certificate is replaced", || {
            (orders.log().matches("obtained a certificate").count() == obtained).then_some(())
        });
    }
    until("a revocation fails", || orders.log().contains("can't revoke").then_some(()));
    orders.node().kill();
    orders.inject(&Value::Null);
    orders.node().restart();
    until("both accounts are closed", || {
        (orders.log().matches("closed the former ACME account").count() == 2).then_some(())
    });
    assert_eq!(orders.log().matches("revoked the replaced certificate").count(), 2);
    assert!(orders.works("shop.test"));
}

#[test]
fn an_account_is_bound_to_the_operators() {
    // Its Base64 has the characters in which the two alphabets differ.
    let key = [0xfb, 0xff, 0xfe, 7].repeat(8);
    let keys = json!({ "kid-1": data_encoding::BASE64URL_NOPAD.encode(&key) });
    let mut orders = Orders::new(
        &json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": keys }),
    );
    orders.start(&["shop.test"], &orders.acme());
    assert!(orders.failure(1).contains("set eab-key-id and eab-key-file"), "{}", orders.log());

    // The path is relative to the configuration file.
    let source = orders.acme() + "eab-key-id = \"kid-1\"\neab-key-file = \"eab.key\"\n";
    let (config, data) = (orders.config(&["shop.test"], &source), orders.node().data().to_owned());
    fs::write(data.join("cmtpd.toml"), config).unwrap();
    let check = |content: &str| {
        fs::write(data.join("eab.key"), content).unwrap();
        let mut check = Command::new(binary("cmtpd"));
        check.arg("check-config").arg(data.join("cmtpd.toml")).output().unwrap()
    };
    for content in ["", "key: secret!"] {
        let error = check(content).exited(1).err();
        assert!(error.contains("in Base64") && !error.contains("secret!"), "{error}");
    }
    check(keys["kid-1"].as_str().unwrap()).succeeded();
    check(&data_encoding::BASE64_MIME.encode(&key)).succeeded();
    let spent = problem("malformed", "The account is not awaiting external account binding");
    orders.inject(&json!({ "path": "/sign-me-up", "status": 400, "body": spent }));
    orders.reload();
    until("the node names the fix", || {
        orders.log().contains("may be spent, so get a new one").then_some(())
    });
    orders.inject(&Value::Null);
    orders.reload();
    orders.until_works("shop.test");
}

#[test]
fn switching_between_files_and_acme_fails_no_name() {
    let mut orders = Orders::new(&json!({}));
    let root = Authority::root("root", VALID);
    let issuer = root.intermediate("issuer", VALID);
    let [file, own_root] = ["own.pem", "own-root.pem"].map(|it| orders.pebble.files.file(it));
    fs::write(&own_root, &root.pem).unwrap();
    fs::write(&file, issuer.chain(&["shop.test"], VALID)).unwrap();
    let files = format!("cert = {file:?}\nkey = {file:?}\n");
    orders.start(&["shop.test"], &files);
    let config_file = orders.node().data().join("cmtpd.toml");

    // The authority sends no intermediates.
    orders.inject(&json!({ "path": "/certZ", "forward": true }));
    fs::write(&config_file, orders.config(&["shop.test"], &orders.acme())).unwrap();
    orders.reload();
    until("the new certificate is held back", || {
        let is_held_back = orders.log().contains("new certificate has no intermediates");
        assert!(is_accepted("shop.test", orders.port, &own_root));
        is_held_back.then_some(())
    });
    orders.inject(&Value::Null);
    orders.reload();
    orders.until_works("shop.test");
    assert_eq!(orders.issued(), 1);

    fs::write(&file, issuer.chain(&["other.test"], VALID)).unwrap();
    fs::write(&config_file, orders.config(&["shop.test"], &files)).unwrap();
    orders.reload();
    until("the files are held back", || orders.log().contains("not for shop.test").then_some(()));
    assert!(orders.works("shop.test"));
}
