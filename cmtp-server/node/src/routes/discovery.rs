//! [NAT-75] The endpoints that NATS micro services announce, for the list of targets.
//!
//! Each survey has a connection of its own. Any NATS client can reply, and a malformed reply, a flood or
//! a denial must not reach the connections that carry calls.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::{Client, ConnectOptions, Event, StatusCode};
use cmtp_server_core::service::plan::Announced;
use cmtp_server_core::upstream::nats::Bus;
use cmtp_spec::limits;
use cmtp_view::printable;
use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

type Survey = Shared<BoxFuture<'static, Arc<Announced>>>;

/// The latest survey of the services.
pub(super) struct Discovery {
    bus: Bus,
    latest: Mutex<Option<(Instant, Survey)>>,
    is_denial_logged: Arc<AtomicBool>,
}

/// A reply to `$SRV.INFO`.
#[derive(Deserialize)]
struct Info {
    description: Option<String>,
    endpoints: Vec<InfoEndpoint>,
}

#[derive(Deserialize)]
struct InfoEndpoint {
    subject: String,
    metadata: Option<Metadata>,
}

#[derive(Deserialize)]
struct Metadata {
    description: Option<String>,
}

impl Discovery {
    pub(super) fn new(bus: &Bus) -> Self {
        Self { bus: bus.clone(), latest: Mutex::default(), is_denial_logged: Arc::default() }
    }

    /// Returns the result of a recent survey. Callers can neither add surveys nor cancel one.
    pub(super) fn announced(&self) -> Survey {
        let mut latest = self.latest.lock();
        latest.take_if(|(started, _)| started.elapsed() >= LIFETIME);
        let (_, survey) = latest.get_or_insert_with(|| {
            let task = tokio::spawn(survey(self.bus.clone(), Arc::clone(&self.is_denial_logged)));
            let result = task.map(|it| Arc::new(it.ok().flatten().unwrap_or_default()));
            (Instant::now(), result.boxed().shared())
        });
        survey.clone()
    }
}

/// Returns `None` if NATS is unreachable, which the links report.
async fn survey(bus: Bus, is_denial_logged: Arc<AtomicBool>) -> Option<Announced> {
    let client = timeout(CONNECT_TIME, connect(&bus, &is_denial_logged)).await.ok()??;
    let inbox = client.new_inbox();
    let replies = client.subscribe(inbox.clone()).await.ok()?;
    client.publish_with_reply(INFO, inbox, "".into()).await.ok()?;
    let mut replies = pin!(replies.take_until(sleep(REPLY_TIME)));
    let mut announced = Announced::new();
    let mut bytes = 0;
    while let Some(reply) = replies.next().await {
        bytes += reply.length;
        if bytes > BYTES_MAX || reply.status == Some(StatusCode::NO_RESPONDERS) {
            break;
        }
        let Ok(info) = serde_json::from_slice::<Info>(&reply.payload) else { continue };
        let room = (ENDPOINTS_MAX - announced.len()).min(limits::TARGETS_LISTED_MAX as usize);
        for InfoEndpoint { subject, metadata } in info.endpoints.into_iter().take(room) {
            let own = metadata.and_then(|it| it.description);
            let text = own.as_deref().or(info.description.as_deref()).unwrap_or_default();
            announced.entry(subject).or_insert_with(|| cut(&printable(cut(text))).to_owned());
        }
    }
    Some(announced)
}

/// Connects to the first of the known servers that accepts.
async fn connect(bus: &Bus, is_denial_logged: &Arc<AtomicBool>) -> Option<Client> {
    let (url, servers, is_tls) = bus.servers()?;
    let complete = |options: ConnectOptions| {
        let is_logged = Arc::clone(is_denial_logged);
        let options = if is_tls { options.require_tls(true) } else { options };
        options
            .name("cmtpd discovery")
            .custom_inbox_prefix(cmtp_bus::inbox_prefix(url.reveal()))
            .subscription_capacity(REPLIES_MAX)
            .event_callback(move |event| {
                if matches!(event, Event::ServerError(error) if error.to_string().contains(INFO))
                    && !is_logged.swap(true, Ordering::Relaxed)
                {
                    tracing::info!(
                        "`cmtp ls` lists no NATS endpoints, because the node may not publish to {INFO}"
                    );
                }
                ready(())
            })
    };
    let mut attempts = FuturesUnordered::new();
    for (position, server) in (0_u32..).zip(servers) {
        let url = &url;
        attempts.push(async move {
            sleep(ATTEMPT_DELAY * position).await;
            server.connect(url, complete).await
        });
    }
    loop {
        if let Ok(client) = attempts.next().await? {
            return Some(client);
        }
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(DESCRIPTION_MAX)]
}

const INFO: &str = "$SRV.INFO";
const LIFETIME: Duration = Duration::from_secs(10);
/// Time after which the next server is tried too.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
const CONNECT_TIME: Duration = Duration::from_secs(2);
const REPLY_TIME: Duration = Duration::from_millis(250);
/// Replies that may wait to be read. Each instance of each service sends one.
const REPLIES_MAX: usize = 1024;
/// The size of all replies of a survey, and so of all subjects.
const BYTES_MAX: usize = 4 << 20;
/// The endpoints of all services. One reply can have a tenth of them.
const ENDPOINTS_MAX: usize = 10_000;
/// In bytes.
const DESCRIPTION_MAX: usize = 200;
