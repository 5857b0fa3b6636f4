//! QUIC in a WebSocket on the HTTPS listener: `cmtp-spec/spec/44-tunnel.md`.

mod addresses;
mod cluster;
mod connections;
mod dialing;
mod upgrades;
mod vectors;
mod windows;

use cmtp_codec::{Frame, Layer, SigningKey};
use cmtp_spec::Status;
use cmtp_tests::wire::{Forge, Wire, salt, signed};
use cmtp_tests::{Node, http, until};
use tokio::io::{AsyncRead, AsyncReadExt};

/// A caller with a token, for connections that a test makes by hand.
struct WireCaller {
    key: SigningKey,
    token: String,
}

impl WireCaller {
    fn new(node: &Node) -> Self {
        let key = SigningKey::from_seed(&[7; 32]).unwrap();
        Self { token: Forge::new(node, key.public()).token(), key }
    }

    fn auth(&self, wire: &Wire) -> [Frame; 1] {
        [wire.auth(&self.token, &self.key)]
    }

    fn echo_request(&self, wire: &Wire, body: &[u8]) -> Layer {
        signed(wire.origin(&self.key, "0xS:echo").with_body(salt(), body.to_vec()), &self.key)
    }

    /// Makes a call that must succeed.
    async fn echo(&self, wire: &Wire, body: &[u8]) {
        let answer = wire.exchange(&self.auth(wire), &self.echo_request(wire, body)).await.answer();
        assert_eq!(answer.status(), Status::OK, "{:?}", answer.last());
    }
}

/// Returns the table that serves the metrics on `port`.
fn metrics_table(port: u16) -> String {
    format!("[http]\nlisten = \"127.0.0.1:{port}\"\n")
}

/// Waits until the metrics on `port` have this line.
async fn await_metric(port: u16, line: &str) {
    until(line, async || {
        let (_, body) = http::get(port, "/metrics").unwrap();
        String::from_utf8_lossy(&body).lines().any(|it| it == line)
    })
    .await;
}

/// Reads until the node has closed or reset the connection.
async fn await_end(mut stream: impl AsyncRead + Unpin) {
    let patience = std::time::Duration::from_secs(60);
    let reading = async { while stream.read(&mut [0; 4096]).await.is_ok_and(|it| it > 0) {} };
    tokio::time::timeout(patience, reading).await.expect("the node closes the tunnel");
}
