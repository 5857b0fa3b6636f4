//! `cmtp jetstream import`: a message that is delivered again makes the same request, which the node does once (IDM-2).
//!
//! Its id is made of stream, sequence and a time that the durable consumer keeps in its metadata.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::stream::Stream;
use clap::Args;
use cmtp_client::Request;
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_spec::limits;
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use uuid::Builder;

use crate::ask::{Stopped, act, written};
use crate::events::channel;
use crate::exit::{Failure, Outcome};
use crate::jetstream::{Ends, Halt};
use crate::refusal::failed;

/// Publish the messages of a JetStream subject as events of a channel: each once, in their order.
///
/// It runs until it is stopped, and goes on where a durable consumer is, which it makes. The subject may have * and >;
/// that of each message is the event's key. Where it stood still for more than 45 minutes, what was under way may come
/// twice, and it says so.
///
///   cmtp jetstream import cmtp://127.0.0.1/payments --bus nats://127.0.0.1:4222 --subject 'payments.>'
///
/// Exit codes: 1 where the node refuses; 2 for usage; 3 where there is no node or no bus; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Import {
    #[command(flatten)]
    ends: Ends,
    /// How many messages are under way at once, 1 to 256. More than one is faster, and the events may get another order.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    at_once: u16,
}

impl Import {
    pub(super) fn run(self) -> Outcome {
        let Ends { url, caller, subject, .. } = &self.ends;
        let target = channel(url, "0xEW").map_err(Failure::usage)?;
        act((caller, url), &target, async |channel| {
            let node =
                channel.connect().await.map_err(|it| Stopped::Failed(failed(it.into())))?.node();
            let name = Digest::of(format!("{node} {target} {subject}").as_bytes()).to_string();
            let name = format!("cmtp-{name:.32}");
            self.ends
                .keep(async |_, stream| {
                    loop {
                        let (consumer, time) = self.consumer(stream, &name, &target).await?;
                        let batch =
                            consumer.batch().max_messages(BATCH).expires(WAIT).messages().await;
                        let messages = batch.map_err(Halt::bus)?.map(|it| it.map_err(Halt::bus));
                        messages
                            .try_for_each_concurrent(usize::from(self.at_once), async |message| {
                                written(
                                    &target,
                                    channel.call(request(&message, &target, time)?).await,
                                )?;
                                message.ack().await.map_err(Halt::bus)
                            })
                            .await?;
                    }
                })
                .await
        })
    }

    /// The durable consumer, and the time of its requests' ids, milliseconds since 1970.
    async fn consumer(
        &self,
        stream: &Stream,
        name: &str,
        target: &Fqmn,
    ) -> Result<(PullConsumer, u64), Halt> {
        let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
        let config = |time: u64| pull::Config {
            durable_name: Some(name.to_owned()),
            description: Some(format!("to {target}")),
            filter_subject: self.ends.subject.clone(),
            ack_policy: AckPolicy::Explicit,
            ack_wait: ACK_WAIT,
            max_ack_pending: self.at_once.into(),
            metadata: [(TIME.to_owned(), time.to_string())].into(),
            ..pull::Config::default()
        };
        let consumer = stream.get_or_create_consumer(name, config(now)).await.map_err(Halt::bus)?;
        let info = consumer.cached_info();
        let kept = info.config.metadata.get(TIME).and_then(|time| time.parse::<u64>().ok());
        let kept =
            kept.context("the consumer keeps no metadata: it takes nats-server 2.10 or later")?;
        let time = id_time(kept, now, info.num_ack_pending);
        if time != kept && info.num_ack_pending > 0 {
            eprintln!(
                "cmtp: {} messages were under way too long ago for the node to know them, and may come twice",
                info.num_ack_pending
            );
        }
        if time == kept && info.config.max_ack_pending == i64::from(self.at_once) {
            return Ok((consumer, time));
        }
        Ok((stream.create_consumer(config(time)).await.map_err(Halt::bus)?, time))
    }
}

/// The time stays while messages may be delivered again, for as long as the node takes it.
fn id_time(kept: u64, now: u64, pending: usize) -> u64 {
    let lasts = if pending > 0 && kept <= now { VALID - 5 * RENEWED } else { RENEWED };
    if Duration::from_millis(now.abs_diff(kept)) > lasts { now } else { kept }
}

fn request(message: &Message, target: &Fqmn, time: u64) -> anyhow::Result<Request> {
    let info = message.info().map_err(|error| anyhow!("a message is not of JetStream: {error}"))?;
    // With its own time: a server that lost its last messages gives their numbers to others.
    let place = format!(
        "{} {}:{} {}",
        info.consumer,
        info.stream,
        info.stream_sequence,
        info.published.unix_timestamp_nanos()
    );
    let drawn = Digest::of(place.as_bytes()).0.first_chunk().copied().unwrap_or_default();
    let id = Builder::from_unix_timestamp_millis(time, &drawn).into_uuid();
    let content_type = message.headers.as_ref().and_then(|headers| headers.get("Content-Type"));
    let content_type = content_type.and_then(|it| Field::new("content-type", it.to_string()).ok());
    let request = Request::new(target.clone())
        .body(message.payload.clone())
        .field(Field::new("key", message.subject.to_string())?);
    Ok(content_type.into_iter().fold(request, Request::field).repeatable(id).valid_for(VALID))
}

/// In the consumer's metadata.
const TIME: &str = "cmtp-id-time";
/// Ten minutes are left for clocks that differ.
const VALID: Duration = Duration::from_secs(limits::ID_WINDOW - 600);
const RENEWED: Duration = Duration::from_secs(60);
/// Until a message is delivered again; where the node is only slow, that does no harm.
const ACK_WAIT: Duration = Duration::from_secs(5);
/// Of one pull.
const BATCH: usize = 10_000;
const WAIT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_time_while_messages_may_come_again() {
        // Seconds since it was kept, and messages that are not acknowledged.
        for (later, pending, stays) in
            [(59, 0, true), (61, 0, false), (2_699, 1, true), (2_701, 1, false)]
        {
            assert_eq!(id_time(7, 7 + later * 1000, pending) == 7, stays, "{later}, {pending}");
        }
    }
}
