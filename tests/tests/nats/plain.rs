//! Plain services, called from the command line.

use std::process::Output;

use async_nats::{Client, HeaderMap, Message};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, round_trip, text};
use futures::StreamExt;

const CONFIG: &str = r#"
    [[route]]
    target = "0xS:0x001:*"
    to = "nats"
    headers = ["content-type", "x-trace"]
    [[route]]
    target = "0xS:slow"
    to = "nats:slow"
    timeout-ms = 1000
    [[route]]
    target = "0xS:absent"
    to = "nats:absent"
"#;

struct Scene {
    server: NatsServer,
    node: Node,
    home: Home,
    token: String,
}

impl Scene {
    fn new() -> Self {
        let server = NatsServer::start();
        let node = Node::start(&format!("bus = \"nats={}\"\n{CONFIG}", server.url));
        let home = Home::new();
        let token = node.grant(&home.did, &["--read", "0xS:**"]);
        Self { server, node, home, token }
    }

    async fn client(&self) -> Client {
        async_nats::connect(&self.server.url).await.unwrap()
    }

    /// Runs `cmtp` while this test's services keep running.
    async fn call(&self, target: &str, arguments: &[&str]) -> Output {
        let url = self.node.url(target);
        let mut all = vec!["call", &url, "--token", &self.token];
        all.extend(arguments);
        tokio::task::block_in_place(|| self.home.cmtp(all))
    }
}

/// Replies to requests on `subject` using `answer`. Other headers are echoed.
async fn serve(
    client: &Client,
    subject: &'static str,
    answer: impl Fn(&Message) -> (HeaderMap, Vec<u8>) + Send + 'static,
) {
    let mut requests = client.subscribe(subject).await.unwrap();
    round_trip(client).await;
    let client = client.clone();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let (headers, payload) = answer(&request);
            let Some(inbox) = request.reply else { continue };
            client.publish_with_headers(inbox, headers, payload.into()).await.unwrap();
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_service_responds() {
    let scene = Scene::new();
    let client = scene.client().await;
    // [NAT-1] The target maps to the subject. [NAT-3] Only default and listed headers are forwarded.
    serve(&client, "cmtp.s.0x001.upper", |request| {
        let mut headers = HeaderMap::new();
        let passed = request.headers.clone().unwrap_or_default();
        let is_ours = |name: &str| name.starts_with("cmtp-");
        let count = passed.iter().filter(|(name, _)| !is_ours(name.as_ref())).count();
        headers.insert("X-Trace", format!("{count} header"));
        headers.insert("X-Secret", "stays on the bus");
        headers.insert("Cmtp-Status", "999");
        (headers, text(&request.payload).to_uppercase().into_bytes())
    })
    .await;
    let fields = ["-H", "content-type: text/plain", "-H", "x-other: 1"];
    let mut arguments = vec!["--data", "hello", "--json"];
    arguments.extend(fields);
    let output = scene.call("0xS:0x001:upper", &arguments).await;
    let json = output.json();
    assert_eq!(json["body"], "HELLO");
    assert_eq!(json["headers"]["response"]["x-trace"], "1 header");
    let all = output.out();
    assert!(!all.contains("stays on the bus") && !all.contains("cmtp-status"), "{all}");
    // The tree shows the NATS hop.
    let output = scene.call("0xS:0x001:upper", &["-v", "--data", "x"]).await;
    for shown in ["dispatch", "cmtp.s.0x001.upper", "plain", "deadline"] {
        assert!(output.err().contains(shown), "{shown}: {}", output.err());
    }
    // Without a body, the arguments are the payload. [FQN-8] They never appear in the subject.
    let output = scene.call("0xS:0x001:upper", &["a", "b"]).await;
    assert_eq!(output.out(), r#"["A","B"]"#);
    let output = scene.call("0xS:0x001:upper", &["a", "--data", "b"]).await;
    assert!(output.err().contains("bad-request"), "{}", output.err());
    // [NAT-3] A value with CR, LF or NUL is not forwarded either.
    let output = scene.call("0xS:0x001:upper", &["--data", "b", "-H", "x-trace: a\nb"]).await;
    output.exited(1);
    assert!(output.err().contains("bad-request"), "{}", output.err());
}

#[tokio::test(flavor = "multi_thread")]
async fn service_failures_map_to_statuses() {
    let scene = Scene::new();
    let client = scene.client().await;
    // [NAT-5] [NAT-6]
    let output = scene.call("0xS:absent", &[]).await;
    output.exited(1);
    assert!(output.err().contains("unavailable"), "{}", output.err());
    let mut silent = client.subscribe("slow").await.unwrap();
    round_trip(&client).await;
    let output = scene.call("0xS:slow", &[]).await;
    assert!(output.err().contains("deadline-exceeded"), "{}", output.err());
    assert!(silent.next().await.is_some(), "the service was asked");
    // [NAT-4]
    for (code, status) in [("418", "418"), ("404", "404 Not Found"), ("200", "500")] {
        let subject: &'static str = format!("cmtp.s.0x001.fails{code}").leak();
        serve(&client, subject, move |_| {
            let mut headers = HeaderMap::new();
            headers.insert("Nats-Service-Error-Code", code);
            headers.insert("Nats-Service-Error", "out of tea");
            (headers, Vec::new())
        })
        .await;
        let output = scene.call(&format!("0xS:0x001:fails{code}"), &[]).await;
        let said = output.err();
        assert!(said.contains(status) && said.contains("out of tea"), "{said}");
    }
}
