//! Every form of reply, through every way to a service. Each proof must state what the service did.

use std::fs;
use std::path::Path;
use std::process::Command;

use async_nats::ConnectOptions;
use async_nats::jetstream::{self, stream};
use cmtp_client::{Channel, Request};
use cmtp_codec::{Fqmn, Layer, Unverified, Verdict};
use cmtp_spec::{FieldIndex, binding};
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, Node, OutputExt, reserve_port, until};
use futures::future::join_all;
use tokio::task::spawn_blocking;

use super::scripted::Scripted;

/// The way from the node to the service and its streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Direct,
    Import,
    Leaf,
    Mapping,
}

/// A subject below the API, a form of reply, the proof's summary, and the HTTP status.
type Row = (&'static str, &'static str, &'static str, u16);

/// The service subscribes to the subjects that end in `served`, and a stream records `recorded.>`.
const ROWS: [Row; 21] = [
    ("served", "done", "200", 200),
    ("served", "several", "200", 200),
    ("served", "status-200", "200", 200),
    ("served", "status-402", "402 unknown code=402", 402),
    ("served", "status-404", "404 unknown code=404", 404),
    ("served", "status-500", "500 unknown code=500", 500),
    ("served", "status-503", "503 unknown code=503", 500),
    ("served", "503-body", "503 unknown code=503", 500),
    ("served", "503-text", "503 unknown code=503", 500),
    ("served", "503-header", "503 unknown code=503", 500),
    ("served", "micro-409", "409 unknown code=409", 409),
    ("served", "micro-429", "429 unknown code=429", 500),
    ("served", "micro-DECLINED", "500 unknown code=DECLINED", 500),
    ("served", "micro-text", "500 unknown code=", 500),
    ("served", "silent", LATE, 500),
    ("served", "overloaded", LATE, 500),
    ("served", "event", "200", 200),
    ("nobody", "done", "503 no-effect retry", 503),
    ("recorded/served", "done", "200", 200),
    ("recorded/served", "micro-409", "409 unknown code=409", 409),
    ("recorded/nobody", "done", LATE, 500),
];
/// This one breaks the connection, so it runs alone.
const MALFORMED: Row = ("served", "malformed", "502 unknown", 500);
const LATE: &str = "504 unknown";

#[tokio::test(flavor = "multi_thread")]
async fn each_proof_states_what_the_service_did() {
    // [NAT-4] [NAT-37] [NAT-38] [NAT-39] [NAT-41] [HTP-49]
    for way in [Way::Direct, Way::Import, Way::Leaf, Way::Mapping] {
        let folder = tempfile::tempdir().unwrap();
        let shop = Shop::start(way, folder.path()).await;
        let calls = ROWS.iter().flat_map(|row| [false, true].map(|it| shop.check(*row, it)));
        let mut faults = Vec::from_iter(join_all(calls).await.into_iter().flatten());
        for is_https in [false, true] {
            faults.extend(shop.check(MALFORMED, is_https).await);
        }
        assert!(faults.is_empty(), "{way:?}:\n{}", faults.join("\n"));
        assert!(shop.node.cmtpd(&["status"]).out().contains("JetStream"), "{way:?}");
    }
}

struct Shop {
    way: Way,
    node: Node,
    channel: Channel,
    port: u16,
    /// The API keys of `shop` and `brief`.
    keys: [String; 2],
    service: Scripted,
    _servers: Vec<NatsServer>,
}

impl Shop {
    async fn start(way: Way, folder: &Path) -> Self {
        let servers = start_servers(way, folder);
        let prefix = if way == Way::Mapping { "mapped" } else { "shop" };
        let options = ConnectOptions::with_user_and_password("service".into(), "pw".into());
        let context = jetstream::new(options.connect(&servers[0].url).await.unwrap());
        for (name, subject) in
            [("RECORDER", format!("{prefix}.recorded.>")), ("EVENTS", "events.>".into())]
        {
            let config =
                stream::Config { name: name.into(), subjects: vec![subject], ..Default::default() };
            context.create_stream(config).await.unwrap();
        }
        let subjects = [format!("{prefix}.recorded.served"), format!("{prefix}.served")];
        let service = Scripted::start(&servers[0].url, &subjects.each_ref().map(String::as_str));
        let port = reserve_port();
        let url = servers.last().unwrap().url.replace("//", "//node:pw@");
        let config = format!(
            "bus = '{url}'\n[https]\nlisten = '127.0.0.1:{port}'\nrate = 100000\n\
             [[route]]\napi = 'shop'\nto = 'nats:shop'\npublic = ['localhost']\n\
             [[route]]\napi = 'brief'\nto = 'nats:shop'\npublic = ['brief.localhost']\ntimeout-ms = 3000\n"
        );
        let node = Node::start(&config);
        let key = |api| node.cmtpd(&["api-key", "add", api, "--for", api]).succeeded().out();
        let keys = ["shop", "brief"].map(|api| key(api).trim().to_owned());
        let channel = Caller::new(&node).channel();
        let shop = Self { way, node, channel, port, keys, service, _servers: servers };
        // A leaf node learns of subscriptions a moment later, and the channel retries until then.
        assert_eq!(summary(&shop.over_quic("shop", "served", "done first").await), "200");
        until("the listener is up", async || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        })
        .await;
        shop
    }

    /// Makes one write, and returns its fault if it has one.
    async fn check(&self, (path, form, expected, status): Row, is_https: bool) -> Option<String> {
        let id = format!("{path}/{form}/{}", if is_https { "https" } else { "quic" });
        // The node cannot read the other account's streams, and an import passes only the first reply.
        let may_be_late =
            self.way == Way::Import && (form == "event" || path.starts_with("recorded"));
        let api = if expected == LATE || may_be_late { "brief" } else { "shop" };
        let body = format!("{form} {id}");
        let (head, layer) = match is_https {
            true => self.over_https(api, path, &body).await,
            false => (String::new(), self.over_quic(api, path, &body).await),
        };
        let found = summary(&layer);
        let (expected, status) =
            if may_be_late && found == LATE { (LATE, 500) } else { (expected, status) };
        let runs = self.service.runs(&id);
        let data = String::from_utf8_lossy(layer.data().map_or(&[][..], |it| it));
        let is_from_service = match form {
            "event" => data.starts_with(r#"{"stream":"EVENTS""#),
            _ => data == format!("done {id}"),
        };
        let forbids_retry = head.contains("x-should-retry: false") && !head.contains("retry-after");
        let is_true = found == expected
            && runs == usize::from(path.ends_with("served"))
            && (found != "200" || is_from_service)
            && (!is_https || head.contains(&format!(" {status} ")))
            && (!is_https || forbids_retry == found.contains("unknown"));
        (!is_true).then(|| format!("{id}: {found}, not {expected}; {runs} runs; {data} {head:?}"))
    }

    /// Calls with the default retries, and returns the layer with the status.
    async fn over_quic(&self, api: &str, path: &str, body: &str) -> Layer {
        let target = Fqmn::parse(&format!("0xSW:{api}:{}", path.replace('/', ":"))).unwrap();
        let request =
            self.channel.prepare(Request::new(target).body(body.to_owned())).await.unwrap();
        let response = match path {
            "nobody" => self.channel.send_once(&request).await,
            _ => self.channel.send(&request).await,
        };
        self.verified(response.unwrap().to_saved().to_stored().to_vec())
    }

    /// Returns the head of the response, and the layer with the status in its proof.
    async fn over_https(&self, api: &str, path: &str, body: &str) -> (String, Layer) {
        let response = self.curl(api, &format!("/{path}"), &["--include", "--data", body]).await;
        let response = String::from_utf8(response).unwrap();
        let head = response.split_once("\r\n\r\n").unwrap().0;
        let link = head.lines().find_map(|it| it.strip_prefix("cmtp-proof: ")).expect(head);
        (head.to_owned(), self.verified(self.curl(api, link, &["--fail"]).await))
    }

    async fn curl(&self, api: &str, path: &str, options: &[&str]) -> Vec<u8> {
        let (host, key) = match api {
            "shop" => ("localhost", &self.keys[0]),
            _ => ("brief.localhost", &self.keys[1]),
        };
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--oauth2-bearer", key])
            .args(["--resolve", &format!("{host}:{}:127.0.0.1", self.port), "--cacert"])
            .arg(self.node.data().join("certificates/localhost.pem"))
            .args(options)
            .arg(format!("https://{host}:{}{path}", self.port));
        let output = spawn_blocking(move || curl.output().unwrap()).await.unwrap();
        assert!(output.status.success(), "{}", output.err());
        output.stdout
    }

    fn verified(&self, proof: Vec<u8>) -> Layer {
        let node = self.node.did.parse().unwrap();
        let replay = Unverified::from_stored(proof).unwrap().verify(Some(&node)).unwrap();
        assert_eq!(replay.verdict, Verdict::Authentic);
        replay.message.answer().unwrap().layer().unwrap().clone()
    }
}

/// Starts the service's server, and then the node's if that is another one.
fn start_servers(way: Way, folder: &Path) -> Vec<NatsServer> {
    let start = |name: &str, config: String| {
        let file = folder.join(name);
        fs::write(&file, config).unwrap();
        NatsServer::start_with(&["-c", file.to_str().unwrap()])
    };
    let leaf_port = reserve_port();
    let particular = match way {
        Way::Direct => String::new(),
        Way::Import => r#"accounts {
            SHOP { jetstream: enabled, users: [{user: service, password: pw}], exports: [{service: "shop.>"}] }
            EDGE { users: [{user: node, password: pw}], imports: [{service: {account: SHOP, subject: "shop.>"}}] }
        }"#
        .to_owned(),
        Way::Leaf => format!("leafnodes {{ listen: 127.0.0.1:{leaf_port} }}"),
        Way::Mapping => r#"mappings { "shop.>": "mapped.>" }"#.to_owned(),
    };
    // A leaf node reaches the streams of its hub only by their domain.
    let domain = if way == Way::Leaf { "domain: hub" } else { "" };
    let store = format!("jetstream {{ store_dir: {folder:?}\n{domain} }}");
    let mut servers = vec![start("hub.conf", format!("{store}\n{particular}"))];
    if way == Way::Leaf {
        let remote =
            format!("leafnodes {{ remotes: [{{url: \"nats://127.0.0.1:{leaf_port}\"}}] }}");
        servers.push(start("leaf.conf", remote));
    }
    servers
}

/// Describes all that a layer states about the end of a write.
fn summary(layer: &Layer) -> String {
    let mut words = vec![layer.status.0.to_string()];
    for (field, word) in [
        (FieldIndex::NO_EFFECT, "no-effect"),
        (FieldIndex::OUTCOME_UNKNOWN, "unknown"),
        (FieldIndex::RETRY_AFTER, "retry"),
    ] {
        words.extend(layer.value(field).map(|_| word.to_owned()));
    }
    words.extend(layer.literal(binding::SERVICE_ERROR_CODE).map(|code| format!("code={code}")));
    words.join(" ")
}
