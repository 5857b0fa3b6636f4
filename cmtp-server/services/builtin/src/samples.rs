//! Stateless sample services for trying out a node.

use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_server_core::service::{Call, Reply, Segments, Service, arguments, lines_reply, number};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tokio::time::MissedTickBehavior;

/// A service that replies at once.
pub struct Sample {
    reply: fn(&Call<'_>) -> Result<Reply, Refusal>,
    about: &'static str,
}

pub const ECHO: Sample = Sample { reply: echo, about: "returns the body, or the arguments" };
pub const HELLO: Sample = Sample { reply: hello, about: "greets the first argument" };
pub const TICKS: Sample = Sample {
    reply: |call| ticks(call.args()).map(lines_reply),
    about: "the node's clock, line by line; arguments: lines, milliseconds between them",
};
pub const TIME: Sample =
    Sample { reply: |_| Ok(Reply::ok("text/plain", clock_text()?)), about: "the node's clock" };
pub const WHOAMI: Sample = Sample {
    reply: |call| Ok(Reply::ok("text/plain", call.caller.to_string())),
    about: "the caller's DID",
};

impl Service for Sample {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async { (self.reply)(call) }.boxed()
    }

    fn about(&self) -> &str {
        self.about
    }
}

fn echo(call: &Call<'_>) -> Result<Reply, Refusal> {
    let content_type = call.origin.value(FieldIndex::CONTENT_TYPE).cloned();
    Ok(match (call.origin.data(), call.args()) {
        (Some(body), _) => Reply {
            fields: Vec::from_iter(
                content_type.map(|it| Field::bytes(FieldIndex::CONTENT_TYPE, it)),
            ),
            body: Some(body.clone()),
            ..Reply::empty(Status::OK)
        },
        (None, Some(args)) => Reply::ok("application/json", args.to_owned()),
        (None, None) => Reply::empty(Status::OK),
    })
}

fn hello(call: &Call<'_>) -> Result<Reply, Refusal> {
    let names = arguments(call.args())?;
    let name = names.first().and_then(|name| name.as_str()).unwrap_or("world");
    Ok(Reply::ok("text/plain", format!("Hello, {name}!")))
}

/// Returns the node's clock in RFC 3339, with microseconds.
fn clock_text() -> Result<String, Refusal> {
    clock::on_calendar(clock::now())
        .map(|now| format!("{now:.6}"))
        .ok_or_else(|| Refusal::internal("the node's clock is unusable"))
}

/// `0xS:time:ticks`: streams the node's clock, one line per tick.
///
/// The arguments are the number of lines (default: unlimited) and the interval in milliseconds
/// (default: 1,000, minimum: 1).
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

/// Default interval of `0xS:time:ticks`, in milliseconds.
const TICK_MS: u64 = 1_000;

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
        let reply = WHOAMI.call(&call).await.ok().unwrap();
        assert_eq!(reply.body.unwrap(), caller.to_string());
    }
}
