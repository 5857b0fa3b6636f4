//! TLS to an upstream.

mod negotiation;

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

use cmtp_tests::clock::Clock;
use cmtp_tests::http::Service;
use cmtp_tests::load::Caller;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, reserve_port, root, stdout_of};

use super::client::Call;
use super::scene::{Scene, request, upstream_metric};

/// Makes `NAME.pem` and `NAME.key` in the usual way, which marks the certificate as an authority.
fn self_signed(home: &Home, name: &str, end: Option<SystemTime>) {
    let mut params = rcgen::CertificateParams::new(["shop.internal".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    if let Some(end) = end {
        params.not_after = end.into();
    }
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    for (extension, label, der) in [
        ("pem", "CERTIFICATE", &certificate.der()[..]),
        ("key", "PRIVATE KEY", &key.serialize_der()),
    ] {
        let text = data_encoding::BASE64_MIME.encode(der);
        let pem = format!("-----BEGIN {label}-----\n{text}-----END {label}-----\n");
        fs::write(home.file(&format!("{name}.{extension}")), pem).unwrap();
    }
}

#[test]
fn a_route_has_its_own_trust_name_and_certificate_and_errors_name_their_cause() {
    let files = Home::empty();
    for name in ["server", "client", "other", "expired"] {
        self_signed(
            &files,
            name,
            (name == "expired").then(|| SystemTime::now() - Duration::from_secs(86_400)),
        );
    }
    let start = |name: &str| {
        let mut server = Command::new("node");
        server.arg(root().join("tests/tests/api/tls.mjs"));
        Service::start(server.args(
            [&format!("{name}.pem"), &format!("{name}.key"), "client.pem"].map(|it| files.file(it)),
        ))
    };
    let servers = [start("server"), start("expired")];
    let file = |name: &str| format!("{:?}", files.file(name));
    let trust = |name: &str| {
        format!("server-name = \"shop.internal\", ca = {}", file(&format!("{name}.pem")))
    };
    let with = |name: &str| {
        format!(
            "{}, cert = {}, key = {}",
            trust("server"),
            file(&format!("{name}.pem")),
            file(&format!("{name}.key"))
        )
    };
    let cases = [
        (0, with("client"), "hello shop.internal"),
        (0, trust("server"), "requires a client certificate"),
        (0, trust("other"), "is not trusted"),
        (0, format!("ca = {}", file("server.pem")), "is for another name"),
        (1, trust("expired"), "has expired"),
    ];
    let routes = cases.iter().enumerate().map(|(number, (server, tls, _))| {
        let port = servers[*server].port();
        format!(
            "[[route]]\napi = \"a{number}\"\nto = \"https://127.0.0.1:{port}\"\ntls = {{ {tls} }}\n"
        )
    });
    let scene = Scene::new(&routes.collect::<String>());
    for (number, (.., expected)) in cases.iter().enumerate() {
        let door =
            cmtp_tests::door::ApiDoor::start(&scene.node, &scene.home, &format!("a{number}"), &[]);
        let response = Call::new("POST /").to(&door);
        assert_eq!(response.status(), if number == 0 { 200 } else { 503 }, "{response}");
        assert!(response.text().contains(expected), "{response}");
    }
    stdout_of(
        scene
            .home
            .command()
            .args(["audit", "verify", "--pin", &scene.node.did])
            .arg(scene.node.data()),
    );
}

#[test]
fn no_session_is_resumed_after_its_certificate_has_expired() {
    // The server speaks TLS 1.3 if it requires a client certificate, and else TLS 1.2.
    for count in [2, 3] {
        let files = Home::empty();
        self_signed(&files, "server", Some(SystemTime::now() + Duration::from_secs(120)));
        self_signed(&files, "client", None);
        let [ca, server_key, cert, key] =
            ["server.pem", "server.key", "client.pem", "client.key"].map(|it| files.file(it));
        let mut server = Command::new("node");
        server.arg(root().join("tests/tests/api/tls.mjs"));
        let server = Service::start(server.args(&[&ca, &server_key, &cert][..count]));
        let address = format!("127.0.0.1:{}", reserve_port());
        let config = format!(
            "[[route]]\napi = 'shop'\nto = 'https://127.0.0.1:{}'\npublic = ['*']\n\
             tls = {{ server-name = 'shop.internal', ca = {ca:?}, cert = {cert:?}, key = {key:?} }}\n\
             [https]\nlisten = '{address}'\nplain = true\n",
            server.port()
        );
        let clock = Clock::new();
        let data = tempfile::tempdir().unwrap();
        let node = clock.start(data.path(), &config).unwrap();
        let api_key = node.cmtpd(&["api-key", "add", "ada", "--for", "shop"]).succeeded().out();
        let bearer = format!("Bearer {}", api_key.trim());
        let call = Call::new("GET /resumed").header("authorization", &bearer);
        until("a session is resumed", || {
            (call.try_to(&address).ok()?.text() == "true").then_some(())
        });
        // A ticket lasts for at least five minutes.
        clock.set("+130");
        let response = call.try_to(&address).unwrap();
        assert!(response.status() == 503 && response.text().contains("has expired"), "{response}");
    }
}

#[tokio::test]
async fn a_self_signed_certificate_in_ssl_cert_file_is_trusted() {
    let files = Home::empty();
    self_signed(&files, "server", None);
    let mut server = Command::new("node");
    server.arg(root().join("tests/tests/api/tls.mjs"));
    let server = Service::start(server.args(["server.pem", "server.key"].map(|it| files.file(it))));
    let route = format!(
        "[[route]]\napi = \"shop\"\nto = \"https://127.0.0.1:{}\"\ntls.server-name = \"shop.internal\"",
        server.port()
    );
    let trust = format!("SSL_CERT_FILE={}", files.file("server.pem").display());
    let port = reserve_port();
    let route = format!("{route}\n[http]\nlisten = \"127.0.0.1:{port}\"");
    let scene = Scene::wrapped(&route, &["env", &trust]);
    let door = scene.door(&[]);
    assert_eq!(Call::new("GET /").to(&door).status(), 200);
    // A handshake that fails after the request has arrived says nothing about its effect.
    assert_eq!(Call::new("POST /late").to(&door).problem()["outcome-unknown"], true);
    // A caller's wrong protocol is not the upstream's fault.
    let grpc = [("http-path", "/a"), ("content-type", "application/grpc")];
    let answer =
        Caller::new(&scene.node).connect().await.call(request("0xSW:shop:a", &grpc)).await.unwrap();
    assert!(answer.detail().unwrap().contains("version of HTTP"), "{answer:?}");
    assert_eq!(upstream_metric(port, "up", &[]), 1);
}
