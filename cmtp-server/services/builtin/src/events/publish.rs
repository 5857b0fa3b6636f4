//! The publication of an event, which may have to follow an earlier one of its caller.
//!
//! QUIC does not order requests. A publication that names its predecessor therefore enters the sequencer's queue only
//! after it, and usually shares its commit. Nothing of this is stored.

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::{Field, PublicKey};
use cmtp_server_core::service::fields::{AFTER, VERB, text};
use cmtp_server_core::service::order::{Command, Decision, View, key, unreadable};
use cmtp_server_core::service::plan::{Context, Running, Work};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::weak_map::WeakMap;
use cmtp_server_store::writes;
use cmtp_spec::{FieldIndex, Status};
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use crate::events::store::{self, EventStore};

/// The stages of the publications that are in flight or awaited, by caller and message id.
pub(super) type Stages = WeakMap<(PublicKey, [u8; 16]), watch::Sender<Stage>>;

/// The progress of a publication through the sequencer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has not arrived, or the sequencer is done with it.
    #[default]
    Absent,
    Queued,
    /// It has a number in the current batch, which the journal commits as a whole or not at all.
    Numbered,
}

/// A write that publishes one event.
pub(super) struct Publish {
    store: EventStore,
    channel: String,
    caller: PublicKey,
    stage: Arc<watch::Sender<Stage>>,
    predecessor: Option<Predecessor>,
}

/// The publication that the field `after` names.
struct Predecessor {
    message_id: [u8; 16],
    stage: Arc<watch::Sender<Stage>>,
}

impl Publish {
    pub(super) fn read(
        store: &EventStore,
        stages: &Stages,
        call: &Call<'_>,
    ) -> Result<Self, Refusal> {
        let channel = key(call.target);
        // [EVT-9] The event would be unreadable.
        if channel == AUDIT {
            let detail = "the channel audit is reserved for the node; publish on another channel";
            return Err(Refusal::bad_request(detail));
        }
        let stage = |id| stages.get_or_insert_with((call.caller, id), Default::default);
        let mut predecessor = None;
        if text(call.origin, VERB)?.is_some() {
            let after = text(call.origin, AFTER)?.and_then(|it| Uuid::try_parse(it).ok());
            let detail =
                "the verb publish needs the field after, with the message id of the previous event";
            let message_id = after.ok_or_else(|| Refusal::bad_request(detail))?.into_bytes();
            predecessor = Some(Predecessor { message_id, stage: stage(message_id) });
        }
        let id = call.origin.value(FieldIndex::MESSAGE_ID).and_then(|it| it.first_chunk().copied());
        let stage = stage(id.unwrap_or_default());
        Ok(Self { store: store.clone(), channel, caller: call.caller, stage, predecessor })
    }

    fn is_durable(&self, predecessor: &Predecessor) -> Result<bool, Refusal> {
        writes::has_outcome(self.store.rows().index(), &self.caller, &predecessor.message_id)
            .map_err(|error| unreadable(&error))
    }

    /// Waits until the predecessor is ahead in the queue, or durable.
    async fn await_turn(&self, predecessor: &Predecessor) {
        let mut stage = predecessor.stage.subscribe();
        while *stage.borrow_and_update() == Stage::Absent
            && matches!(self.is_durable(predecessor), Ok(false))
        {
            // The predecessor owns the sender.
            let _never_closed = stage.changed().await;
        }
    }
}

impl Work for Publish {
    fn run<'a>(self: Box<Self>, context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        Box::pin(async move {
            if let Some(predecessor) = &self.predecessor {
                // If the predecessor is late, the decision rejects this publication.
                let _is_late = timeout(TURN_WAIT, self.await_turn(predecessor)).await;
            }
            let stage = Arc::clone(&self.stage);
            let command: Box<dyn Command> = self;
            // This queues the command. The sequencer may number it at once.
            let deciding = Box::new(command).run(context);
            stage.send_modify(|stage| {
                if *stage == Stage::Absent {
                    *stage = Stage::Queued;
                }
            });
            deciding.await
        })
    }
}

impl Command for Publish {
    fn decide(&self, view: &View<'_>, _now: u64) -> Result<Decision, Refusal> {
        // [EVT-11] The predecessor MUST be durable, or precede this event in the same commit.
        if let Some(predecessor) = &self.predecessor
            && *predecessor.stage.borrow() != Stage::Numbered
            && !self.is_durable(predecessor)?
        {
            let detail = "the event in the field after is not published; publish it first";
            return Err(Refusal::new(Status::VERSION_CONFLICT, detail));
        }
        // [EVT-1] [LOG-33] Each event gets the next sequence number.
        let floor = self.store.rows().floors()?.newest();
        let sequence = self.store.last(view, &self.channel)?.max(floor) + 1;
        let fields = vec![Field::number(FieldIndex::SEQUENCE, sequence)];
        let reply = Reply { fields, ..Reply::empty(Status::CREATED) };
        self.stage.send_replace(Stage::Numbered);
        Ok(Decision { reply, rows: store::rows(&self.channel, sequence) })
    }

    fn recorded(&self, _entry: u64) {
        self.store.changed(&self.channel);
    }
}

/// The sequencer drops a command that it leaves out of a batch, and each batch, before its next decision. So no
/// decision finds [`Stage::Numbered`] for an event that was abandoned.
impl Drop for Publish {
    fn drop(&mut self) {
        self.stage.send_replace(Stage::Absent);
    }
}

/// Value of the `verb` field for a publication that names its predecessor.
pub(super) const PUBLISH: &str = "publish";
/// Reserved name of the channel on which the node streams its journal.
const AUDIT: &str = "audit";
/// Maximum wait for a predecessor: enough to resend a lost packet, but short, because the request is in flight.
const TURN_WAIT: Duration = Duration::from_secs(2);
