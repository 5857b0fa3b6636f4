//! What members of a group say of its events. `cmtp-spec/spec/29-events.md`, section Groups.

mod member;

use std::fmt::Write;
use std::time::{Duration, SystemTime};

use cmtp_codec::{Fqmn, FqmnError};
use cmtp_spec::Opcode;
use serde_json::Value;

use crate::api::events::Beginning;
pub use crate::api::group::member::{Delivery, Member};
use crate::connection::channel::{Channel, ChannelError};
use crate::message::answer::Answer;
use crate::message::request::Request;

/// A group that shares the events of a channel, for who says what became of them: [`Events::shared`](crate::Events::shared) has
/// them. Each answer may be a refusal.
#[derive(Clone, Debug)]
pub struct Group {
    channel: Channel,
    target: Fqmn,
    events: Fqmn,
    name: String,
}

impl Group {
    /// The group with this name of the channel that `events` follows.
    ///
    /// # Errors
    /// [`FqmnError`] where that is no name.
    pub fn new(channel: Channel, events: &Fqmn, name: &str) -> Result<Self, FqmnError> {
        let target = events.target();
        let followed = target.split_once(':').map_or(target, |(_, channel)| channel);
        let target = Fqmn::parse_target(&format!("{}:{followed}:{name}", Opcode::EW))?;
        Ok(Self { channel, target, events: events.clone(), name: name.to_owned() })
    }

    /// A member that holds up to `at_once` events, 1 to 1,000. It joins when it is first read.
    pub fn join(&self, at_once: u16) -> Member {
        Member::new(self.channel.clone(), self.events.clone(), &self.name, at_once)
    }

    /// Where what is said of its events is written.
    pub const fn target(&self) -> &Fqmn {
        &self.target
    }

    /// These events are done. Of dead letters it says that nobody needs them any more.
    ///
    /// # Errors
    /// [`ChannelError`]; it may be said again.
    pub async fn ack(&self, events: &[u64]) -> Result<Answer, ChannelError> {
        self.say("ack", vec![("events", ranges(events))]).await
    }

    /// These events are to be given again, not before `delay` is over. Dead letters, too.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn nack(&self, events: &[u64], delay: Duration) -> Result<Answer, ChannelError> {
        let fields = vec![("events", ranges(events)), ("delay", delay.as_secs().to_string())];
        self.say("nack", fields).await
    }

    /// Nobody can do these events: they become dead letters.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn bury(&self, events: &[u64], reason: &str) -> Result<Answer, ChannelError> {
        self.say("bury", vec![("events", ranges(events)), ("reason", reason.to_owned())]).await
    }

    /// Tells the node that the member begins to process these events, and keeps them.
    ///
    /// If the member then leaves without a response, their next delivery has `abandoned` in [`Event::json`](crate::Event::json).
    /// Older nodes reject this with 400.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn start(&self, events: &[u64]) -> Result<Answer, ChannelError> {
        self.say("start", vec![("events", ranges(events))]).await
    }

    /// Has the group go on from there: [`Beginning::Event`] with 1 gives it all events once more. [`Beginning::Now`] passes
    /// over all that there are.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn seek(&self, to: Beginning) -> Result<Answer, ChannelError> {
        // By then nothing came yet.
        let now = || Beginning::Since(SystemTime::now()).text();
        self.say("seek", to.text().or_else(now).map(|to| ("to", to)).into_iter().collect()).await
    }

    /// Deletes the group's progress and dead letters. The channel keeps its events.
    ///
    /// The node responds with 412 if the group has members, and with 404 if there is no such group. Older nodes reject this with 400.
    ///
    /// # Errors
    /// As [`Group::ack`].
    pub async fn remove(&self) -> Result<Answer, ChannelError> {
        loop {
            let answer = self.say("remove", Vec::new()).await?;
            // [GRP-11] A group with many dead letters takes several writes.
            let body = serde_json::from_slice::<Value>(&answer.body().unwrap_or_default());
            let is_partial =
                body.is_ok_and(|it| it["removed"] != true && it["finished"].is_array());
            if !(answer.is_success() && is_partial) {
                return Ok(answer);
            }
        }
    }

    async fn say(
        &self,
        verb: &str,
        mut fields: Vec<(&'static str, String)>,
    ) -> Result<Answer, ChannelError> {
        fields.push(("verb", verb.to_owned()));
        let request = Request::new(self.target.clone()).saying(fields);
        self.channel.call(request.map_err(ChannelError::Prepare)?).await
    }
}

/// Numbers as a field has them: `3,5-9`.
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
    fn numbers_are_said_as_ranges() {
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
