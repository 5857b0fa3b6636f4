//! NATS passwords with characters that are special in a URL, in both programs.

use std::fs;
use std::process::{Command, Output};

use cmtp_tests::jetstream::Bridge;
use cmtp_tests::{Home, NatsServer, binary};

const PASSWORD: &str = "12/hushhush#hushhush?hushhush@hushhush%z";

fn said(output: &Output) -> String {
    let text = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it)).concat();
    assert!(!text.contains("hushhush") && !text.contains("ann:"), "{text}");
    text
}

/// `cmtpd serve` with the URL in a flag, a variable and the configuration file.
fn nodes(home: &Home, url: &str) -> [Command; 3] {
    let file = home.file("cmtpd.toml");
    fs::write(&file, format!("bus = \"{url}\"\n")).unwrap();
    let mut nodes = ["flag", "variable", "file"].map(|name| {
        let mut command = Command::new(binary("cmtpd"));
        command.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(home.file(name));
        command
    });
    nodes[0].args(["--bus", url]);
    nodes[1].env("CMTPD_BUS", url);
    nodes[2].arg("--config").arg(file);
    nodes
}

/// `cmtp services` with the URL in a flag and a variable.
fn clients(home: &Home, url: &str) -> [Command; 2] {
    let mut clients = [(); 2].map(|()| {
        let mut command = home.command();
        command.args(["services", "--wait", "1"]);
        command
    });
    clients[0].args(["--bus", url]);
    clients[1].env("CMTP_BUS", url);
    clients
}

fn url(server: &NatsServer, password: &str) -> String {
    server.url.replace("://", &format!("://ann:{password}@"))
}

#[tokio::test]
async fn special_characters_need_no_encoding() {
    let home = Home::empty();
    let server = NatsServer::start_with(&["--user", "ann", "--pass", PASSWORD]);
    let url = url(&server, PASSWORD);
    for mut client in clients(&home, &url) {
        let output = client.output().unwrap();
        assert!(output.status.success(), "{}", said(&output));
    }
    for mut node in nodes(&home, &url) {
        let node = Bridge::start(node.env("RUST_LOG", "debug,async_nats=debug"));
        node.says("connected successfully").await;
        node.assert_log_lacks("hushhush");
    }
}

#[test]
fn an_ambiguous_password_is_explained_and_not_shown() {
    let home = Home::empty();
    let server = NatsServer::start_with(&["--user", "ann", "--pass", "hushhush%41"]);
    for password in ["12?hushhush=hushhush", "hushhush?hushhush=/#", "hushhush%ff"] {
        let url = url(&server, password);
        for mut command in nodes(&home, &url).into_iter().chain(clients(&home, &url)) {
            let output = command.output().unwrap();
            let said = said(&output);
            assert!(!output.status.success() && said.contains("percent-encode"), "{said}");
        }
    }
    let [mut literal, _] = clients(&home, &url(&server, "hushhush%41"));
    assert!(said(&literal.output().unwrap()).contains("percent-encode that as %25"));
    let [mut encoded, _] = clients(&home, &url(&server, "hushhush%2541"));
    assert!(encoded.output().unwrap().status.success());
}
