//! A group member that reports when it loses its claims.

use std::time::Duration;

use cmtp_base::runtime::{Instant, sleep_until};
use cmtp_codec::Fqmn;
use cmtp_spec::limits;

use crate::api::events::{Event, EventsError, Outage, check_source, member_fields};
use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::connection::lines::Lines;
use crate::message::error::CallError;
use crate::message::request::Request;

/// A member of a group, from [`Group::join`](crate::Group::join).
///
/// A member holds a claim on each event whose outcome it has not reported. When its stream ends,
/// the node gives those events to other members. [`Events::shared`](crate::Events::shared) then
/// reconnects silently. This type reports the loss first, so that the caller can stop work that
/// must not run twice at the same time.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(billing: cmtp_client::Group) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::Delivery;
///
/// let mut member = billing.join(10);
/// loop {
///     match member.next().await? {
///         Delivery::Event(order) => println!("start a job for order {}", order.sequence()),
///         Delivery::ClaimsLost(cause) => println!("stop all jobs: {cause}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Member {
    channel: Channel,
    target: Fqmn,
    fields: Vec<(&'static str, String)>,
    stream: Option<(Lines, SilenceTimer)>,
    join_at: Instant,
    outage: Outage,
}

/// An item from [`Member::next`]. The enum is exhaustive, because a caller must handle both cases.
#[derive(Clone, Debug)]
pub enum Delivery {
    /// An event, which the member now holds.
    Event(Event),
    /// The member no longer holds any event, for this reason. The next call of [`Member::next`]
    /// joins again.
    ClaimsLost(String),
}

/// Measures how long a connection has received nothing.
#[derive(Debug)]
struct SilenceTimer {
    connection: Connection,
    datagrams: u64,
    /// Counted in checks, so that time in which the caller blocked the runtime does not count.
    seconds: u64,
    check_at: Instant,
}

impl Member {
    pub(super) fn new(channel: Channel, target: Fqmn, group: &str, at_once: u16) -> Self {
        Self {
            channel,
            target,
            fields: member_fields(group, at_once),
            stream: None,
            join_at: Instant::now(),
            outage: Outage::new(),
        }
    }

    /// Waits for the next delivery. Keep calling it while jobs run. This method is cancel safe.
    ///
    /// # Errors
    /// [`EventsError`]. The member's claims are lost then, too.
    pub async fn next(&mut self) -> Result<Delivery, EventsError> {
        let (lines, silence) = match &mut self.stream {
            Some(stream) => stream,
            None => self.stream.insert(self.join().await?),
        };
        let end = tokio::select! {
            biased;
            line = lines.next() => match line {
                Ok(Some(line)) => {
                    check_source(&self.target, lines.streaming())?;
                    return Event::read(&line).map(Delivery::Event);
                }
                Ok(None) => None,
                Err(error) => Some(connection_lost(error)),
            },
            () = silence.exceeded() => Some(Ok(format!("the node was silent for {SILENCE_MAX} seconds"))),
        };
        self.join_at = Instant::now() + REJOIN_DELAY;
        let cause = match (self.stream.take(), end) {
            (Some((lines, _)), None) => cause_of_end(lines, &mut self.outage).await,
            (_, end) => end.unwrap_or_else(|| Ok(ENDED.to_owned())),
        };
        cause.map(Delivery::ClaimsLost)
    }

    /// Returns whether the next event is already buffered.
    pub fn is_at_hand(&self) -> bool {
        self.stream.as_ref().is_some_and(|(lines, _)| lines.is_buffered())
    }

    /// Returns whether the member has a stream. It has none before the first call of
    /// [`Member::next`], or after its claims were lost.
    pub const fn is_joined(&self) -> bool {
        self.stream.is_some()
    }

    async fn join(&self) -> Result<(Lines, SilenceTimer), ChannelError> {
        sleep_until(self.join_at).await;
        let request = Request::new(self.target.clone()).text_fields(self.fields.clone())?;
        let request = self.channel.address(request)?;
        let connection = self.channel.connect_within(request.span()).await?;
        let lines = Lines::new(connection.open(request).await?);
        Ok((lines, SilenceTimer { connection, datagrams: 0, seconds: 0, check_at: Instant::now() }))
    }
}

impl SilenceTimer {
    /// Returns after [`SILENCE_MAX`] seconds without a datagram. A live node acknowledges each
    /// keep-alive.
    async fn exceeded(&mut self) {
        while self.seconds < SILENCE_MAX {
            sleep_until(self.check_at).await;
            self.check_at = Instant::now() + Duration::from_secs(1);
            let datagrams = self.connection.wire().quic.stats().udp_rx.datagrams;
            self.seconds = if datagrams == self.datagrams { self.seconds + 1 } else { 0 };
            self.datagrams = datagrams;
        }
    }
}

/// Returns the reason that a stream ended, or an error if the node rejected the member.
async fn cause_of_end(lines: Lines, outage: &mut Outage) -> Result<String, EventsError> {
    let ending = lines.finish().await.map_err(ChannelError::from)?;
    if ending.refused_at().is_some() && !outage.may_retry(&ending) {
        return Err(EventsError::Refused(Box::new(ending)));
    }
    Ok(ending.cut_because().unwrap_or(ENDED).to_owned())
}

fn connection_lost(error: CallError) -> Result<String, EventsError> {
    match error.is_of_connection() {
        true => Ok(error.to_string()),
        false => Err(ChannelError::from(error).into()),
    }
}

const ENDED: &str = "the node ended the stream";
/// The node frees a member's events after `idle-timeout`. The client's own timeout restarts with
/// its next keep-alive, so it would end later than that.
const SILENCE_MAX: u64 = limits::IDLE_TIMEOUT - 5;
/// Delay before joining again.
const REJOIN_DELAY: Duration = Duration::from_millis(200);
