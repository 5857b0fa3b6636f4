//! Requests whose answers a command reads itself.

use std::mem;

use anyhow::Context;
use cmtp_client::program::{Shutdown, StopSignal};
use cmtp_client::{Answer, Channel, ChannelError, EventsError, NodeUrl, Request, StateError};
use cmtp_codec::{Field, Fqmn, FqmnError};
use serde_json::Value;

use crate::caller::CallerArgs;
use crate::commands::login::at_node;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::rejection::{Refusal, failed, failed_write};

/// Sends a request to `target` at the node of `url`, and then whatever `next` makes of the answer, until that is nothing or one is
/// refused.
pub(crate) fn ask(
    (args, url): (&CallerArgs, &NodeUrl),
    target: &Fqmn,
    first: Request,
    mut next: impl FnMut(&Answer) -> anyhow::Result<Option<Request>>,
) -> Outcome {
    let caller = args.caller().map_err(Failure::usage)?;
    at_node(&caller, url, args.pin, async |channel| {
        let mut request = Some(first);
        while let Some(asked) = request {
            let answer = channel.call(asked).await.map_err(failed_write)?;
            if let Some(refusal) = Refusal::of(&answer) {
                refusal.show(&caller, target, channel.node().await);
                return Ok(Exit::Refused);
            }
            request = next(&answer)?;
        }
        Ok(Exit::Success)
    })
}

/// Reads every page of a listing, and passes `show` the last page with the array `member` of all pages.
pub(crate) fn ask_pages(
    at: (&CallerArgs, &NodeUrl),
    target: &Fqmn,
    first: Request,
    member: &str,
    mut show: impl FnMut(Value) -> anyhow::Result<()>,
) -> Outcome {
    let mut items = Vec::new();
    ask(at, target, first.clone(), |answer| {
        let body = answer.body().unwrap_or_default();
        let mut page: Value = serde_json::from_slice(&body).context("the response is not JSON")?;
        if let Some(Value::Array(more)) = page.get_mut(member) {
            items.append(more);
            mem::swap(&mut items, more);
        }
        let Some(next) = page["next"].as_str().map(str::to_owned) else {
            return show(page).map(|()| None);
        };
        items = page[member].as_array_mut().map(mem::take).unwrap_or_default();
        Ok(Some(first.clone().field(Field::new("after", next)?)))
    })
}

/// The target with this opcode that a URL names, with or without it.
pub(crate) fn target(url: &NodeUrl, opcode: &str) -> Result<Fqmn, FqmnError> {
    let (path, read) = (url.path.as_str(), opcode.trim_end_matches('W'));
    let spelled = [format!("{read}:"), format!("{read}W:")];
    let rest = spelled.iter().find_map(|it| path.strip_prefix(it.as_str())).unwrap_or(path);
    Fqmn::parse_target(&format!("{opcode}:{rest}"))
}

/// Runs `act` at the node of `url` until it ends or a stop signal comes, and then closes the connection.
pub(crate) fn act(
    at: (&CallerArgs, &NodeUrl),
    target: &Fqmn,
    act: impl AsyncFnOnce(&Channel) -> Result<(), Stopped>,
) -> Outcome {
    act_until_stopped(at, target, async |channel, shutdown| shutdown.or(act(channel)).await?)
}

/// Like [`act`], for a command that handles stop signals itself, to finish its work first.
pub(crate) fn act_until_stopped(
    (args, url): (&CallerArgs, &NodeUrl),
    target: &Fqmn,
    act: impl AsyncFnOnce(&Channel, &mut Shutdown) -> Result<(), Stopped>,
) -> Outcome {
    let caller = args.caller().map_err(Failure::usage)?;
    at_node(&caller, url, args.pin, async |channel| {
        let ended = act(channel, &mut catch_signals()?).await;
        match ended {
            Ok(()) => Ok(Exit::Success),
            Err(Stopped::Failed(failure)) => Err(failure),
            Err(Stopped::Signal(signal)) => Ok(Exit::stopped_by(signal)),
            Err(Stopped::Refused(refusal, other)) => {
                refusal.show(&caller, other.as_ref().unwrap_or(target), channel.node().await);
                Ok(Exit::Refused)
            }
        }
    })
}

/// The answer to a write that was done.
pub(crate) fn written(
    target: &Fqmn,
    answer: Result<Answer, ChannelError>,
) -> Result<Answer, Stopped> {
    let answer = answer.map_err(|error| Stopped::Failed(failed_write(error)))?;
    match Refusal::of(&answer) {
        Some(refusal) => Err(Stopped::Refused(Box::new(refusal), Some(target.clone()))),
        None => Ok(answer),
    }
}

/// Why nothing more is done.
pub(crate) enum Stopped {
    /// With what was refused, where that is not the target of all.
    Refused(Box<Refusal>, Option<Fqmn>),
    Failed(Failure),
    Signal(StopSignal),
}

impl Stopped {
    /// An error that may be a refusal.
    fn new(refusal: Option<Refusal>, error: impl Into<anyhow::Error>) -> Self {
        match refusal {
            Some(refusal) => Self::Refused(Box::new(refusal), None),
            None => Self::Failed(error.into().into()),
        }
    }
}

impl From<EventsError> for Stopped {
    fn from(error: EventsError) -> Self {
        match error {
            EventsError::Channel(error) => Self::Failed(failed(error)),
            EventsError::State(error) => error.into(),
            EventsError::Diverged(ending) => {
                let detail = crate::terminal::printable(ending.detail().unwrap_or_default());
                Self::Failed(Failure::new(
                    Exit::Refused,
                    anyhow::anyhow!("412: {detail}\n{DIVERGED}"),
                ))
            }
            EventsError::Refused(ref ending) => Self::new(Refusal::of_ending(ending), error),
            error => Self::new(None, error),
        }
    }
}

impl From<StateError> for Stopped {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Channel(error) => Self::Failed(failed_write(error)),
            StateError::Refused(ref answer) => Self::new(Refusal::of(answer), error),
            error => Self::new(None, error),
        }
    }
}

impl From<StopSignal> for Stopped {
    fn from(signal: StopSignal) -> Self {
        Self::Signal(signal)
    }
}

impl From<anyhow::Error> for Stopped {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error.into())
    }
}

const DIVERGED: &str = "what to do: the node may have lost events that you received, and reuses their numbers; \
                        discard what you derived from them, then start again (cmtp sub: --from 1, or a time before the backup)";
