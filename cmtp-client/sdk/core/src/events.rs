//! Event channels and consumer groups.

use std::pin::pin;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cmtp_client::{Answer, Beginning, ChannelError, Event, Events, PublishError, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use futures::{StreamExt, stream};

use crate::error::Error;
use crate::feed::Feed;
use crate::node::{Node, target};
use crate::outage::should_retry;

/// The events of a channel. It starts on first use, and then resumes after any outage.
#[derive(Clone, Debug)]
pub struct Subscription {
    node: Node,
    feed: Feed<Reader>,
}

#[derive(Debug)]
struct Reader {
    events: Events,
    has_started: bool,
}

/// A consumer group, whose members share the events of a channel.
#[derive(Clone, Debug)]
pub struct Group {
    channel: cmtp_client::Channel,
    node: Node,
    events: Fqmn,
    name: String,
    commands: cmtp_client::Group,
}

/// A channel is a name such as `orders`. These fail like [`Node::call`].
impl Node {
    /// Publishes an event. Returns its number, or `None` if a service has taken the channel's place.
    ///
    /// A group delivers events with the same `key` in order.
    pub async fn publish(
        &self,
        channel: &str,
        data: Bytes,
        key: Option<String>,
    ) -> Result<Option<u64>, Error> {
        let key = key_field(key)?;
        let build = |request| event(request, data, key);
        let response = self.send(channel_target("0xEW", channel)?, build).await?;
        Ok(response.0.number(FieldIndex::SEQUENCE))
    }

    /// Like [`Node::publish`], for many events, in order and without a round trip for each.
    ///
    /// It stops at the first event that fails. [`Error::published`] counts the events before it.
    pub async fn publish_all(
        &self,
        channel: &str,
        events: Vec<Bytes>,
        key: Option<String>,
    ) -> Result<Vec<Option<u64>>, Error> {
        let key = key_field(key)?;
        let target = channel_target("0xEW", channel)?;
        self.check_open()?;
        let request = |data| event(Request::new(target.clone()), data, key.clone());
        let requests: Vec<Request> = events.into_iter().map(request).collect();
        let mut numbers = Vec::with_capacity(requests.len());
        let mut responses = pin!(self.channel()?.publish_all(stream::iter(requests)));
        while let Some(result) = responses.next().await {
            let unknown = result.as_ref().err().map_or(0, PublishError::unknown);
            let result = match result {
                Ok(response) => Ok(response),
                Err(PublishError::Refused { response, .. }) => Ok(*response),
                Err(PublishError::Channel { error, .. }) => Err(error),
            };
            match self.checked(result, true) {
                Ok(response) => numbers.push(response.0.number(FieldIndex::SEQUENCE)),
                Err(mut error) => {
                    error.published = Some(numbers.len() as u64);
                    error.message += &format!("; events published: {}", numbers.len());
                    if unknown > 0 {
                        error.message += &format!(", and possibly the next {unknown}");
                    }
                    return Err(error);
                }
            }
        }
        Ok(numbers)
    }

    /// Creates a subscription that begins at `start`.
    pub fn subscribe(&self, channel: &str, start: Beginning) -> Result<Subscription, Error> {
        let target = channel_target("0xE", channel)?;
        Ok(self.subscription(Events::new(self.channel()?.clone(), target, start)))
    }

    /// Creates a subscription that continues after an earlier event. See [`Events::resume`].
    pub fn resume(
        &self,
        channel: &str,
        sequence: u64,
        time: Option<SystemTime>,
    ) -> Result<Subscription, Error> {
        let target = channel_target("0xE", channel)?;
        Ok(self.subscription(Events::resume(self.channel()?.clone(), target, sequence, time)))
    }

    /// Creates a handle for the group `name` of a channel.
    pub fn group(&self, channel: &str, name: &str) -> Result<Group, Error> {
        let events = channel_target("0xE", channel)?;
        let commands = cmtp_client::Group::new(self.channel()?.clone(), &events, name);
        let commands =
            commands.map_err(|it| Error::usage(format!("invalid group {name:?}: {it}")))?;
        Ok(Group {
            node: self.clone(),
            channel: self.channel()?.clone(),
            events,
            name: name.to_owned(),
            commands,
        })
    }

    fn subscription(&self, events: Events) -> Subscription {
        let reader = Reader { events, has_started: false };
        Subscription { node: self.clone(), feed: Feed::new(reader, &self.shared.closed) }
    }
}

impl Subscription {
    /// Waits until the node has confirmed the subscription, which fixes [`Beginning::Now`].
    ///
    /// # Errors
    /// Those of a read.
    pub async fn ready(&self) -> Result<(), Error> {
        self.node.check_open()?;
        let confirmed = self.feed.read(|mut turn| async move {
            let Some(reader) = turn.reader() else { return Ok(None) };
            reader.start().await.map(Some)
        });
        confirmed.await.map(drop).map_err(|error| self.node.explained(error))
    }

    /// Returns the next event, or `None` after the end. This method is cancel safe.
    ///
    /// # Errors
    /// Those of a read. An error closes the subscription.
    pub async fn next(&self) -> Result<Option<Event>, Error> {
        let event = self.feed.read(|mut turn| async move {
            let Some(reader) = turn.reader() else { return Ok(None) };
            reader.next().await
        });
        self.node.checked_end(event.await.map_err(|error| self.node.explained(error))?)
    }

    /// Returns the next event if it is already buffered. This saves a switch to the runtime's thread, and sends nothing.
    ///
    /// # Errors
    /// As [`Subscription::next`].
    pub fn next_buffered(&self) -> Result<Option<Event>, Error> {
        self.feed.take_buffered(|reader| reader.events.is_at_hand(), self.next())
    }

    /// Ends the subscription. In a group, its unacknowledged events go to other members.
    pub fn close(&self) {
        self.feed.close();
    }
}

impl Reader {
    async fn start(&mut self) -> Result<(), Error> {
        if !self.has_started {
            self.events.subscribe().await?;
            self.has_started = true;
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Option<Event>, Error> {
        self.start().await?;
        loop {
            let error = match self.events.next().await {
                Ok(event) => return Ok(event),
                Err(error) => error,
            };
            if !should_retry(&error).await {
                return Err(error.into());
            }
        }
    }
}

/// The commands fail like [`Node::call`], and are safe to repeat.
impl Group {
    /// Joins as a member with up to `concurrency` unacknowledged events.
    pub fn subscribe(&self, concurrency: u16) -> Subscription {
        let (channel, target) = (self.channel.clone(), self.events.clone());
        self.node.subscription(Events::shared(channel, target, &self.name, concurrency))
    }

    /// Reads the current dead letters, and then ends.
    pub fn dead_letters(&self) -> Subscription {
        let (channel, target) = (self.channel.clone(), self.events.clone());
        self.node.subscription(Events::dead_letters(channel, target, &self.name))
    }

    /// Acknowledges events as processed, or discards dead letters.
    pub async fn ack(&self, events: &[u64]) -> Result<(), Error> {
        self.command(self.commands.ack(events)).await
    }

    /// Requests redelivery, no sooner than after `delay`.
    pub async fn nack(&self, events: &[u64], delay: Duration) -> Result<(), Error> {
        self.command(self.commands.nack(events, delay)).await
    }

    /// Turns events into dead letters.
    pub async fn bury(&self, events: &[u64], reason: &str) -> Result<(), Error> {
        self.command(self.commands.bury(events, reason)).await
    }

    /// Moves the group's position.
    pub async fn seek(&self, to: Beginning) -> Result<(), Error> {
        self.command(self.commands.seek(to)).await
    }

    /// Deletes the group's progress and dead letters.
    pub async fn remove(&self) -> Result<(), Error> {
        self.command(self.commands.remove()).await
    }

    async fn command(
        &self,
        call: impl Future<Output = Result<Answer, ChannelError>>,
    ) -> Result<(), Error> {
        self.node.check_open()?;
        self.node.checked(call.await, true).map(drop)
    }
}

fn key_field(key: Option<String>) -> Result<Option<Field>, Error> {
    let key = key.map(|key| Field::new("key", key)).transpose();
    key.map_err(|error| Error::usage(format!("invalid key: {error}")))
}

fn event(request: Request, data: Bytes, key: Option<Field>) -> Request {
    key.into_iter().fold(request.body(data), Request::field)
}

/// Parses a channel, which may have its opcode.
fn channel_target(opcode: &str, channel: &str) -> Result<Fqmn, Error> {
    let name = ["0xE:", "0xEW:"].iter().find_map(|prefix| channel.strip_prefix(prefix));
    target(opcode, name.unwrap_or(channel))
}
