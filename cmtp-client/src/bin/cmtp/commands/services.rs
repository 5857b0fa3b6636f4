//! `cmtp services`: NATS service discovery.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::panic;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use async_nats::{ConnectError, Event, StatusCode};
use clap::Args;
use cmtp_client::bus::{self, BusUrl};
use cmtp_client::program;
use cmtp_spec::binding;
use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::terminal;

/// List the services on NATS, with their subjects and statistics.
///
/// Sends $SRV.PING, $SRV.INFO and $SRV.STATS, which every NATS micro service supports, layered or
/// plain. Prints one line per instance. A layered service names its actor: the DID that a node's
/// route pins with `actors`. None of this is authenticated.
///
/// Health is `ok` if the instance responded to all three, and `partial` otherwise; calls to it may
/// still succeed. MEAN is its mean response time since it started, and PING is the round-trip time.
///
///   cmtp services --bus nats://127.0.0.1:4222
///   CMTP_BUS="$(cat bus.url)" cmtp services --wait 2000
///   cmtp services --bus 'tls://bus.example:4222?creds=ann.creds' --json \
///     | jq '.[] | select(.kind == "layered") | .actor'
///
/// Exit codes: 0 success (even with no services), 2 invalid --bus, 3 NATS is unreachable or blocked
/// discovery.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Services {
    /// NATS server, as for `cmtpd serve`; the URL may contain user:password@ or token@.
    ///
    /// Other users on this machine can see the command line, so put a URL with a password in
    /// CMTP_BUS.
    #[arg(long, value_name = "URL", env = "CMTP_BUS", hide_env_values = true)]
    bus: String,
    /// Print a JSON array with one object per instance.
    #[arg(long)]
    json: bool,
    /// Milliseconds to wait for responses; increase it for distant services.
    #[arg(long, value_name = "MS", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    wait: u64,
}

impl Services {
    pub(crate) fn run(self) -> Outcome {
        let url: BusUrl =
            self.bus.parse().map_err(|error| Failure::usage(anyhow!("--bus: {error}")))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("can't start the runtime")?;
        silence_library();
        let finding = find(&url, Duration::from_millis(self.wait));
        let found = match runtime.block_on(catch_signals()?.or(finding)) {
            Ok(found) => found.map_err(Failure::no_node)?,
            Err(signal) => return Ok(Exit::stopped_by(signal)),
        };
        if self.json {
            terminal::write_json(&found.iter().map(Instance::to_json).collect())?;
        } else if found.is_empty() {
            eprintln!("no service responded; for slower services, increase --wait");
        } else {
            terminal::write_out(table(&found).as_bytes())?;
        }
        Ok(Exit::Success)
    }
}

/// A service instance, with the discovery responses that it sent.
#[derive(Debug, Default)]
struct Instance {
    id: String,
    ping: Option<Value>,
    round_trip: Option<Duration>,
    info: Option<Value>,
    stats: Option<Value>,
}

/// Hides panics of the NATS client. Each only closes one connection, which is reported separately.
fn silence_library() {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|location| location.file().contains("async-nats")) {
            usual(panic);
        }
    }));
}

/// Returns the instances that respond within `wait`, sorted by name and id.
async fn find(url: &BusUrl, wait: Duration) -> anyhow::Result<Vec<Instance>> {
    let problems = Problems::default();
    let result = futures::try_join!(
        discover(url, "$SRV.PING", wait, &problems),
        discover(url, "$SRV.INFO", wait, &problems),
        discover(url, "$SRV.STATS", wait, &problems),
    );
    let (pings, infos, stats) =
        result.with_context(|| format!("can't connect to NATS at {url}"))?;
    let problems = std::mem::take(&mut *problems.0.lock());
    let problems = problems.into_iter().collect::<Vec<_>>().join("; ");
    if !problems.is_empty() && pings.is_empty() && infos.is_empty() && stats.is_empty() {
        bail!("NATS {url}: {problems}");
    }
    if !problems.is_empty() {
        eprintln!("services may be missing here: {problems}");
    }
    let mut found = BTreeMap::new();
    let mut put = |responses: Vec<(Value, Duration)>, store: fn(&mut Instance, Value, Duration)| {
        for (response, after) in responses {
            let (name, id) = (text(&response, "name"), text(&response, "id"));
            // An instance without an id can't be distinguished from others.
            if !id.is_empty() && found.len() < INSTANCES_MAX {
                let entry = found.entry((name, id.clone()));
                store(
                    entry.or_insert_with(|| Instance { id, ..Instance::default() }),
                    response,
                    after,
                );
            }
        }
    };
    put(pings, |found, ping, after| {
        found.ping = Some(ping);
        found.round_trip = Some(after);
    });
    put(infos, |found, info, _after| found.info = Some(info));
    put(stats, |found, stats, _after| found.stats = Some(stats));
    Ok(found.into_values().collect())
}

