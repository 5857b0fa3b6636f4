//! Stateless sample services for trying out a node.

use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_spec::{BusAuth, FieldIndex, Status};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tokio::time::MissedTickBehavior;

use crate::clock;
use crate::refusal::Refusal;
use crate::services::service::{Call, Reply, Segments, Service, arguments, number};

/// `0xS:echo`: returns the body, or the arguments if there is no body.
pub(super) struct Echo;

impl Service for Echo {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let content_type = call.origin.value(FieldIndex::CONTENT_TYPE).cloned();
        let reply = match (call.origin.data(), call.args()) {
            (Some(body), _) => Reply {
                fields: content_type
                    .map(|value| Field::bytes(FieldIndex::CONTENT_TYPE, value))
                    .into_iter()
                    .collect(),
                body: Some(body.clone()),
                ..Reply::empty(Status::OK)
            },
            (None, Some(args)) => Reply::ok("application/json", args.to_owned()),
            (None, None) => Reply::empty(Status::OK),
        };
        async { Ok(reply) }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "returns the body, or the arguments"
    }
}

/// `0xS:time`: the node's clock, RFC 3339 with microseconds.
pub(super) struct Time;

impl Service for Time {
    fn call<'a>(&'a self, _call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let text = clock_text();
        async { Ok(Reply::ok("text/plain", text?)) }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "the node's clock"
    }
}

fn clock_text() -> Result<String, Refusal> {
    clock::on_calendar(clock::now())
        .map(|now| format!("{now:.6}"))
        .ok_or_else(|| Refusal::new(Status::INTERNAL_ERROR, "the node's clock is unusable"))
}

/// `0xS:time:ticks`: streams the node's clock, one line per tick.
///
/// The arguments are the number of lines (default: unlimited) and the interval in milliseconds
/// (default: 1,000, minimum: 1).
pub(super) struct Ticks;

impl Service for Ticks {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let reply = ticks(call.args()).map(Reply::lines);
        async { reply }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "the node's clock, line by line; arguments: lines, milliseconds between them"
    }
}

fn ticks(args: Option<&str>) -> Result<Segments, Refusal> {
    let args = arguments(args)?;
    let (count, every) = (number(&args, 0)?, number(&args, 1)?.unwrap_or(TICK_MS).max(1));
    let mut every = tokio::time::interval(Duration::from_millis(every));
    // A slow reader wants the current time, not a burst of missed ticks.
    every.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let ticks = futures::stream::unfold((count, every), |(left, mut every)| async move {
        let left = match left {
            Some(0) => return None,
            left => left.map(|left| left - 1),
        };
        every.tick().await;
        Some((clock_text().map(|text| Bytes::from(text + "\n")), (left, every)))
    });
    Ok(ticks.boxed())
}

/// Greets the first argument. The demo calls this service through a name.
pub(super) struct Hello;

impl Service for Hello {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let names = call.args().map(serde_json::from_str::<Vec<serde_json::Value>>);
        let reply = match names.transpose() {
            Ok(names) => {
                let first = names.and_then(|names| names.into_iter().next());
                let name = first.as_ref().and_then(|name| name.as_str()).unwrap_or("world");
                Ok(Reply::ok("text/plain", format!("Hello, {name}!")))
            }
            Err(error) => Err(Refusal::new(Status::BAD_REQUEST, format!("arguments: {error}"))),
        };
        async { reply }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "greets the first argument"
    }
}

/// Default interval of `0xS:time:ticks`, in milliseconds.
const TICK_MS: u64 = 1_000;

/// `0xS:whoami`: the caller's DID.
pub(super) struct Whoami;

impl Service for Whoami {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let reply = Reply::ok("text/plain", call.caller.to_string());
        async { Ok(reply) }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "the caller's DID"
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Digest, Fqmn, Layer, PublicKey, Salt};
    use cmtp_spec::Step;

    use super::*;

    #[tokio::test]
    async fn whoami_returns_the_callers_did() {
        let caller = PublicKey([7; 32]);
        let call = Call {
            caller,
            token_id: "",
            target: &Fqmn::parse_target("0xS:whoami").unwrap(),
            origin: &Layer::new(Step::ORIGIN, caller, 0, Salt([0; 16])),
            origin_hash: Digest::ZERO,
            subject: "",
            time_left: Duration::ZERO,
            dispatched: None,
        };
        let reply = Whoami.call(&call).await.ok().unwrap();
        assert_eq!(reply.body.unwrap(), caller.to_string());
    }
}
