//! The link on which services make inner calls: `cmtp-spec/spec/43-inner-calls.md`.
//!
//! It is a link of its own, because one malformed request breaks a connection.

use std::sync::Arc;
use std::time::Duration;

use async_nats::{Client, Message, SubscribeError};
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::upstream::nats::Bus;
use crate::upstream::nats::isolation::Lane;
use crate::upstream::nats::link::{LinkSettings, NatsLink};

/// The subscription that each connection of that link has.
pub(super) struct InnerCalls {
    prefix: String,
    requests: mpsc::Sender<Message>,
}

impl Bus {
    /// Opens a link that passes each message whose subject begins with `prefix` to `requests`, until it
    /// is dropped.
    pub fn listen(&self, prefix: String, requests: mpsc::Sender<Message>) -> Arc<NatsLink> {
        let link = NatsLink::open(LinkSettings {
            lane: Lane::INNER_CALLS,
            links: Arc::downgrade(&self.links),
            endpoint: self.links.endpoint.clone(),
            keys: None,
            inner_calls: Some(InnerCalls { prefix, requests }),
            metrics: self.links.metrics.clone(),
        });
        *self.links.inner_calls.lock() = Arc::downgrade(&link);
        link
    }

    /// Returns whether that link is subscribed. Waits up to `patience` for an attempt in progress.
    pub(super) async fn takes_inner_calls(&self, patience: Duration) -> bool {
        let link = self.links.inner_calls.lock().upgrade();
        let Some(link) = link else { return false };
        timeout(patience, link.client()).await.is_ok_and(|it| it.is_some()) && !link.is_denied()
    }
}

impl InnerCalls {
    /// [INR-12] Subscribes in a queue group, or two overlapping connections would each get every call.
    pub(super) async fn subscribe(
        &self,
        client: &Client,
    ) -> Result<AbortOnDropHandle<()>, SubscribeError> {
        let mut messages =
            client.queue_subscribe(format!("{}>", self.prefix), "cmtpd".to_owned()).await?;
        let requests = self.requests.clone();
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(message) = messages.next().await
                && requests.send(message).await.is_ok()
            {}
        })))
    }
}
