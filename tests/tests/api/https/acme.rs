//! Certificates from Pebble, Let's Encrypt's test server.

mod faults;

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::process::Command;

use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, Running, reserve_port, stdout_of};
use serde_json::{Value, json};

use super::super::upstream::Upstream;
use super::add_key;

/// Pebble and its DNS server, which resolves every name to this machine.
struct Pebble {
    /// Has the certificate of Pebble's own port.
    files: DoorState,
    directory: u16,
    management: u16,
    running: Vec<Running>,
}

impl Pebble {
    fn new() -> Self {
        Self {
            files: DoorState::new("pebble"),
            directory: reserve_port(),
            management: reserve_port(),
            running: Vec::new(),
        }
    }

    /// Starts to issue certificates for 15 seconds, which it validates on `port`.
    fn start(&mut self, port: u16) {
        let [dns, dns_management] = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port()));
        let mut resolver = Command::new("pebble-challtestsrv");
        resolver.args([
            "-dns01",
            &dns,
            "-management",
            &dns_management,
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
            "-defaultIPv6=",
        ]);
        self.running.push(Running::start(&mut resolver));
        self.launch(&dns, &json!({ "tlsPort": port, "certificateValidityPeriod": 15 }), &[]);
    }

    /// Starts Pebble alone, with further settings and environment variables.
    fn launch(&mut self, dns: &str, settings: &Value, variables: &[(&str, &str)]) {
        let mut config = json!({
            "listenAddress": format!("127.0.0.1:{}", self.directory),
            "managementListenAddress": format!("127.0.0.1:{}", self.management),
            "certificate": self.files.file("cert.pem"), "privateKey": self.files.file("key.pem"),
            "httpPort": reserve_port(),
        });
        config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        fs::write(self.files.file("pebble.json"), json!({ "pebble": config }).to_string()).unwrap();
        let mut pebble = Command::new("pebble");
        pebble.args(["-dnsserver", dns, "-config"]).arg(self.files.file("pebble.json"));
        pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        pebble.envs(variables.iter().copied());
        pebble.stdout(fs::File::create(self.files.file("pebble.log")).unwrap());
        self.running.push(Running::start(&mut pebble));
        let mut root = Command::new("curl");
        root.args([
            "-sfk",
            "--noproxy",
            "*",
            &format!("https://127.0.0.1:{}/roots/0", self.management),
            "-o",
        ]);
        root.arg(self.files.file("root.pem"));
        until("Pebble has its root", || root.status().unwrap().success().then_some(()));
        // Pebble opens its two ports independently.
        until("Pebble listens", || TcpStream::connect(("127.0.0.1", self.directory)).ok());
    }
}

#[test]
fn a_certificate_is_issued_and_renewed_under_load() {
    let (upstream, mut pebble, port) = (Upstream::start(), Pebble::new(), reserve_port());
    let trusted = pebble.files.file("cert.pem");
    let serve = format!(
        "SSL_CERT_FILE={trusted:?} NO_PROXY='*' exec \"$@\" --api shop={} --https shop.test --acme https://localhost:{}/dir",
        upstream.url(),
        pebble.directory
    );
    let config = format!("[https]\nlisten = \"127.0.0.1:{port}\"\nrate = 100000\n");
    let mut node = Node::start_wrapped(&config, &["sh", "-c", &serve, "sh"]);
    let logs = |node: &Node, text: &str, times: usize| {
        (node.log().matches(text).count() >= times).then_some(())
    };
    // The node starts while the authority is down.
    until("the node warns", || logs(&node, "can't get a certificate", 1));
    pebble.start(port);
    until("the node has a certificate", || logs(&node, "obtained a certificate", 1));

    let (key, root) = (add_key(&node, &["ada"]), pebble.files.file("root.pem"));
    let curl = |host: &str| {
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "--oauth2-bearer",
            &key,
            "--resolve",
            &format!("{host}:{port}:127.0.0.1"),
        ]);
        curl.args([
            "--parallel",
            "--http1.1",
            "-H",
            "connection: close",
            "--no-sessionid",
            "-w",
            " %{http_code}\n",
        ]);
        curl.arg("--cacert").arg(&root).arg(format!("https://{host}:{port}/[1-10]"));
        curl
    };
    let (stored, mut seen) = (node.data().join("certificates/shop.test.pem"), BTreeSet::new());
    while seen.len() < 2 {
        seen.insert(fs::read(&stored).unwrap());
        assert_eq!(stdout_of(&mut curl("shop.test")).matches(" 200\n").count(), 10);
    }
    assert_eq!(stdout_of(curl("other.test").arg("-k")).matches(" 421\n").count(), 10);
    assert!(!fs::read_to_string(pebble.files.file("pebble.log")).unwrap().contains("other.test"));

    // [NKY-13] A thief has the account's key too.
    let account = || fs::read(node.data().join("certificates/acme-account")).unwrap();
    let (stolen, stamp) = (account(), || fs::read(&stored).unwrap()[..34].to_vec());
    let before = stamp();
    node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    until("a new account has a certificate", || (stamp() != before).then_some(()));
    assert_ne!(account(), stolen);
    until("the old account is closed", || logs(&node, "closed the former ACME account", 1));

    pebble.running.clear();
    node.kill();
    node.restart();
    assert_eq!(stdout_of(curl("shop.test").arg("-k")).matches(" 200\n").count(), 10);
}
