//! One service with the same behavior on HTTP and on NATS.

use std::io::{BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, Sender, channel};

use cmtp_tests::{NatsServer, round_trip};
use futures::StreamExt;
use tokio::runtime::Runtime;

use crate::api::message::Message;

/// Makes the service respond with this error code.
pub(super) const FAIL: &str = "x-fail";
/// The value of `set-cookie` in every response.
pub(super) const COOKIE: &str = "id=cookie-of-the-service";

/// A service that echoes each body. On NATS, the `line` of a request is its subject.
pub(super) struct Service {
    /// The route's `to`.
    pub(super) to: String,
    requests: Receiver<Message>,
    _runtime: Option<Runtime>,
}

impl Service {
    pub(super) fn on_http() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = format!("http://{}", listener.local_addr().unwrap());
        let (seen, requests) = channel();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let Ok(mut request) = Message::read_head(&mut stream) else { continue };
                let mut body = vec![0; request.length().unwrap_or_default()];
                stream.read_exact(&mut body).unwrap();
                request.body.clone_from(&body);
                let status = request.values(FAIL).first().copied().unwrap_or("200").to_owned();
                seen.send(request).unwrap();
                let headers = HEADERS.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
                let head = format!(
                    "HTTP/1.1 {status} X\r\n{headers}connection: close\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                stream.get_mut().write_all(&[head.as_bytes(), &body].concat()).unwrap();
            }
        });
        Self { to, requests, _runtime: None }
    }

    /// Subscribes to `subject`. The text of an error quotes the request.
    pub(super) fn on_nats(server: &NatsServer, subject: &'static str) -> Self {
        let runtime = Runtime::new().unwrap();
        let (seen, requests) = channel();
        runtime.block_on(async {
            let client = async_nats::connect(&server.url).await.unwrap();
            let mut messages = client.subscribe(subject).await.unwrap();
            round_trip(&client).await;
            tokio::spawn(async move {
                while let Some(message) = messages.next().await {
                    let headers = reply_headers(&message, &seen);
                    client
                        .publish_with_headers(message.reply.unwrap(), headers, message.payload)
                        .await
                        .unwrap();
                }
            });
        });
        Self { to: "nats:acme.shop".to_owned(), requests, _runtime: Some(runtime) }
    }

    /// Returns the only request since the last call of this method.
    #[track_caller]
    pub(super) fn take_one(&self) -> Message {
        let mut all = Vec::from_iter(self.requests.try_iter());
        assert_eq!(all.len(), 1, "{:?}", Vec::from_iter(all.iter().map(|it| &it.line)));
        all.remove(0)
    }
}

fn reply_headers(message: &async_nats::Message, seen: &Sender<Message>) -> async_nats::HeaderMap {
    let sent = message.headers.clone().unwrap_or_default();
    let lines = sent
        .iter()
        .flat_map(|(name, values)| values.iter().map(move |it| (name.to_string(), it.to_string())));
    let request = Message {
        line: message.subject.to_string(),
        headers: lines.collect(),
        body: message.payload.to_vec(),
        port: 0,
    };
    // As `Msg.respond` of nats-py does.
    let mut headers = sent.clone();
    headers.insert("Service-Error", "not an error");
    HEADERS.into_iter().for_each(|(name, value)| headers.insert(name, value));
    if message.subject.ends_with(".untyped") {
        headers = async_nats::HeaderMap::new();
    }
    if message.subject.ends_with(".named") {
        headers.insert("X-Name", "Zoë");
    }
    if let Some(code) = sent.get(FAIL) {
        if code.as_str() != "none" {
            headers.insert("Nats-Service-Error-Code", code.as_str());
        }
        headers.insert("Nats-Service-Error", format!("invalid {}", request.text()));
    }
    seen.send(request).unwrap();
    headers
}

const HEADERS: [(&str, &str); 4] = [
    ("Content-Type", "application/json"),
    ("X-Region", "north"),
    ("Set-Cookie", COOKIE),
    ("Cmtp-User", "customer-7"),
];
