//! Rolling restarts of two nodes behind HAProxy, with the configuration of the manual.

use std::fs;
use std::io::BufReader;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, Running, reserve_port, root};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{Connection, Pem};
use crate::api::https::{CONFIG, Public, with};

/// The clients of a load balancer.
struct Clients<'a> {
    port: u16,
    key: &'a str,
    pem: &'a Pem,
    is_over: AtomicBool,
}

/// Ends the load, also if the test fails.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Clients<'_> {
    /// Calls over HTTP/1.1 with keep-alive, and never retries. Returns the status or the error of each call.
    fn http1(&self, method: &str) -> Vec<String> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&self.pem.0).unwrap()).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider().into();
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth());
        let connect = || {
            let tls = ClientConnection::new(Arc::clone(&config), "localhost".try_into().unwrap());
            let stream = Connection::to(&format!("127.0.0.1:{}", self.port)).0.into_inner();
            Connection(BufReader::new(StreamOwned::new(tls.unwrap(), stream)))
        };
        let call = with(self.key, &format!("{method} /"));
        let call = if method == "POST" { call.body(vec![7; 1000]) } else { call };
        let mut connection = None;
        let mut results = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let response = connection.get_or_insert_with(connect).call(&call);
            if !response.as_ref().is_ok_and(|it| it.values("connection").is_empty()) {
                connection = None;
            }
            results.push(response.map_or_else(|it| it.to_string(), |it| it.status().to_string()));
        }
        results
    }

    /// Like [`Self::http1`], with curl over HTTP/2, from the address 127.0.0.2.
    fn http2(&self, method: &str) -> Vec<String> {
        let mut results = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let mut curl = Command::new("curl");
            curl.args(["-s4", "--http2", "--interface", "127.0.0.2", "-X", method]);
            curl.args(["--oauth2-bearer", self.key, "-w", "%{stderr}%{http_code}\n"]);
            curl.args(["-H", "x-forwarded-for: 203.0.113.9", "--cacert"]).arg(&self.pem.0);
            curl.arg(format!("https://localhost:{}/[1-200]", self.port));
            results.extend(curl.output().unwrap().err().lines().map(str::to_owned));
        }
        results
    }
}

/// Returns the code blocks of the manual in this language.
fn examples(language: &str) -> Vec<String> {
    let manual = fs::read_to_string(root().join("docs/gateway/load-balancers.md")).unwrap();
    let start = format!("```{language}\n");
    manual.split(&start).skip(1).map(|it| it.split("```").next().unwrap().to_owned()).collect()
}

/// Runs the manual's example with this number.
fn restart_both_nodes(example: usize) {
    let pem = Pem::new();
    let settings = &examples("toml")[example];
    let base = if settings.contains("plain") { CONFIG.to_owned() } else { pem.config() };
    let is_for_balancers = |line: &&str| line.starts_with("prox") || line.starts_with("stop");
    let settings: Vec<_> = settings.lines().filter(is_for_balancers).collect();
    let config = base + &settings.join("\n").replace("10.0.0.2", "127.0.0.1");
    let mut nodes = [(); 2].map(|()| Public::with_config(&config, None));
    let [first, second] =
        nodes.each_ref().map(|it| it.scene.node.data().join("doors/shop/api-keys.json"));
    fs::copy(first, second).unwrap();

    let port = reserve_port();
    let blocks = examples("haproxy");
    // Retries could hide a failure.
    let haproxy = format!("{}    retries 0\n{}", blocks[0], blocks[example + 1])
        .replace("bind :443", &format!("bind 127.0.0.1:{port}"))
        .replace("/etc/haproxy/api.pem", pem.0.to_str().unwrap())
        .replace("10.0.0.11:8443", &nodes[0].door.address)
        .replace("10.0.0.12:8443", &nodes[1].door.address)
        // One node gets version 1 of the PROXY protocol.
        .replacen("send-proxy-v2", "send-proxy", 1);
    let file = nodes[0].scene.home.file("haproxy.cfg");
    fs::write(&file, haproxy).unwrap();
    let mut command = Command::new("/usr/sbin/haproxy");
    let _haproxy = Running::start(command.arg("-db").arg("-f").arg(&file).stdout(Stdio::null()));
    until("HAProxy listens", || TcpStream::connect(("127.0.0.1", port)).ok());

    let key = nodes[0].key.clone();
    let clients = &Clients { port, key: &key, pem: &pem, is_over: AtomicBool::new(false) };
    let mut arrived = Vec::new();
    let results: Vec<String> = thread::scope(|scope| {
        let end = EndOnDrop(&clients.is_over);
        let start = |method| {
            [scope.spawn(move || clients.http1(method)), scope.spawn(move || clients.http2(method))]
        };
        let threads = ["GET", "POST", "GET", "POST"].map(start);
        for number in [Some(0), Some(1), Some(0), Some(1), None] {
            for node in &nodes {
                arrived.extend(node.scene.upstream.take());
                let wanted = arrived.len() + 100;
                until("the node gets calls", || {
                    arrived.extend(node.scene.upstream.take());
                    (arrived.len() > wanted).then_some(())
                });
            }
            if let Some(node) = number.map(|number: usize| &mut nodes[number].scene.node) {
                node.stop();
                node.restart();
            }
        }
        drop(end);
        threads.into_iter().flatten().flat_map(|it| it.join().unwrap()).collect()
    });
    arrived.extend(nodes.iter().flat_map(|it| it.scene.upstream.take()));
    let failed: Vec<_> = results.iter().filter(|it| *it != "200").collect();
    let writes = arrived.iter().filter(|it| it.line.starts_with("POST")).count();
    println!("{} calls, {writes} of them writes; {} failed", results.len(), failed.len());
    assert!(failed.is_empty(), "{:?}", &failed[..failed.len().min(20)]);
    assert_eq!(arrived.len(), results.len());
    for log in nodes.iter().map(Public::log) {
        assert!(log.contains("from=127.0.0.2 ") && !log.contains("203.0.113.9"));
    }
}

#[test]
#[ignore = "tests/run apps"]
fn a_rolling_restart_behind_haproxy_in_http_mode_fails_no_call() {
    restart_both_nodes(0);
}

#[test]
#[ignore = "tests/run apps"]
fn a_rolling_restart_behind_haproxy_in_tcp_mode_fails_no_call() {
    restart_both_nodes(1);
}
