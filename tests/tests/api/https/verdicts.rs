//! What verifiers say about the listener's proofs.

mod content;
mod properties;

use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::process::Output;

use cmtp_codec::{Replay, Verified};
use cmtp_tests::OutputExt;
use cmtp_tests::http::gzip;
use cmtp_tests::witness::until;
use serde_json::Value;

use super::super::client::Call;
use super::super::duplex::scene::{ACCEPT, handshake};
use super::super::upstream::{HOLD, Held};
use super::{Public, authentic};

const ORDER: &str = r#"{"order": "ORD-10441", "name": "M\u00fcller"}"#;

impl Public {
    fn with_fast_log() -> Self {
        Self::new("[log]\ninterval-ms = 100\n")
    }

    /// Returns the link of a call to which `respond` writes the response.
    fn link_of(&self, call: Call, respond: impl FnOnce(Held)) -> String {
        self.scene.exchange(&self.door, call, respond).header("cmtp-proof").to_owned()
    }

    /// Returns the link of a read with a query and a compressed response.
    fn read_order(&self) -> String {
        let call = self.call("GET /orders/7?simulate=1").header("x-tenant", "oak");
        let headers = [
            ("content-type", "application/json"),
            ("content-encoding", "gzip"),
            ("etag", "\"5d41\""),
        ];
        self.link_of(call, |it| it.respond(200, &headers, &gzip(ORDER)))
    }

    /// Returns the link of a stream of `events`, which the API ends or breaks off.
    fn stream_of(&self, line: &str, events: &[&str], is_cut: bool) -> String {
        let (mut stream, link) = self.stream(self.call(line));
        events.iter().for_each(|event| stream.pass(event));
        if is_cut {
            drop(stream.upstream);
            stream.client.assert_broken();
        } else {
            stream.upstream.chunk("");
            stream.client.finish().unwrap();
        }
        link
    }

    /// Returns the link of a WebSocket in which the API echoes each of the caller's `frames`, without its mask.
    fn chat(&self, frames: &[&[u8]]) -> String {
        let call = handshake(self.call("GET /chat")).header(HOLD, "1");
        let mut client = std::net::TcpStream::connect(&self.door.address).unwrap();
        let headers: String =
            call.0.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        write!(client, "{}\r\nhost: shop\r\n{headers}\r\n", call.0.line).unwrap();
        let mut held = self.scene.upstream.held();
        let api = &mut held.0;
        write!(api, "{ACCEPT}\r\n").unwrap();
        let mut reader = std::io::BufReader::new(client.try_clone().unwrap());
        let head = super::Message::read_head(&mut reader).unwrap();
        assert_eq!(head.status(), 101, "{head}");
        for frame in frames {
            client.write_all(frame).unwrap();
            api.read_exact(&mut vec![0; frame.len()]).unwrap();
            let content = if frame[1] < 0x80 { &frame[2..] } else { &frame[6..] };
            let echo = [&[frame[0], frame[1] & 0x7f], content].concat();
            api.write_all(&echo).unwrap();
            reader.read_exact(&mut vec![0; echo.len()]).unwrap();
        }
        client.shutdown(Shutdown::Write).unwrap();
        api.read_to_end(&mut Vec::new()).unwrap();
        api.shutdown(Shutdown::Both).unwrap();
        reader.read_to_end(&mut Vec::new()).unwrap();
        head.header("cmtp-proof").to_owned()
    }

    /// Downloads a proof, once it has an inclusion proof.
    fn logged(&self, link: &str) -> Verified<Replay> {
        until("the call is logged", || {
            let download = Some(self.get(link)).filter(|it| it.status() != 409)?;
            Some(authentic(&self.scene.node.did, download))
                .filter(|it| it.message.seal.proof.is_some())
        })
    }

    /// Writes a file in the user's folder, and returns its path.
    fn save(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.scene.home.file(name);
        fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    fn save_proof(&self, link: &str) -> String {
        self.save("proof.cmtp", self.logged(link).message.to_stored())
    }

    fn verify(&self, files: &[impl AsRef<str>], options: &[&str]) -> Output {
        let mut command = self.scene.home.command();
        command.args(["verify", "--pin", &self.scene.node.did]).args(options);
        command.args(files.iter().map(AsRef::as_ref)).output().unwrap()
    }

    /// Returns the JSON for each file.
    fn verify_json(&self, files: &[impl AsRef<str>], options: &[&str]) -> Vec<Value> {
        let output = self.verify(files, &[options, &["--json"]].concat());
        let all = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        let all: Vec<Value> = all.map(Result::unwrap).collect();
        assert_eq!(all.len(), files.len(), "{}", output.both());
        all
    }
}

/// Returns a caller's frame, with a mask of zeros.
fn masked(first: u8, content: &[u8]) -> Vec<u8> {
    [&[first, 0x80 | u8::try_from(content.len()).unwrap(), 0, 0, 0, 0], content].concat()
}
