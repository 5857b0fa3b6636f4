//! A node whose way out is an HTTP proxy.
//!
//! The address 0.0.0.0 reaches this machine, but does not count as loopback.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use cmtp_tests::authority::Authority;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::issuer::issuer;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, assert_has, reserve_port};

use crate::api::https::{CONFIG, Public, add_key};
use crate::api::scene::Scene;
use crate::api::upstream::Upstream;

/// A proxy that relays to the local port of the target, if it gets the password `s@%41`.
struct Proxy {
    port: u16,
    targets: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port(), targets: Arc::default() };
        let targets = Arc::clone(&proxy.targets);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let targets = Arc::clone(&targets);
                thread::spawn(move || relay(client, &targets));
            }
        });
        proxy
    }

    fn variable(&self, password: &str) -> String {
        format!("HTTPS_PROXY={}", self.url(password))
    }

    fn url(&self, password: &str) -> String {
        format!("http://node:{password}@127.0.0.1:{}", self.port)
    }

    fn has_relayed(&self, port: u16) -> bool {
        self.targets.lock().unwrap().iter().any(|it| it.ends_with(&format!(":{port}")))
    }
}

fn relay(mut client: TcpStream, targets: &Mutex<Vec<String>>) -> io::Result<u64> {
    let mut reader = BufReader::new(client.try_clone()?);
    let head =
        Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
    if !head.iter().any(|it| it.ends_with("Basic bm9kZTpzQCU0MQ==")) {
        return client.write_all(b"HTTP/1.1 407 Who\r\n\r\n").map(|()| 0);
    }
    let url = head[0].split(' ').nth(1).unwrap();
    let target = url.trim_start_matches("http://").split('/').next().unwrap();
    // As Squid does for every port but that of HTTPS.
    if head[0].starts_with("CONNECT plain.invalid:") {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").map(|()| 0);
    }
    targets.lock().unwrap().push(target.to_owned());
    let mut server =
        TcpStream::connect(format!("127.0.0.1:{}", target.rsplit(':').next().unwrap()))?;
    match head[0].starts_with("CONNECT ") {
        true => client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n")?,
        false => write!(server, "{}\r\n\r\n", head.join("\r\n"))?,
    }
    let mut from_server = server.try_clone()?;
    thread::spawn(move || io::copy(&mut from_server, &mut client));
    io::copy(&mut reader, &mut server)
}

/// Starts a node whose only proxy settings are `variables`. The provider has the name `host`.
fn start(before: &str, route: &str, host: &str, variables: &[&str]) -> Public {
    let (upstream, home, port) = (Upstream::start(), Home::new(), reserve_port());
    let config = CONFIG
        .replace("UPSTREAM", &upstream.url().replace("127.0.0.1", host))
        .replace("[https]", &format!("plain = true\n{route}\n[https]"))
        .replace("PORT", &port.to_string());
    let mut wrapper = vec!["env".to_owned()];
    for name in ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        wrapper.extend([format!("-u{name}"), format!("-u{}", name.to_lowercase())]);
    }
    wrapper.extend(variables.iter().map(|it| (*it).to_owned()));
    let node =
        Node::start_at(&home.file("data"), &(before.to_owned() + &config), "127.0.0.1:0", wrapper);
    let (key, door) = (add_key(&node, &["ada"]), ApiDoor::in_node(&node, port, home.file("")));
    Public { scene: Scene { node, upstream, home }, door, key }
}

/// It must be decoded exactly once.
const PASSWORD: &str = "s@%2541";
const OPT_IN: &str = "CMTPD_USE_PROXY=true";
const EXTERNAL: &str = "external = true";

#[test]
fn the_proxy_looks_up_a_providers_name_and_its_rejection_is_explained() {
    let proxy = Proxy::start();
    let public = start("", EXTERNAL, "provider.invalid", &[OPT_IN, &proxy.variable("s%40%2541")]);
    public.proof(&public.link(&public.call("POST /chat").body("hello")));
    let arrived = public.scene.upstream.take_one();
    assert!(arrived.header("host").starts_with("provider.invalid:"), "{arrived}");
    assert!(arrived.values("proxy-authorization").is_empty());

    let public = start("", EXTERNAL, "provider.invalid", &[OPT_IN, &proxy.variable("a@mistyped")]);
    let response = public.send(&public.call("POST /chat"));
    assert!(response.status() == 503 && response.problem()["outcome-unknown"].is_null());
    let log = public.scene.node.await_log("proxy authorization required");
    assert_has(&log, &["CONNECT provider.invalid:"]);
    public.assert_log_lacks("mistyped");
}

