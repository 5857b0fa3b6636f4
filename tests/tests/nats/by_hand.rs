//! A service whose every step is made by the test, so that the test decides the order of events.

use std::time::Duration;

use async_nats::{Client, ConnectOptions, HeaderMap, Message, Subscriber};
use cmtp_tests::{round_trip, until};
use futures::StreamExt;
use tokio::task::JoinHandle;

/// A subscription to the subjects below one prefix.
pub(crate) struct HandService {
    pub(crate) client: Client,
    requests: Subscriber,
}

/// A request that the service has received.
pub(crate) struct Received {
    client: Client,
    pub(crate) message: Message,
}

impl HandService {
    pub(crate) async fn start(url: &str, prefix: &str) -> Self {
        Self::with(ConnectOptions::new(), url, prefix).await
    }

    pub(crate) async fn with(options: ConnectOptions, url: &str, prefix: &str) -> Self {
        let client = options.request_timeout(Some(PATIENCE)).connect(url).await.unwrap();
        let requests = client.subscribe(format!("{prefix}.>")).await.unwrap();
        round_trip(&client).await;
        Self { client, requests }
    }

    pub(crate) async fn next(&mut self) -> Received {
        let message = tokio::time::timeout(PATIENCE, self.requests.next()).await;
        Received { client: self.client.clone(), message: message.expect("no request").unwrap() }
    }

    /// Skips the requests of earlier attempts, which have another body.
    pub(crate) async fn next_with(&mut self, body: &str) -> Received {
        loop {
            let request = self.next().await;
            if request.message.payload == body.as_bytes() {
                return request;
            }
        }
    }
}

impl Received {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        header(&self.message, name)
    }

    pub(crate) fn via(&self) -> String {
        self.header("cmtp-via").unwrap().to_owned()
    }

    /// Starts an inner call.
    pub(crate) fn call(&self, subject: &str, body: &str) -> JoinHandle<Message> {
        self.call_with(subject, &[], body)
    }

    pub(crate) fn call_with(
        &self,
        subject: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> JoinHandle<Message> {
        let client = self.client.clone();
        let subject = self.via() + subject;
        let headers = header_map(headers);
        let body = body.to_owned();
        tokio::spawn(async move {
            client.request_with_headers(subject, headers, body.into()).await.unwrap()
        })
    }

    /// Waits until the node no longer accepts the secret. `listed` is a subject that it may call.
    pub(crate) async fn until_ended(&self, listed: &str) {
        // The invalid method gets 400 while the secret is valid.
        let probe = || self.call_with(listed, &[("http-method", "?")], "");
        until("the secret has ended", async || code(&probe().await.unwrap()) == Some("403")).await;
    }

    pub(crate) async fn reply(&self, body: &str) {
        self.reply_with(&[], body).await;
    }

    /// Replies with a micro error.
    pub(crate) async fn fail(&self, code: &str) {
        self.reply_with(&[(ERROR_CODE, code), (ERROR_TEXT, "no")], "failed").await;
    }

    pub(crate) async fn reply_with(&self, headers: &[(&str, &str)], body: &str) {
        let to = self.message.reply.clone().unwrap();
        let sent =
            self.client.publish_with_headers(to, header_map(headers), body.to_owned().into());
        sent.await.unwrap();
    }
}

pub(crate) fn header<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    Some(message.headers.as_ref()?.get(name)?.as_str())
}

/// Returns the code of a micro error.
pub(crate) fn code(reply: &Message) -> Option<&str> {
    header(reply, ERROR_CODE)
}

fn header_map(headers: &[(&str, &str)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    headers.iter().for_each(|(name, value)| map.append(*name, *value));
    map
}

const ERROR_CODE: &str = "Nats-Service-Error-Code";
pub(crate) const ERROR_TEXT: &str = "Nats-Service-Error";
const PATIENCE: Duration = Duration::from_secs(60);
