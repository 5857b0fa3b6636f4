//! The publication of many events in order. See `cmtp-spec/spec/29-events.md`.

use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;

use cmtp_codec::Fqmn;
use cmtp_spec::{FieldIndex, Opcode, Step};
use futures::stream::{self, Fuse, FuturesOrdered};
use futures::{Stream, StreamExt};
use uuid::Uuid;

use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::message::request::{PreparedRequest, Request};
use crate::message::response::Answer;

/// The error that ends [`Channel::publish_all`]. The enum is exhaustive, because the node has responded or not.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The node is unreachable, or its response failed verification.
    #[error("{error}")]
    Channel {
        /// The error of the first event without a response.
        error: ChannelError,
        /// See [`PublishError::unknown`].
        unknown: usize,
    },
    /// The node rejected an event.
    #[error("{}", .response.detail().unwrap_or("the node rejected the event"))]
    Refused {
        /// The rejection.
        response: Box<Answer>,
        /// See [`PublishError::unknown`].
        unknown: usize,
    },
}

/// The state of [`Channel::publish_all`].
struct Publisher<S, F: Future> {
    channel: Channel,
    input: Pin<Box<Fuse<S>>>,
    /// Events from the input that are not in the window.
    unsent: VecDeque<Request>,
    /// Events that were sent and not yet reported. Each names the one before it.
    window: VecDeque<Sent>,
    /// One attempt for each event of the window.
    attempts: FuturesOrdered<F>,
    /// [`attempt`], whose future has no name.
    attempt: fn(Connection, PreparedRequest, Option<Answer>) -> F,
    /// Set once a response has shown that the node itself numbers a channel's events.
    path: Option<Path>,
}

struct Sent {
    event: Request,
    request: PreparedRequest,
}

/// The channel whose events may share the window, and their connection.
struct Path {
    target: Fqmn,
    connection: Connection,
}

type Attempted = Result<Answer, ChannelError>;

impl Channel {
    /// Publishes events in order, and yields the response to each.
    ///
    /// After the first response, up to 128 events for the same channel are in flight. No event waits for further input.
    /// Each is an ordinary write with its own proof, and is published only if all earlier ones are. The stream ends
    /// with the first error. If you drop it, the events in flight may still be published.
    ///
    /// Events for a peer or a service go one at a time, as do [repeatable](Request::repeatable) ones.
    ///
    /// ```no_run
    /// # mod cmtp_client { pub use {cmtp_codec::Fqmn, cmtp_client_core::*}; }
    /// # async fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
    /// use cmtp_client::{Fqmn, Request};
    /// use futures::{TryStreamExt, stream};
    ///
    /// let orders = Fqmn::parse("0xEW:orders")?;
    /// let events = ["placed", "paid"].map(|text| Request::new(orders.clone()).body(text));
    /// let responses: Vec<_> = channel.publish_all(stream::iter(events)).try_collect().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn publish_all<S: Stream<Item = Request>>(
        &self,
        events: S,
    ) -> impl Stream<Item = Result<Answer, PublishError>> + use<S> {
        let publisher = Publisher {
            channel: self.clone(),
            input: Box::pin(events.fuse()),
            unsent: VecDeque::new(),
            window: VecDeque::new(),
            attempts: FuturesOrdered::new(),
            attempt,
            path: None,
        };
        stream::try_unfold(publisher, Publisher::step)
    }
}

impl PublishError {
    /// Returns how many events after the last response may have been published. No later one was.
    pub const fn unknown(&self) -> usize {
        let (Self::Channel { unknown, .. } | Self::Refused { unknown, .. }) = self;
        *unknown
    }
}

impl<S: Stream<Item = Request>, F: Future<Output = Attempted>> Publisher<S, F> {
    /// Returns the response to the next event.
    async fn step(mut self) -> Result<Option<(Answer, Self)>, PublishError> {
        loop {
            self.fill_window().await;
            if self.window.is_empty()
                && let Some(event) = self.unsent.pop_front()
            {
                let response = Box::pin(self.publish_alone(event)).await?;
                return Ok(Some((response, self)));
            }
            let wants_input = self.unsent.is_empty() && !self.input.is_done();
            let first = tokio::select! {
                biased;
                event = self.input.next(), if wants_input => {
                    self.unsent.extend(event);
                    continue;
                }
                Some(first) = self.attempts.next() => first,
                else => return Ok(None),
            };
            let response = match first {
                Ok(response) if response.is_success() => Some(response),
                failed => Box::pin(self.recover(failed)).await?,
            };
            if let Some(response) = response {
                self.window.pop_front();
                return Ok(Some((response, self)));
            }
        }
    }

    /// Moves unsent events to the window while they fit.
    async fn fill_window(&mut self) {
        while let Some(event) = self.unsent.front()
            && let Some(connection) = self.connection_for(event)
        {
            let after = self.window.back().map(|last| Uuid::from_bytes(last.request.message_id()));
            let fields =
                after.map(|id| [("verb", "publish".to_owned()), ("after", id.to_string())]);
            // An event that fails here is sent alone in its turn, which reports the error.
            let Ok(request) = event.clone().text_fields(fields.into_iter().flatten()) else {
                return;
            };
            let Ok(request) = Box::pin(self.channel.prepare(request)).await else { return };
            self.attempts.push_back((self.attempt)(connection, request.clone(), None));
            self.window.extend(self.unsent.pop_front().map(|event| Sent { event, request }));
        }
    }