#[test]
fn a_timestamp_passes_a_proxy_that_opens_no_tunnel() {
    let proxy = Proxy::start();
    let authority = Authority::start();
    let url = authority.url().replace("127.0.0.1", "plain.invalid");
    let before = format!("timestamp = {{ url = \"{url}\", interval-ms = 1000 }}\n");
    let public = start(&before, "", "127.0.0.1", &[&proxy.variable(PASSWORD)]);
    assert_eq!(public.send(&public.call("GET /")).status(), 200);
    until("the authority has a request", || authority.requests().pop());
}

#[test]
fn one_rule_chooses_the_proxy_for_providers_keys_timestamps_and_s3() {
    const SOCKS: &str = "ALL_PROXY=socks5://ADDRESS";
    // `PROXY` and `ADDRESS` are the proxy's. Only the timestamp authority and the provider have http:// URLs.
    for (route, variables, expected) in [
        (EXTERNAL, &[OPT_IN][..], [true; 4]),
        ("", &[OPT_IN], [false, true, true, true]),
        (EXTERNAL, &[], [false, false, true, true]),
        (EXTERNAL, &["CMTPD_USE_PROXY=false"], [false, false, true, true]),
        (EXTERNAL, &[OPT_IN, "HTTP_PROXY=PROXY", SOCKS], [true; 4]),
        (EXTERNAL, &[OPT_IN, "HTTPS_PROXY=", "all_proxy=PROXY"], [true; 4]),
        (EXTERNAL, &[OPT_IN, "HTTPS_PROXY=", "HTTP_PROXY=PROXY"], [true, true, true, false]),
        (EXTERNAL, &[OPT_IN, "NO_PROXY=0.0.0.0/8", SOCKS], [false; 4]),
        (EXTERNAL, &[OPT_IN, "NO_PROXY=", "no_proxy=localhost, 0.0.0.0"], [false; 4]),
        (EXTERNAL, &[OPT_IN, "NO_PROXY=*"], [false; 4]),
        (EXTERNAL, &[OPT_IN, "NO_PROXY=10.0.0.0/8,corp.example"], [true; 4]),
    ] {
        let proxy = Proxy::start();
        let url = format!("={}", proxy.url(PASSWORD));
        let address = format!("127.0.0.1:{}", proxy.port);
        let all = ["HTTPS_PROXY=PROXY"].iter().chain(variables);
        let all =
            Vec::from_iter(all.map(|it| it.replace("=PROXY", &url).replace("ADDRESS", &address)));
        let (public, servers) = start_with_servers(route, &all);
        assert_eq!(public.send(&public.call("GET /")).status(), 200);
        for server in &servers {
            until("the node connects", || server.accept().ok());
        }
        let [keys, stamps, s3] = servers.each_ref().map(|it| it.local_addr().unwrap().port());
        let api = public.scene.upstream.url().rsplit(':').next().unwrap().parse().unwrap();
        let relayed = [api, keys, stamps, s3].map(|port| proxy.has_relayed(port));
        assert_eq!(relayed, expected, "{route} {variables:?}");
    }
}

#[test]
fn an_unusable_proxy_fails_each_request() {
    let socks = Proxy::start().url("sesame").replace("http:", "socks5:");
    let variables = [OPT_IN.to_owned(), format!("ALL_PROXY={socks}")];
    let (public, servers) = start_with_servers(EXTERNAL, &variables);
    assert_eq!(public.send(&public.call("GET /")).status(), 503);
    for subject in ["upstream", "issuer", "timestamp", "archive"] {
        let explains = |line: &str| line.contains(subject) && line.contains("ALL_PROXY is not");
        until(subject, || public.log().lines().any(explains).then_some(()));
    }
    assert!(servers.iter().all(|it| it.accept().is_err()));
    public.assert_log_lacks("sesame");
}

/// Starts a node, and returns the sockets of its identity provider, its timestamp authority and its S3.
fn start_with_servers(route: &str, variables: &[String]) -> (Public, [TcpListener; 3]) {
    let servers = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    for server in &servers {
        server.set_nonblocking(true).unwrap();
    }
    let [keys, stamps, s3] = servers.each_ref().map(|it| it.local_addr().unwrap().port());
    let before = format!(
        "timestamp = {{ url = \"http://0.0.0.0:{stamps}/tsr\", interval-ms = 1000 }}\n\
         archive = {{ url = \"s3://records/node\", interval-ms = 50 }}\n{}",
        issuer(&format!("https://0.0.0.0:{keys}/keys"))
    );
    let endpoint = format!("AWS_ENDPOINT_URL=https://0.0.0.0:{s3}");
    let mut all = vec!["AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b", &endpoint];
    all.push("CMTPD_SKIP_ARCHIVE_CHECK=true");
    all.extend(variables.iter().map(String::as_str));
    (start(&before, route, "0.0.0.0", &all), servers)
}