/// NATS errors that may have hidden services.
#[derive(Clone, Default)]
struct Problems(Arc<Mutex<BTreeSet<String>>>);

impl Problems {
    fn note(&self, event: &Event) {
        let text = match event {
            Event::Disconnected => UNREADABLE.to_owned(),
            Event::ServerError(error) => terminal::printable(&error.to_string()),
            _ => return,
        };
        self.0.lock().insert(text);
    }
}

/// Returns the JSON responses that arrive within `wait`, each with its latency. Skips others.
///
/// Each request has its own connection, because a response that the client can't parse closes it.
async fn discover(
    url: &BusUrl,
    subject: &'static str,
    wait: Duration,
    problems: &Problems,
) -> Result<Vec<(Value, Duration)>, ConnectError> {
    let prefix = bus::inbox_prefix(url.reveal());
    let connecting = bus::connect_with(url.reveal(), |options| {
        let problems = problems.clone();
        options.name("cmtp").custom_inbox_prefix(&prefix).event_callback(move |event| {
            problems.note(&event);
            ready(())
        })
    });
    let client = connecting.await?;
    let inbox = client.new_inbox();
    let lost = || problems.note(&Event::Disconnected);
    let Ok(mut responses) = client.subscribe(inbox.clone()).await else {
        lost();
        return Ok(Vec::new());
    };
    let started = Instant::now();
    let result = client.publish_with_reply(subject, inbox, "".into()).await;
    if result.is_err() || client.flush().await.is_err() {
        lost();
    }
    let mut found = Vec::new();
    let until = tokio::time::sleep(wait);
    tokio::pin!(until);
    loop {
        let message = tokio::select! {
            message = responses.next() => message,
            () = &mut until => return Ok(found),
        };
        match message {
            // There are no subscribers, so there is nothing to wait for.
            Some(message) if message.status == Some(StatusCode::NO_RESPONDERS) => return Ok(found),
            Some(message) => {
                let response = serde_json::from_slice(&message.payload);
                found.extend(response.ok().map(|response| (response, started.elapsed())));
            }
            None => {
                lost();
                return Ok(found);
            }
        }
        if found.len() >= INSTANCES_MAX {
            return Ok(found);
        }
    }
}

impl Instance {
    /// Returns the value of `key` in the first response that has it.
    fn field(&self, key: &str) -> &Value {
        let responses = [&self.info, &self.ping, &self.stats].into_iter().flatten();
        responses
            .map(|response| &response[key])
            .find(|value| !value.is_null())
            .unwrap_or(&Value::Null)
    }

    fn metadata(&self, key: &str) -> Option<&str> {
        self.field("metadata")[key].as_str()
    }

    fn is_layered(&self) -> bool {
        self.metadata(binding::SERVICE_KIND) == Some(binding::SERVICE_LAYERED)
    }

