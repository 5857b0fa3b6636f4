//! The link on which services make inner calls: `cmtp-spec/spec/43-inner-calls.md`.
//!
//! It is a link of its own, because one malformed request breaks a connection.

use std::sync::Arc;
use std::time::Duration;

use async_nats::{Client, Message, Subject, SubscribeError};
use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::upstream::nats::Bus;
use crate::upstream::nats::isolation::Lane;
use crate::upstream::nats::link::{LinkSettings, NatsLink};

/// The subscription that each connection of that link has.
pub(super) struct InnerCalls {
    prefix: String,
    /// The subject on which the node tests the subscription.
    pub(super) probe: Subject,
    requests: mpsc::Sender<Message>,
    /// Whether the server has granted or denied the subscription on the current connection.
    pub(super) is_settled: watch::Sender<bool>,
}

impl Bus {
    /// Opens a link that passes each message whose subject begins with `prefix` to `requests`, until it
    /// is dropped.
    pub fn listen(&self, prefix: String, requests: mpsc::Sender<Message>) -> Arc<NatsLink> {
        let probe = format!("{prefix}probe").into();
        let is_settled = watch::Sender::new(false);
        let link = NatsLink::open(LinkSettings {
            lane: Lane::INNER_CALLS,
            links: Arc::downgrade(&self.links),
            endpoint: self.links.endpoint.clone(),
            keys: None,
            inner_calls: Some(InnerCalls { prefix, probe, requests, is_settled }),
            metrics: self.links.metrics.clone(),
        });
        *self.links.inner_calls.lock() = Arc::downgrade(&link);
        link
    }

    /// Returns whether that link is subscribed. Waits up to `patience` for an attempt in progress.
    pub(super) async fn takes_inner_calls(&self, patience: Duration) -> bool {
        let link = self.links.inner_calls.lock().upgrade();
        let Some(link) = link else { return false };
        let settled = async { link.inner_calls()?.settle(&link).await };
        timeout(patience, settled).await.is_ok_and(|it| it.is_some()) && !link.is_denied()
    }
}

impl InnerCalls {
    /// [INR-12] Waits until the server has handled the subscription. Returns `None` if the link is down.
    ///
    /// NATS confirms no subscription, and async-nats exposes no ping. But the server handles a connection's
    /// commands in order, so the arrival of a later message shows it, and so does that message's denial.
    async fn settle(&self, link: &NatsLink) -> Option<()> {
        let mut is_settled = self.is_settled.subscribe();
        loop {
            let client = link.client().await?;
            if *is_settled.borrow() {
                return Some(());
            }
            let _lost = client.publish(self.probe.clone(), Bytes::new()).await;
            let _late = timeout(PROBE_INTERVAL, is_settled.wait_for(|it| *it)).await.is_err();
        }
    }

    /// [INR-12] Subscribes in a queue group, or two overlapping connections would each get every call.
    pub(super) async fn subscribe(
        &self,
        client: &Client,
    ) -> Result<AbortOnDropHandle<()>, SubscribeError> {
        let mut messages =
            client.queue_subscribe(format!("{}>", self.prefix), "cmtpd".to_owned()).await?;
        let requests = self.requests.clone();
        let probe = self.probe.clone();
        let is_settled = self.is_settled.clone();
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(message) = messages.next().await {
                if message.subject == probe {
                    is_settled.send_replace(true);
                } else if requests.send(message).await.is_err() {
                    break;
                }
            }
        })))
    }
}

/// The time after which a probe counts as lost.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