    /// Returns the window's connection if `event` may join the window.
    fn connection_for(&self, event: &Request) -> Option<Connection> {
        let Path { target, connection } = self.path.as_ref()?;
        let bytes: usize = self.window.iter().map(|sent| sent.event.body_len()).sum();
        let fits = self.window.len() < WINDOW_EVENTS && bytes + event.body_len() <= WINDOW_BYTES;
        // The bytes of a repeatable request must not depend on the events around it.
        let is_alike = event.target() == target && !event.is_repeatable();
        (fits && is_alike && connection.is_open()).then(|| connection.clone())
    }

    /// Sends an event while no other is in flight, and learns whether the next ones may overlap.
    async fn publish_alone(&mut self, event: Request) -> Result<Answer, PublishError> {
        let target = event.target().clone();
        self.path = None;
        let result = self.channel.call(event).await;
        let unknown = usize::from(may_have_run(&result));
        let response = published(result, unknown)?;
        // [EVT-12] A service or a peer would not keep the order.
        let message = &response.replay().message;
        let is_numbered_here = response.number(FieldIndex::SEQUENCE).is_some()
            && message.opcode() == Some(Opcode::EW)
            && message.links.iter().all(|link| link.step() != Step::DISPATCH);
        if is_numbered_here {
            self.path =
                self.channel.open_connection().map(|connection| Path { target, connection });
        }
        Ok(response)
    }

    /// Handles a failed attempt of the window's first event. Returns its response, or `None` if the window's events
    /// are unsent again.
    ///
    /// Only this event is retried until its deadline. The others could not succeed before it.
    async fn recover(&mut self, first: Attempted) -> Result<Option<Answer>, PublishError> {
        let others = self.finish_others().await;
        let Some(Sent { request, .. }) = self.window.front_mut() else { return Ok(None) };
        request.sent_before |= may_have_run(&first);
        let has_expired = request.is_over() && !request.sent_before;
        let is_settled = has_expired || is_rejected(&first);
        let result = if is_settled { first } else { self.channel.send(request).await };
        request.sent_before |= may_have_run(&result);
        // [EVT-12] This event can never be published, and so neither can those after it.
        if !request.sent_before && (has_expired || is_rejected(&result)) {
            self.clear_window();
            return Ok(None);
        }
        let unknown = self.window.iter().take_while(|sent| sent.request.sent_before).count();
        let response = published(result, unknown)?;
        self.resend_others(others);
        Ok(Some(response))
    }

    /// Waits for the attempts of the events after the first, and notes which of them may have run.
    async fn finish_others(&mut self) -> Vec<Attempted> {
        let others: Vec<Attempted> = mem::take(&mut self.attempts).collect().await;
        for (sent, result) in self.window.iter_mut().skip(1).zip(&others) {
            sent.request.sent_before |= may_have_run(result);
        }
        others
    }

    /// Starts a new attempt for each event after the first. `others` has the results of their last attempts.
    fn resend_others(&mut self, others: Vec<Attempted>) {
        let Some(Path { connection, .. }) = &mut self.path else { return };
        if let Some(open) = self.channel.open_connection() {
            *connection = open;
        }
        for (sent, result) in self.window.iter().skip(1).zip(others) {
            let known = result.ok().filter(Answer::is_success);
            // [IDM-6] The same bytes go again, because an earlier attempt may still run.
            let again = (self.attempt)(connection.clone(), sent.request.clone(), known);
            self.attempts.push_back(again);
        }
    }

    /// Makes the window's events unsent again. They get new ids, and the first goes alone.
    fn clear_window(&mut self) {
        self.path = None;
        for sent in self.window.drain(..).rev() {
            self.unsent.push_front(sent.event);
        }
    }
}

/// Sends a request once, unless its response is known.
async fn attempt(
    connection: Connection,
    request: PreparedRequest,
    known: Option<Answer>,
) -> Attempted {
    match known {
        Some(response) => Ok(response),
        None => Ok(connection.send(&request).await?),
    }
}

fn published(result: Attempted, unknown: usize) -> Result<Answer, PublishError> {
    match result {
        Ok(response) if response.is_success() => Ok(response),
        Ok(response) => Err(PublishError::Refused { response: Box::new(response), unknown }),
        Err(error) => Err(PublishError::Channel { error, unknown }),
    }
}

fn may_have_run(result: &Attempted) -> bool {
    match result {
        Ok(response) => response.is_success() || response.is_outcome_unknown(),
        Err(error) => error.is_outcome_unknown(),
    }
}

/// Returns whether the node has rejected a request for good, and without effect.
fn is_rejected(result: &Attempted) -> bool {
    !may_have_run(result) && result.as_ref().is_ok_and(Answer::is_final)
}

/// Maximum number of events in flight: the share of `request-streams` that an address has beside others.
const WINDOW_EVENTS: usize = 128;
/// Maximum total size of their bodies. On a slow link, more would fall below `body-rate-min` together.
const WINDOW_BYTES: usize = 256 << 10;