    fn kind(&self) -> &'static str {
        if self.is_layered() { "layered" } else { "plain" }
    }

    fn health(&self) -> &'static str {
        let complete = self.ping.is_some() && self.info.is_some() && self.stats.is_some();
        if complete { "ok" } else { "partial" }
    }

    /// Returns the endpoints, with their statistics if available.
    fn endpoints(&self) -> Vec<Value> {
        let list = |response: &Option<Value>| {
            let endpoints = response.as_ref().and_then(|response| response["endpoints"].as_array());
            endpoints.cloned().unwrap_or_default()
        };
        let (infos, stats) = (list(&self.info), list(&self.stats));
        let shown = if infos.is_empty() { &stats } else { &infos };
        let one = |endpoint: &Value| {
            let counted = stats.iter().find(|counted| counted["subject"] == endpoint["subject"]);
            let counted = counted.unwrap_or(&Value::Null);
            json!({
                "name": endpoint["name"],
                "subject": endpoint["subject"],
                "queue_group": endpoint["queue_group"],
                "requests": counted["num_requests"],
                "errors": counted["num_errors"],
                "average_ns": counted["average_processing_time"],
                "last_error": counted["last_error"],
            })
        };
        shown.iter().map(one).collect()
    }

    fn to_json(&self) -> Value {
        let schemes = self.metadata(binding::SERVICE_SCHEMES);
        json!({
            "name": self.field("name"),
            "id": self.id,
            "version": self.field("version"),
            "description": self.field("description"),
            "kind": self.kind(),
            "actor": self.metadata(binding::SERVICE_ACTOR),
            "schemes": schemes.map(|schemes| schemes.split(' ').collect::<Vec<_>>()),
            "health": self.health(),
            "round_trip_us": self.round_trip.map(|after| after.as_micros() as u64),
            "started": self.stats.as_ref().map(|stats| &stats["started"]),
            "endpoints": self.endpoints(),
        })
    }
}

fn table(found: &[Instance]) -> String {
    let head = [
        "NAME", "VERSION", "KIND", "HEALTH", "PING", "SUBJECT", "GROUP", "REQUESTS", "ERRORS",
        "MEAN",
    ];
    let mut rows = vec![(head.map(str::to_owned).to_vec(), None)];
    for instance in found {
        let own = [
            shown(instance.field("name")),
            shown(instance.field("version")),
            instance.kind().to_owned(),
            instance.health().to_owned(),
            instance.round_trip.map_or_else(|| "-".to_owned(), milliseconds),
        ];
        let mut endpoints = instance.endpoints();
        if endpoints.is_empty() {
            endpoints.push(Value::Null);
        }
        let actor = instance.metadata(binding::SERVICE_ACTOR).map(terminal::printable);
        let last = endpoints.len() - 1;
        for (number, endpoint) in endpoints.iter().enumerate() {
            let mut row = if number == 0 { own.to_vec() } else { vec![String::new(); own.len()] };
            row.extend(
                ["subject", "queue_group", "requests", "errors"].map(|key| shown(&endpoint[key])),
            );
            let mean = endpoint["average_ns"].as_u64().map(Duration::from_nanos);
            row.push(mean.map_or_else(|| "-".to_owned(), milliseconds));
            let shows_actor = number == last && instance.is_layered();
            rows.push((row, actor.clone().filter(|_| shows_actor)));
        }
    }
    let aligned = program::table(rows.iter().map(|(row, _)| row));
    let mut text = String::new();
    for (line, (_, actor)) in aligned.split_inclusive('\n').zip(&rows) {
        text.push_str(line);
        if let Some(actor) = actor {
            text.push_str(&format!("  actor {actor}\n"));
        }
    }
    text
}

/// Formats a peer's value for a terminal.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => terminal::printable(text),
        other => terminal::printable(&other.to_string()),
    }
}

fn text(response: &Value, key: &str) -> String {
    response[key].as_str().unwrap_or_default().to_owned()
}

fn milliseconds(span: Duration) -> String {
    format!("{:.2} ms", span.as_secs_f64() * 1_000.0)
}

const UNREADABLE: &str = "a connection closed, possibly because a response had a header that is not text; run the \
     command again";
/// More instances than anyone reads. The limit keeps NATS peers from exhausting memory.
const INSTANCES_MAX: usize = 10_000;
