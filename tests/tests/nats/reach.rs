//! Connecting to NATS: TLS, multiple servers and credential files.

use std::net::TcpListener;
use std::path::Path;

use cmtp_spec::Status;
use cmtp_tests::nkey::{ACCOUNT, Key, USER, now, operator_config};
use cmtp_tests::{NatsServer, until};
use data_encoding::BASE64;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::json;

use super::fake::{Act, Fake};
use super::site::{Site, outcome, plain};

/// Writes `ca.pem`, and a certificate and key each for a loopback server and a client.
pub(crate) fn certificates(folder: &Path, name_or_address: &str) {
    let write = |name: &str, text: String| std::fs::write(folder.join(name), text).unwrap();
    let ca_key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    write("ca.pem", pem("CERTIFICATE", ca.self_signed(&ca_key).unwrap().der()));
    let issuer = Issuer::new(ca, ca_key);
    for name in ["server", "client"] {
        let key = KeyPair::generate().unwrap();
        let names = vec![name_or_address.to_owned()];
        let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &issuer).unwrap();
        write(&format!("{name}.pem"), pem("CERTIFICATE", certificate.der()));
        write(&format!("{name}.key"), pem("PRIVATE KEY", &key.serialize_der()));
    }
}

fn pem(what: &str, der: &[u8]) -> String {
    let text = BASE64.encode(der);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {what}-----\n{}\n-----END {what}-----\n", lines.join("\n"))
}

/// Starts a TLS server with `more` added to its TLS block.
fn with_tls(folder: &Path, more: &str) -> NatsServer {
    certificates(folder, "127.0.0.1");
    let config = format!(
        "authorization {{ user: node, password: secret }}\n\
         tls {{ cert_file: \"{0}/server.pem\", key_file: \"{0}/server.key\", ca_file: \"{0}/ca.pem\"\n{more}\n}}\n",
        folder.display()
    );
    let file = folder.join("nats.conf");
    std::fs::write(&file, config).unwrap();
    NatsServer::start_with(&["-c", file.to_str().unwrap()])
}

fn with_user(url: &str) -> String {
    url.replace("//", "//node:secret@")
}

/// Checks for "no responders", which only a connected server can report.
async fn finds_nobody(site: &Site) -> bool {
    let nobody = "no service is listening for this target; its subject is ";
    let answer = site.call("0xSW:svc", "x").await;
    answer.detail().is_some_and(|detail| detail.starts_with(nobody))
}

