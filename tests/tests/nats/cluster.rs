//! A cluster of NATS servers that restart or die.

use std::cell::Cell;
use std::collections::HashSet;
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use async_nats::{Client, Message};
use bytes::Bytes;
use cmtp_spec::Status;
use cmtp_tests::{NatsServer, reserve_port, until};
use futures::future::join_all;
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::block_in_place;

use super::reach::{certificates, is_connected};
use super::scene::{listen, plain_route};
use super::site::{Site, outcome, plain};

struct Cluster {
    servers: Vec<NatsServer>,
    /// The monitoring port of each server.
    monitors: Vec<u16>,
    _folder: TempDir,
}

impl Cluster {
    /// Starts a server for each of `configs`, which is added to its configuration.
    async fn start(configs: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ports: Vec<_> = configs.iter().map(|_| reserve_port()).collect();
        let monitors: Vec<_> = configs.iter().map(|_| reserve_port()).collect();
        let routes: Vec<_> = ports.iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        let start = |at: usize| {
            // The notice outlasts the test, so that no server closes a connection by itself.
            let config = format!(
                "http: 127.0.0.1:{}\nlame_duck_grace_period: \"10m\"\nlame_duck_duration: \"20m\"\n\
                 cluster {{ name: c, listen: 127.0.0.1:{}, pool_size: -1, routes: {routes:?} }}\n{}",
                monitors[at], ports[at], configs[at]
            );
            let file = folder.path().join(format!("{at}.conf"));
            std::fs::write(&file, config).unwrap();
            NatsServer::start_with(&["-c", file.to_str().unwrap()])
        };
        let servers = (0..configs.len()).map(start).collect();
        let cluster = Self { servers, monitors, _folder: folder };
        cluster.formed().await;
        cluster
    }

    /// Waits until each server announces all servers. A single server announces none.
    async fn formed(&self) {
        for at in 0..self.servers.len() {
            let announced =
                || self.page(at, "/varz")["connect_urls"].as_array().map_or(1, Vec::len);
            until("the cluster forms", async || announced() == self.servers.len()).await;
        }
    }

    /// Waits until a request to this server reaches the service.
    async fn reaches_service(&self, at: usize) {
        let client = async_nats::connect(&self.servers[at].url).await.unwrap();
        until("the service replies", async || client.request("svc", "".into()).await.is_ok()).await;
    }

    /// Returns the number of connections that the node has to this server.
    fn node_connections(&self, at: usize) -> usize {
        self.connections_named(at, "cmtpd")
    }

    fn connections_named(&self, at: usize, name: &str) -> usize {
        let page = self.page(at, "/connz");
        let connections = page["connections"].as_array().unwrap();
        connections.iter().filter(|it| it["name"] == name).count()
    }

    fn page(&self, at: usize, path: &str) -> Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.monitors[at])).unwrap();
        // HTTP/1.0 has no chunks.
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        let response = read_to_string(stream).unwrap();
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    }
}

/// An echo service on `svc` that records its requests, and holds those that start with `hold`.
struct Service {
    client: Client,
    requests: Arc<Mutex<Vec<Message>>>,
}

impl Service {
    async fn start(server: &NatsServer) -> Self {
        let client = async_nats::connect(&server.url).await.unwrap();
        let requests = Arc::<Mutex<Vec<Message>>>::default();
        let record = Arc::clone(&requests);
        listen(&client, "svc", move |client, request| {
            record.lock().unwrap().push(request.clone());
            async move {
                if !request.payload.starts_with(b"hold") {
                    client.publish(request.reply.unwrap(), request.payload).await.unwrap();
                }
            }
        })
        .await;
        Self { client, requests }
    }

    /// Waits for the request with this body.
    async fn received(&self, body: &str) -> Message {
        let find = || self.requests.lock().unwrap().iter().find(|it| it.payload == body).cloned();
        until("the request arrives", async || find().is_some()).await;
        find().unwrap()
    }

