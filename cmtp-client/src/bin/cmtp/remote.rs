//! Requests to the node that a command line names, and the errors that stop a command.

use std::mem;

use anyhow::Context;
use cmtp_client::program::{Shutdown, StopSignal};
use cmtp_client::{
    Answer, Caller, Channel, ChannelError, EventsError, NodeUrl, Request, StateError,
};
use cmtp_codec::{Field, Fqmn, FqmnError};
use serde_json::Value;

use crate::caller::CallerArgs;
use crate::connect::with_channel;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::peer;
use crate::rejection::{Rejection, failed, failed_write, note_open_write};

/// A node, and the options for calling it. Each method connects, does its work and disconnects.
#[derive(Clone, Copy)]
pub(crate) struct Remote<'a> {
    args: &'a CallerArgs,
    url: &'a Endpoint,
}

impl<'a> Remote<'a> {
    pub(crate) const fn new(args: &'a CallerArgs, url: &'a Endpoint) -> Self {
        Self { args, url }
    }

    /// Sends `first`, then each request that `next` derives from the previous response.
    ///
    /// Stops when `next` returns `None` or a request is rejected.
    pub(crate) fn request(
        self,
        target: &Fqmn,
        first: Request,
        mut next: impl FnMut(&Answer) -> anyhow::Result<Option<Request>>,
    ) -> Outcome {
        self.run(target, async |channel| {
            let mut pending = Some(first);
            while let Some(request) = pending {
                pending = next(&check_write(target, channel.call(request).await)?)?;
            }
            Ok(())
        })
    }

    /// Reads every page of a listing. Passes `show` the last page, with the array `member` of all
    /// pages.
    pub(crate) fn request_pages(
        self,
        target: &Fqmn,
        first: Request,
        member: &str,
        mut show: impl FnMut(Value) -> anyhow::Result<()>,
    ) -> Outcome {
        let mut items = Vec::new();
        self.request(target, first.clone(), |response| {
            let body = response.body().unwrap_or_default();
            let mut page: Value =
                serde_json::from_slice(&body).context("the response is not JSON")?;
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

    /// Runs `work` until it returns or a stop signal arrives.
    pub(crate) fn run(
        self,
        target: &Fqmn,
        work: impl AsyncFnOnce(&Channel) -> Result<(), Stopped>,
    ) -> Outcome {
        self.run_with_shutdown(target, async |channel, shutdown| shutdown.or(work(channel)).await?)
    }

    /// Like [`Self::run`], for a command that handles stop signals itself to finish its work first.
    pub(crate) fn run_with_shutdown(
        self,
        target: &Fqmn,
        work: impl AsyncFnOnce(&Channel, &mut Shutdown) -> Result<(), Stopped>,
    ) -> Outcome {
        self.connect(target, async |caller, channel| {
            let result = work(channel, &mut catch_signals()?).await;
            match result {
                Ok(()) => Ok(Exit::Success),
                Err(Stopped::Failed(failure)) => Err(failure),
                Err(Stopped::Signal(signal)) => Ok(Exit::stopped_by(signal)),
                Err(Stopped::Rejected(rejection, other)) => {
                    let target = peer::target_at(channel.peer(), other.as_ref().unwrap_or(target))?;
                    rejection.show(caller, &target, channel.node().await);
                    Ok(Exit::Rejected)
                }
            }
        })
    }

    /// Runs `work` with a channel to the node, which forwards if the URL names a peer.
    fn connect(
        self,
        target: &Fqmn,
        work: impl AsyncFnOnce(&Caller, &Channel) -> Outcome,
    ) -> Outcome {
        let caller = self.args.caller().map_err(Failure::usage)?;
        with_channel(&caller, self.url, self.args.pin(), async |channel| {
            match peer::resolve(&caller, channel, self.url.peer()).await? {
                Some(peer) => {
                    let outcome = work(&caller, &channel.forwarding_to(peer)).await;
                    if target.is_write() { outcome.map_err(note_open_write) } else { outcome }
                }
                None => work(&caller, channel).await,
            }
        })
    }
}

/// Returns the URL's path as a target with `opcode`. The path may omit the opcode.
pub(crate) fn parse_target(url: &NodeUrl, opcode: &str) -> Result<Fqmn, FqmnError> {
    let (path, read) = (url.path.as_str(), opcode.trim_end_matches('W'));
    let spelled = [format!("{read}:"), format!("{read}W:")];
    let rest = spelled.iter().find_map(|it| path.strip_prefix(it.as_str())).unwrap_or(path);
    Fqmn::parse_target(&format!("{opcode}:{rest}"))
}

/// Returns the response to a write, unless the write failed or was rejected.
pub(crate) fn check_write(
    target: &Fqmn,
    response: Result<Answer, ChannelError>,
) -> Result<Answer, Stopped> {
    let response = response.map_err(|error| Stopped::Failed(failed_write(error)))?;
    match Rejection::of(&response) {
        Some(rejection) => Err(Stopped::Rejected(Box::new(rejection), Some(target.clone()))),
        None => Ok(response),
    }
}

/// The reason that a command stopped early.
pub(crate) enum Stopped {
    /// Carries the rejected target, if it is not the command's main target.
    Rejected(Box<Rejection>, Option<Fqmn>),
    Failed(Failure),
    Signal(StopSignal),
}

impl Stopped {
    /// Wraps the rejection if there is one, and otherwise the error.
    pub(crate) fn new(rejection: Option<Rejection>, error: impl Into<anyhow::Error>) -> Self {
        match rejection {
            Some(rejection) => Self::Rejected(Box::new(rejection), None),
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
                    Exit::Rejected,
                    anyhow::anyhow!("412: {detail}\n{DIVERGED}"),
                ))
            }
            EventsError::Refused(ref ending) => Self::new(Rejection::of_ending(ending), error),
            error => Self::new(None, error),
        }
    }
}

impl From<StateError> for Stopped {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Channel(error) => Self::Failed(failed_write(error)),
            StateError::Refused(ref response) => Self::new(Rejection::of(response), error),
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

const DIVERGED: &str = "what to do: the node may have lost events that you received; \
                        discard what you derived from them, then start again (cmtp sub: --from 1, or a time before the backup)";
