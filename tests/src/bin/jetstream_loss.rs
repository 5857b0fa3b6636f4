//! Counts the acknowledged messages that JetStream loses in the power cut that the node's tests use. Needs root.

use std::process::Command;

use cmtp_tests::{NatsServer, Volume};
use serde_json::{Value, json};

#[tokio::main]
async fn main() {
    for (sync, setting) in [("2m", "by default"), ("always", "with sync_interval: always")] {
        match cut_jetstream(sync).await {
            (sent, Some(kept)) => println!("JetStream {setting}: {} of {sent} lost", sent - kept),
            (_, None) => println!("JetStream {setting}: the stream itself is lost"),
        }
    }
}

/// Returns the number of messages that JetStream acknowledged, and the number left after a power
/// cut (`None` if the stream itself is lost).
async fn cut_jetstream(sync: &str) -> (u64, Option<u64>) {
    let volume = Volume::new(VOLUME);
    let (nats, client) = jetstream(&volume, sync).await;
    let stream =
        json!({"name": "S", "subjects": ["log"], "storage": "file", "retention": "limits"});
    let made = ask(&client, "$JS.API.STREAM.CREATE.S", &stream).await;
    assert!(made.get("error").is_none(), "{made}");
    // Sync first, so that the cut loses messages rather than the stream.
    let synced =
        Command::new("sync").arg("--file-system").arg(volume.path()).status().expect("sync starts");
    assert!(synced.success());
    for number in 0..MESSAGES {
        let answer = ask(&client, "log", &json!(number)).await;
        assert_eq!(answer["seq"], number + 1, "an acknowledgement: {answer}");
    }
    drop(nats);
    let left = volume.copy();
    left.mount();
    let (_nats, client) = jetstream(&left, sync).await;
    let info = ask(&client, "$JS.API.STREAM.INFO.S", &Value::Null).await;
    (MESSAGES, info["state"]["messages"].as_u64())
}

/// Starts a server that stores its files on `volume`.
async fn jetstream(volume: &Volume, sync: &str) -> (NatsServer, async_nats::Client) {
    let file = volume.path().with_extension("conf");
    let store = volume.path().join("store");
    let config = format!("jetstream {{ store_dir: {store:?}, sync_interval: {sync:?} }}\n");
    std::fs::write(&file, config).expect("the configuration is written");
    let nats = NatsServer::start_with(&["--config", file.to_str().expect("a path is text")]);
    let client = async_nats::connect(&nats.url).await.expect("a connection");
    (nats, client)
}

async fn ask(client: &async_nats::Client, subject: &'static str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = client.request(subject, body.into()).await.expect("a reply");
    serde_json::from_slice(&answer.payload).expect("JSON")
}

/// MiB.
const VOLUME: u64 = 128;
const MESSAGES: u64 = 500;