    async fn reply(&self, request: Message) {
        self.client.publish(request.reply.unwrap(), request.payload).await.unwrap();
    }

    /// Checks that no write arrived twice. Their bodies end with a digit.
    fn assert_no_write_ran_twice(&self) {
        let mut seen = HashSet::<Bytes>::new();
        for Message { payload, .. } in self.requests.lock().unwrap().iter() {
            let is_write = payload.last().is_some_and(u8::is_ascii_digit);
            assert!(!is_write || seen.insert(payload.clone()), "{payload:?}");
        }
    }
}

async fn write_succeeds(site: &Site, body: &str) {
    let answer = site.call("0xSW:svc", body).await;
    assert_eq!(answer.status(), Status::OK, "{body}: {:?}\n{}", answer.detail(), site.log());
    assert_eq!(answer.body().unwrap(), body);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_fails_no_write_and_repeats_none() {
    // [NAT-27] [NAT-28]
    // The service has a fourth server, which stays up. The node prefers the three in its URL.
    let mut cluster = Cluster::start(&[""; 4]).await;
    let service = Service::start(&cluster.servers[3]).await;
    for at in 0..3 {
        cluster.reaches_service(at).await;
    }
    let urls: Vec<_> = cluster.servers[..3].iter().map(|it| it.url.as_str()).collect();
    let site = Site::new(&urls.join(","), &plain("svc")).await;
    let is_done = Cell::new(false);
    let count = Cell::new(0);
    let writers = join_all((0..3).map(|_| async {
        while !is_done.get() {
            write_succeeds(&site, &count.replace(count.get() + 1).to_string()).await;
        }
    }));
    let restarts = async {
        for at in 0..3 {
            // A server without clients would exit at once, and its monitoring port with it.
            let _client = async_nats::connect(&cluster.servers[at].url).await.unwrap();
            cluster.servers[at].signal("USR2");
            until("the node leaves", async || cluster.node_connections(at) == 0).await;
            cluster.servers[at].kill();
            block_in_place(|| cluster.servers[at].restart());
            cluster.formed().await;
            cluster.reaches_service(at).await;
        }
        is_done.set(true);
    };
    write_succeeds(&site, "first").await;
    tokio::join!(writers, restarts);
    service.assert_no_write_ran_twice();
    assert!(site.page("/metrics").contains("cmtpd_bus_double_replies_total 0\n"));
    until("nothing is wrong", async || site.page("/healthz") == "ok\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_connections_run_an_inner_call_once() {
    // [INR-12]
    let cluster = Cluster::start(&[""; 2]).await;
    let service = Service::start(&cluster.servers[1]).await;
    listen(&service.client, "shop", async |client, request| {
        let via = request.headers.as_ref().unwrap().get("cmtp-via").unwrap();
        // A call may be lost with the old connection.
        let inner = client.request(format!("{via}svc"), request.payload).await;
        let body = inner.map(|it| it.payload).unwrap_or_default();
        client.publish(request.reply.unwrap(), body).await.unwrap();
    })
    .await;
    let routes = "[[route]]\napi = 'shop'\nto = 'nats:shop'\ncalls = ['svc']\n\
                  [[route]]\napi = 'svc'\nto = 'nats:svc'\n";
    let site = Site::new(&cluster.servers[0].url, routes).await;
    let count = Cell::new(0);
    let order = async || {
        let body = count.replace(count.get() + 1).to_string();
        site.call("0xSW:shop", &body).await.body().is_some_and(|it| it == body)
    };
    until("an order passes", async || order().await).await;
    // A server without clients would exit at once, and its monitoring port with it.
    let _client = async_nats::connect(&cluster.servers[0].url).await.unwrap();
    cluster.servers[0].signal("USR2");
    until("an order passes on the new connection alone", async || {
        let has_left = cluster.connections_named(0, "cmtpd inner calls") == 0;
        order().await && has_left
    })
    .await;
    service.assert_no_write_ran_twice();
}

#[tokio::test(flavor = "multi_thread")]
async fn write_outlives_its_server() {
    // [NAT-27] [NAT-28]
    for has_notice in [false, true] {
        let mut cluster = Cluster::start(&[""; 2]).await;
        let service = Service::start(&cluster.servers[1]).await;
        cluster.reaches_service(0).await;
        let routes = plain("svc") + &plain_route("brief", "svc", "timeout-ms = 3000");
        let site = Site::new(&cluster.servers[0].url, &routes).await;
        let failure = async {
            let request = service.received("hold 1").await;
            service.received("hold 2").await;
            if has_notice {
                cluster.servers[0].signal("USR2");
                until("the node connects", async || cluster.node_connections(1) == 1).await;
                assert_eq!(cluster.node_connections(0), 1);
            }
            cluster.servers[0].kill();
            until("the node connects", async || cluster.node_connections(1) == 1).await;
            site.until("0xS:brief", Status::OK).await;
            service.reply(request).await;
        };
        let (unanswered, (), ()) = tokio::join!(
            site.call("0xSW:brief", "hold 2"),
            write_succeeds(&site, "hold 1"),
            failure
        );
        assert_eq!(
            (unanswered.status(), outcome(&unanswered)),
            (Status::DEADLINE_EXCEEDED, "unknown")
        );
        service.assert_no_write_ran_twice();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_server_stays_in_use_after_its_notice() {
    // [NAT-28]
    let cluster = Cluster::start(&[""]).await;
    let _service = Service::start(&cluster.servers[0]).await;
    let site = Site::new(&cluster.servers[0].url, &plain("svc")).await;
    write_succeeds(&site, "before").await;
    cluster.servers[0].signal("USR2");
    site.healthy("shutting down").await;
    write_succeeds(&site, "after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discovered_servers_outlive_an_outage() {
    // [NAT-29]
    let folder = tempfile::tempdir().unwrap();
    // The servers announce IP addresses, which the certificate does not have.
    certificates(folder.path(), "localhost");
    let path = folder.path().display();
    let tls =
        format!("tls {{ cert_file: \"{path}/server.pem\", key_file: \"{path}/server.key\" }}");
    for (config, options) in [("", String::new()), (tls.as_str(), format!("?ca={path}/ca.pem"))] {
        let mut cluster = Cluster::start(&[config; 2]).await;
        let url = cluster.servers[0].url.replace("127.0.0.1", "localhost") + &options;
        let site = Site::new(&url, &plain("svc")).await;
        is_connected(&site).await;
        cluster.servers.iter_mut().for_each(NatsServer::kill);
        site.healthy("os error").await;
        block_in_place(|| cluster.servers[1].restart());
        until("nothing is wrong", async || site.page("/healthz") == "ok\n").await;
        is_connected(&site).await;
        // A reload does not lose the server.
        site.reload("nats:svc", "nats:other");
        until("the new route is connected", async || {
            let answer = site.call("0xS:svc", "x").await;
            answer.detail().is_some_and(|it| it.contains("its subject is other"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_url_lets_writes_finish_and_forgets_discovered_servers() {
    let cluster = Cluster::start(&[""; 2]).await;
    let service = Service::start(&cluster.servers[0]).await;
    let site = Site::new(&cluster.servers[0].url, &plain("svc")).await;
    let mut stopped = NatsServer::start();
    stopped.kill();
    tokio::join!(write_succeeds(&site, "hold 1"), async {
        let request = service.received("hold 1").await;
        site.reload(&cluster.servers[0].url, &stopped.url);
        assert_eq!(outcome(&site.until("0xSW:svc", Status::UNAVAILABLE).await), "no effect");
        service.reply(request).await;
    });
    until("the node leaves", async || cluster.node_connections(0) == 0).await;
    assert_eq!(cluster.node_connections(1), 0);
}
