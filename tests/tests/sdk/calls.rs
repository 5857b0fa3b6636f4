//! Both packages call a NATS service by its path, as the command does.

use std::process::Command;

use async_nats::HeaderMap;
use cmtp_tests::load::entries;
use cmtp_tests::{Home, NatsServer, Node, assert_has, binary, python, root, round_trip, stdout_of};
use futures::StreamExt;

use super::nats::Packages;

const PYTHON: &str = r#"
import sys, cmtp
with cmtp.connect() as node:
    for path in sys.argv[1:]:
        try:
            print(node.call(path, "tea").text)
        except cmtp.CmtpError as error:
            print(type(error).__name__, error.remedy, error.retry_after or 0, error)
"#;

const JAVASCRIPT: &str = r#"
import { connect } from "cmtp";
const node = await connect();
for (const path of process.argv.slice(2)) {
  try {
    console.log((await node.call(path, "tea")).text());
  } catch (error) {
    console.log(`${error.name} ${error.remedy} ${(error.retryAfter ?? 0) / 1000} ${error.message}`);
  }
}
await node.close();
"#;

#[tokio::test(flavor = "multi_thread")]
async fn packages_call_a_path_and_describe_its_errors() {
    // [NAT-4] [IDM-10]
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let mut requests = client.subscribe("shop.pay.*").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let mut headers = HeaderMap::new();
            if let Some(code) = request.subject.strip_prefix("shop.pay.").filter(|it| *it != "ok") {
                headers.insert("Nats-Service-Error-Code", code);
                headers.insert("Nats-Service-Error", "no funds");
            }
            client
                .publish_with_headers(request.reply.unwrap(), headers, request.payload)
                .await
                .unwrap();
        }
    });
    let node =
        Node::start(&format!("bus = '{}'\n[[route]]\napi = 'shop'\nto = 'nats:shop'", server.url));
    let home = Home::new();
    let token = node.grant(&home.did, &["--write", "shop/**"]);
    let cases: [(&str, &[&str]); 4] = [
        ("shop/pay/ok", &["tea"]),
        (
            "shop/pay/DECLINED",
            &["OutcomeUnknown look-before-retry 0 ", "(from the service): DECLINED: no funds"],
        ),
        ("shop/pay/503", &["OutcomeUnknown look-before-retry 0 ", "(from the service): no funds"]),
        ("shop/pya", &["Rejected wait 1 503", "shop.pya"]),
    ];
    let packages = Packages::new();
    // Unlike the middleware, a call needs the package with its native library.
    let mut assemble = Command::new(root().join("cmtp-client/sdk/node/assemble"));
    stdout_of(assemble.arg(binary("libcmtp_node.so")).arg(packages.file("app/node_modules/cmtp")));
    for (mut command, name, script) in
        [(python(), "calls.py", PYTHON), (Command::new("node"), "app/calls.mjs", JAVASCRIPT)]
    {
        command.arg(packages.write(name, script)).args(cases.map(|(path, _)| path));
        command
            .env("CMTP_HOME", home.file(""))
            .env("CMTP_URL", node.url(""))
            .env("CMTP_TOKEN", &token);
        let output = stdout_of(&mut command);
        assert_eq!(output.lines().count(), cases.len(), "{output}");
        for (line, (_, expected)) in output.lines().zip(cases) {
            assert_has(line, expected);
        }
    }
    let attempts = entries(&node).iter().filter(|it| it["status"] == 503).count();
    assert_eq!(attempts, 2 * (1 + 3));
}