pub(crate) async fn is_connected(site: &Site) {
    until("the bus is connected", async || finds_nobody(site).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_meets_the_servers_tls_requirements() {
    let table = [
        ("", "ca={}/ca.pem", None),
        ("verify: true", "ca={0}/ca.pem&cert={0}/client.pem&key={0}/client.key", None),
        ("handshake_first: true", "ca={}/ca.pem&tls=first", None),
        // An unknown issuer, a missing client certificate, and a missing file.
        ("", "tls", Some("UnknownIssuer")),
        ("verify: true", "ca={}/ca.pem", Some("CertificateRequired")),
        ("", "ca={}/no.pem", Some("no.pem: No such file")),
    ];
    for (server, options, trouble) in table {
        println!("{server} {options}");
        let folder = tempfile::tempdir().unwrap();
        let nats = with_tls(folder.path(), server);
        let place = folder.path().display().to_string();
        let options = options.replace("{}", &place).replace("{0}", &place);
        let url = match options.as_str() {
            "tls" => with_user(&nats.url).replace("nats:", "tls:"),
            options => format!("{}?{options}", with_user(&nats.url)),
        };
        let site = Site::new(&url, &plain("svc")).await;
        match trouble {
            None => is_connected(&site).await,
            Some(trouble) => {
                let answer = site.call("0xSW:svc", "x").await;
                assert_eq!(outcome(&answer), "no effect");
                site.healthy(trouble).await;
                site.logged(trouble).await;
            }
        }
        site.node.assert_log_lacks("secret");
        assert!(!site.page("/healthz").contains("secret"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn password_is_never_sent_after_a_tls_downgrade() {
    let folder = tempfile::tempdir().unwrap();
    let mut nats = with_tls(folder.path(), "");
    let ca = folder.path().join("ca.pem").display().to_string();
    let plaintext = Fake::start(Act::Echo);
    // The URL does not mention TLS. Only the server requires it.
    let alone = with_user(&nats.url);
    let alone = Site::in_environment(&alone, &plain("svc"), ("SSL_CERT_FILE", &ca)).await;
    let list = format!("{},{}", with_user(&nats.url).replace("nats:", "tls:"), plaintext.url);
    let list = Site::in_environment(&list, &plain("svc"), ("SSL_CERT_FILE", &ca)).await;
    is_connected(&alone).await;
    is_connected(&list).await;
    nats.kill();
    // Another server, without TLS, takes over the address.
    let place = nats.url.strip_prefix("nats://").unwrap();
    let impostor = Fake::on(TcpListener::bind(place).unwrap(), Act::Echo);
    for (site, server) in [(&alone, &impostor), (&list, &plaintext)] {
        // The client library retries at once, and the node retries later.
        server.greeted(8).await;
        site.healthy("warning: bus ").await;
        assert_eq!(site.call("0xSW:svc", "x").await.status(), Status::UNAVAILABLE);
        let heard = server.heard();
        assert!(!heard.contains("secret") && !heard.contains("CONNECT"), "{heard}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_is_available_while_any_server_is_up() {
    let mut servers = [(); 2].map(|()| NatsServer::start());
    let urls = format!("{},{}", servers[0].url, servers[1].url);
    let site = Site::new(&urls, &plain("svc")).await;
    for one in [0, 1] {
        servers[one].kill();
        is_connected(&site).await;
        tokio::task::block_in_place(|| servers[one].restart());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nkey_authenticates_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let user = Key::new(USER, 1);
    let config = folder.path().join("nats.conf");
    let text = format!("authorization {{ users = [{{ nkey: {} }}] }}\n", user.public());
    std::fs::write(&config, text).unwrap();
    let server = NatsServer::start_with(&["-c", config.to_str().unwrap()]);
    let file = folder.path().join("user.nk");
    std::fs::write(&file, user.seed()).unwrap();
    let site = Site::new(&format!("{}?nkey={}", server.url, file.display()), &plain("svc")).await;
    is_connected(&site).await;
    site.node.assert_log_lacks(&user.seed());
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_credentials_file_is_replaced_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let account = Key::new(ACCOUNT, 2);
    let user = Key::new(USER, 3);
    let text = operator_config(&account);
    let config = folder.path().join("nats.conf");
    std::fs::write(&config, text).unwrap();
    let server = NatsServer::start_with(&["-c", config.to_str().unwrap()]);
    let file = folder.path().join("user.creds");
    let write = |until: u64| {
        let rights = json!({"type": "user", "subs": -1, "data": -1, "payload": -1});
        let jwt = account.jwt(&user, json!({"name": "u", "exp": until, "nats": rights}));
        let text = format!(
            "-----BEGIN NATS USER JWT-----\n{jwt}\n------END NATS USER JWT------\n\n\
             -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
            user.seed()
        );
        std::fs::write(&file, text).unwrap();
    };
    let mut expiry = now() + 4;
    write(expiry);
    let site = Site::new(&format!("{}?creds={}", server.url, file.display()), &plain("svc")).await;
    until("the bus is connected", async || {
        // On a busy machine, the credentials can expire before the node has used them.
        if now() >= expiry {
            expiry = now() + 4;
            write(expiry);
        }
        finds_nobody(&site).await
    })
    .await;
    site.logged("User Authentication Expired").await;
    site.healthy("authorization violation").await;
    write(now() + 3600);
    is_connected(&site).await;
    site.node.assert_log_lacks(&user.seed());
    site.node.assert_log_lacks(".eyJ");
}
