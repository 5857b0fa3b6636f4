//! Consumer groups. See `cmtp-spec/spec/29-events.md`, section Groups.

mod member;

use std::fmt::Write;
use std::time::Duration;

use cmtp_base::clock;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, FqmnError};
use cmtp_spec::Opcode;
use serde_json::Value;

use crate::api::events::Beginning;
pub use crate::api::group::member::{Delivery, Member};
use crate::connection::channel::{Channel, ChannelError};
use crate::message::request::Request;
use crate::message::response::Answer;

/// A consumer group, whose members share the events of a channel.
///
/// Receive events with [`Group::join`] or [`Events::shared`](crate::Events::shared), and report
/// their outcome with the methods of this type. The node may reject any request, so check
/// [`Answer::is_success`]. A peer of the node rejects every request of a group with 501.
#[derive(Clone, Debug)]
pub struct Group {
    channel: Channel,
    target: Fqmn,
    events: Fqmn,
    name: String,
}

impl Group {
    /// Creates a handle for the group `name` on the event channel `events`.
    ///
    /// # Errors
    /// [`FqmnError`] if `name` is invalid.
    pub fn new(channel: Channel, events: &Fqmn, name: &str) -> Result<Self, FqmnError> {
        let target = events.target();
        let followed = target.split_once(':').map_or(target, |(_, channel)| channel);
        // Commands must go where the events come from, even though a peer rejects them.
        let opcode =
            if ForwardedTarget::is_opcode(events.opcode()) { Opcode::PW } else { Opcode::EW };
        let target = Fqmn::parse_target(&format!("{opcode}:{followed}:{name}"))?;
        Ok(Self { channel, target, events: events.clone(), name: name.to_owned() })
    }

    /// Creates a member with up to `at_once` events in flight (1 to 1,000). It joins on the first
    /// call of [`Member::next`].
    pub fn join(&self, at_once: u16) -> Member {
        Member::new(self.channel.clone(), self.events.clone(), &self.name, at_once)
    }

    /// Returns the target that acknowledgements and other group commands are sent to.
    pub const fn target(&self) -> &Fqmn {
        &self.target
    }

    /// Acknowledges events as processed. For dead letters, this discards them.
    ///
    /// # Errors
    /// [`ChannelError`]. The call is safe to repeat.
    pub async fn ack(&self, events: &[u64]) -> Result<Answer, ChannelError> {
        self.command("ack", vec![("events", ranges(events))]).await
    }

    /// Requests redelivery of events or dead letters, no sooner than after `delay`.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn nack(&self, events: &[u64], delay: Duration) -> Result<Answer, ChannelError> {
        let fields = vec![("events", ranges(events)), ("delay", delay.as_secs().to_string())];
        self.command("nack", fields).await
    }

    /// Turns events that can't be processed into dead letters.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn bury(&self, events: &[u64], reason: &str) -> Result<Answer, ChannelError> {
        self.command("bury", vec![("events", ranges(events)), ("reason", reason.to_owned())]).await
    }

    /// Tells the node that the member starts to process these events. The member retains its
    /// claims.
    ///
    /// If the member then leaves without reporting an outcome, the next delivery has `abandoned` in
    /// [`Event::json`](crate::Event::json).
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn start(&self, events: &[u64]) -> Result<Answer, ChannelError> {
        self.command("start", vec![("events", ranges(events))]).await
    }

    /// Moves the group's position.
    ///
    /// [`Beginning::Event`] with 1 redelivers all events. [`Beginning::Now`] skips all existing
    /// events.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn seek(&self, to: Beginning) -> Result<Answer, ChannelError> {
        // Seeking to the current time skips every existing event.
        let now = || Beginning::Since(clock::system_time()).text();
        self.command("seek", to.text().or_else(now).map(|to| ("to", to)).into_iter().collect())
            .await
    }

    /// Deletes the group's progress and dead letters. The channel keeps its events.
    ///
    /// The node responds with 412 if the group has members, and with 404 if there is no such group.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn remove(&self) -> Result<Answer, ChannelError> {
        loop {
            let response = self.command("remove", Vec::new()).await?;
            // [GRP-11] A group with many dead letters takes several writes.
            let body = serde_json::from_slice::<Value>(&response.body().unwrap_or_default());
            let is_partial =
                body.is_ok_and(|it| it["removed"] != true && it["finished"].is_array());
            if !(response.is_success() && is_partial) {
                return Ok(response);
            }
        }
    }

    async fn command(
        &self,
        verb: &str,
        mut fields: Vec<(&'static str, String)>,
    ) -> Result<Answer, ChannelError> {
        fields.push(("verb", verb.to_owned()));
        let names_events = fields.iter().any(|(name, _)| *name == "events");
        let request =
            Request::new(self.target.clone()).naming_events(names_events).text_fields(fields);
        self.channel.call(request.map_err(ChannelError::Prepare)?).await
    }
}

/// Formats event numbers as ranges, such as `3,5-9`.
fn ranges(events: &[u64]) -> String {
    let mut events = events.to_vec();
    events.sort_unstable();
    events.dedup();
    let mut text = String::new();
    for range in events.chunk_by(|before, next| before + 1 == *next) {
        let comma = if text.is_empty() { "" } else { "," };
        // Writing to a string does not fail.
        let _always = match range {
            [one] => write!(text, "{comma}{one}"),
            [first, .., last] => write!(text, "{comma}{first}-{last}"),
            [] => Ok(()),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers_as_ranges() {
        for (events, text) in [
            (&[3_u64][..], "3"),
            (&[9, 5, 6, 7, 3, 5, 8], "3,5-9"),
            (&[1, 2, 4, 5], "1-2,4-5"),
            (&[], ""),
        ] {
            assert_eq!(ranges(events), text);
        }
    }
}
