//! Permissions and limits of a real nats-server.

use std::path::PathBuf;

use async_nats::{Client, ConnectOptions};
use cmtp_spec::Status;
use cmtp_tests::{NatsServer, until};
use tempfile::TempDir;

use super::scene::{listen, route};
use super::scripted::Scripted;
use super::site::{Site, outcome, plain};

/// A server whose configuration can be changed.
struct Server {
    nats: NatsServer,
    file: PathBuf,
    _folder: TempDir,
}

impl Server {
    fn new(config: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("nats.conf");
        std::fs::write(&file, config).unwrap();
        let nats = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
        Self { nats, file, _folder: folder }
    }

    /// Returns the URL for `user`, with the password `pw`.
    fn url(&self, user: &str) -> String {
        self.nats.url.replace("//", &format!("//{user}:pw@"))
    }

    async fn service(&self) -> Client {
        let options = ConnectOptions::with_user_and_password("service".into(), "pw".into());
        options.connect(&self.nats.url).await.unwrap()
    }

    fn again(&mut self, config: &str) {
        std::fs::write(&self.file, config).unwrap();
        self.nats.kill();
        self.nats.restart();
    }
}

fn users(publish: &str, subscribe: &str) -> String {
    format!(
        "authorization {{ users = [\n\
         {{ user: service, password: pw }}\n\
         {{ user: node, password: pw, permissions: {{ publish: [{publish}], subscribe: [{subscribe}] }} }}\n] }}\n"
    )
}

async fn echo(client: &Client, subject: &str) {
    listen(client, subject, async |client, request| {
        client.publish(request.reply.unwrap(), request.payload).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_needs_its_subjects_and_inbox_and_no_more() {
    let mut server = Server::new(&users("svc", "\"_INBOX.>\""));
    let service = server.service().await;
    echo(&service, "svc").await;
    echo(&service, "other").await;
    let site = Site::new(&server.url("node"), &(plain("svc") + &plain("other"))).await;
    assert_eq!(site.call("0xSW:svc", "x").await.body().unwrap(), "x");
    // Rejected at once, not at the deadline.
    let answer = site.call("0xSW:other", "x").await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::UNAVAILABLE, "no effect"));
    site.logged("does not let the node publish to other").await;
    site.healthy("NATS has denied requests on other").await;
    site.node.assert_log_lacks("pw@");
    // The node detects that it cannot receive replies without its inbox.
    tokio::task::block_in_place(|| server.again(&users("svc, other", "nothing")));
    site.healthy("subscribe to _INBOX.> (permissions violation)").await;
    until("the route has no inbox", async || {
        site.call("0xS:svc", "x").await.detail().is_some_and(|detail| detail.contains("inbox"))
    })
    .await;
    // The node reconnects to see if its permissions have changed, and reports no connection then.
    until("the error names the inbox", async || {
        let answer = site.call("0xSW:svc", "x").await;
        assert_eq!((answer.status(), outcome(&answer)), (Status::UNAVAILABLE, "no effect"));
        answer.detail().unwrap().contains("inbox")
    })
    .await;
    tokio::task::block_in_place(|| server.again(&users("svc, other", "\"_INBOX.>\"")));
    site.until("0xSW:other", Status::OK).await;
    until("nothing is wrong", async || site.page("/healthz") == "ok\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_reports_that_layered_services_cannot_get_keys() {
    let server = Server::new(&users("svc", "\"_INBOX.>\""));
    let site = Site::new(&server.url("node"), &plain("svc")).await;
    let layered = Site::new(&server.url("node"), &route("svc", "svc", "")).await;
    layered.healthy("so layered services cannot get keys").await;
    assert!(!site.log().contains("keys (permissions"), "{}", site.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn url_sets_a_custom_inbox() {
    let server = Server::new(&users("svc", "\"_INBOX_node.>\""));
    let service = server.service().await;
    echo(&service, "svc").await;
    let url = format!("{}?inbox=_INBOX_node", server.url("node"));
    let site = Site::new(&url, &plain("svc")).await;
    assert_eq!(site.call("0xSW:svc", "x").await.body().unwrap(), "x");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_needs_only_one_server_connection() {
    // [NAT-41]
    let server = Server::new("max_connections: 2\n");
    let routes = String::from_iter((0..20).map(|number| plain(&format!("svc{number}"))));
    let site = Site::new(&server.nats.url, &routes).await;
    assert!(site.page("/metrics").contains("cmtpd_bus_connections 1\n"));
    let _service = Scripted::start(&server.nats.url, &["*"]);
    for number in 0..20 {
        assert_eq!(site.call(&format!("0xSW:svc{number}"), "done x").await.status(), Status::OK);
    }
    // A route that cannot get a connection of its own returns to the main one.
    until("the route is isolated", async || {
        site.call("0xSW:svc0", "malformed x").await;
        site.call("0xSW:svc0", "done x").await;
        site.page("/healthz").contains("NATS connection limit reached")
    })
    .await;
    site.until_replied("0xSW:svc0", "done x").await;
    until("one is left", async || site.page("/metrics").contains("cmtpd_bus_connections 1\n"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_without_nats_and_connects_later() {
    let mut server = NatsServer::start();
    server.kill();
    let site = Site::new(&server.url, &plain("svc")).await;
    assert_eq!(site.call("0xS:echo", "x").await.status(), Status::OK);
    let answer = site.call("0xSW:svc", "x").await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::UNAVAILABLE, "no effect"));
    site.healthy("Connection refused").await;
    assert!(site.page("/metrics").contains("cmtpd_bus_connected 0"));
    tokio::task::block_in_place(|| server.restart());
    let service = async_nats::connect(&server.url).await.unwrap();
    echo(&service, "svc").await;
    site.until("0xSW:svc", Status::OK).await;
    until("nothing is wrong", async || site.page("/healthz") == "ok\n").await;
    assert!(site.page("/metrics").contains("cmtpd_bus_connected 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_password_is_retried() {
    let good = users("svc", "\"_INBOX.>\"");
    let mut server = Server::new(&good);
    let site = Site::new(&server.url("node"), &plain("svc")).await;
    let changed = good.replace("node, password: pw", "node, password: changed");
    tokio::task::block_in_place(|| server.again(&changed));
    site.healthy("authorization violation").await;
    let service = server.service().await;
    echo(&service, "svc").await;
    // Either the node gets the new password …
    site.reload("node:pw@", "node:changed@");
    site.until("0xSW:svc", Status::OK).await;
    site.reload("node:changed@", "node:pw@");
    site.healthy("authorization violation").await;
    // … or the server accepts the old one again.
    tokio::task::block_in_place(|| server.again(&good));
    let service = server.service().await;
    echo(&service, "svc").await;
    site.until("0xSW:svc", Status::OK).await;
}
