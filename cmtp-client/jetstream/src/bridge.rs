//! The two ends of a bridge, and the retries that both directions share.

use std::fmt::Display;
use std::time::Duration;

use async_nats::jetstream::context::RequestErrorKind;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::{self, Context, ErrorCode};
use cmtp_bus::BusUrl;
use cmtp_client_core::Channel;
use cmtp_codec::display::printable;
use cmtp_codec::{Digest, Fqmn};
use serde::Deserialize;
use serde_json::json;

use crate::error::{BridgeError, Halt};

/// The channel and the subject to bridge.
pub struct Bridge<'a> {
    /// The connection to the node.
    pub channel: &'a Channel,
    /// The events on that node.
    pub target: &'a Fqmn,
    /// The NATS server, in the syntax of [`BusUrl`].
    pub bus: &'a str,
    /// A subject of an existing stream.
    pub subject: &'a str,
    /// The JetStream domain of the stream, if it is not that of the server.
    pub domain: Option<&'a str>,
    /// Receives a line of text for each problem that does not stop the bridge.
    pub on_warning: fn(&str),
}

impl Bridge<'_> {
    /// Connects to JetStream.
    pub(crate) async fn connect(&self) -> Result<Context, BridgeError> {
        let url: BusUrl = self.bus.parse().map_err(BridgeError::InvalidBus)?;
        let client = cmtp_bus::connect(url.reveal(), "cmtp jetstream").await;
        let client = client.map_err(|source| BridgeError::Connect { url, source })?;
        Ok(match self.domain {
            Some(domain) => jetstream::with_domain(client, domain),
            None => jetstream::new(client),
        })
    }

    /// Returns a stable name for this combination of node, target and subject.
    pub(crate) async fn fingerprint(&self) -> Result<String, BridgeError> {
        let node = self.channel.connect().await.map_err(|it| BridgeError::Read(it.into()))?.node();
        let ends = format!("{node} {} {}", self.target, self.subject);
        let digest = Digest::of(ends.as_bytes()).to_string();
        Ok(format!("{digest:.32}"))
    }

    /// Returns the name of the only stream that has the subject.
    pub(crate) async fn find_stream(&self, context: &Context) -> Result<String, BridgeError> {
        match &self.streams(context).await?[..] {
            [] => Err(BridgeError::NoStream { subject: self.subject.to_owned() }),
            [name] => Ok(name.clone()),
            names => Err(BridgeError::SeveralStreams {
                subject: self.subject.to_owned(),
                streams: printable(&names.join(", ")),
            }),
        }
    }

    /// Lists the streams whose subjects overlap with the subject.
    pub(crate) async fn streams(&self, context: &Context) -> Result<Vec<String>, BridgeError> {
        #[derive(Deserialize)]
        struct Names {
            streams: Option<Vec<String>>,
        }

        let unavailable = |error: &dyn Display| BridgeError::Lookup {
            subject: self.subject.to_owned(),
            cause: printable(&error.to_string()),
        };
        let filter = json!({ "subject": self.subject });
        self.retry("JetStream", async || match context.request("STREAM.NAMES", &filter).await {
            Ok(Response::Ok(Names { streams })) => Ok(streams.unwrap_or_default()),
            // A cluster that is electing a leader gives this error, or no response.
            Ok(Response::Err { error })
                if error.error_code() == ErrorCode::CLUSTER_NOT_AVAILABLE =>
            {
                Err(Halt::nats(error))
            }
            Err(error) if error.kind() == RequestErrorKind::TimedOut => Err(Halt::nats(error)),
            Ok(Response::Err { error }) => Err(unavailable(&error).into()),
            Err(error) => Err(unavailable(&error).into()),
        })
        .await
    }

    /// Repeats `attempt` after each NATS error, and warns of the error unless it is the same as the last.
    pub(crate) async fn retry<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, Halt>,
    ) -> Result<T, BridgeError> {
        let mut last_error = None;
        loop {
            match attempt().await {
                Ok(done) => return Ok(done),
                Err(Halt::Fatal(error)) => return Err(error),
                Err(Halt::Nats(why)) if last_error.as_ref() == Some(&why) => {}
                Err(Halt::Nats(why)) => {
                    self.warn(&format!("{}: {why}; trying again", printable(what)));
                    last_error = Some(why);
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    pub(crate) fn warn(&self, warning: &str) {
        (self.on_warning)(warning);
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(500);
