//! Sends the request of `cmtp call` and prints its response.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use cmtp_client::evidence::EvidenceSource;
use cmtp_client::{
    Answer, CallError, Channel, ChannelError, MessageJson, Pending, PreparedRequest, Request,
    Streaming, Style,
};
use cmtp_client_core::connection::channel::call_until_deadline;
use cmtp_codec::log::Policy;
use cmtp_codec::{Fqmn, LogInclusion, Replay, Verified};
use cmtp_spec::{Status, limits};
use cmtp_view::Call as CallView;
use tokio::time::{Instant, timeout};

use crate::commands::call::secrets::{Routes, first_secret};
use crate::commands::call::{Call, entries, state};
use crate::exit::{Exit, Failure, Outcome};
use crate::inclusion::{self, ReceiptLevel};
use crate::proof_file::{Proof, ProofFile};
use crate::recording::Recording;
use crate::rejection::{Rejection, UNKNOWN, failed, failed_write};
use crate::terminal::{self, BodyOut, say};

/// State shared by the steps of one call.
pub(super) struct CallContext<'a> {
    pub(super) channel: &'a Channel,
    pub(super) state_request: &'a state::StateRequest<'a>,
    pub(super) style: Style,
    pub(super) policy: Option<&'a Arc<Policy>>,
    /// Deadline for the start of the response, without `--retry`.
    pub(super) until: Instant,
    pub(super) file: &'a ProofFile<'a>,
}

impl CallContext<'_> {
    fn left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// [MSH-24] Reports a forwarded write whose response began well, but whose outcome is unknown.
    fn note_cut_write(&self, result: &CallResult, is_outcome_unknown: bool) {
        if is_outcome_unknown
            && self.state_request.is_forwarded
            && matches!(result, CallResult::Cut(_))
        {
            say!("cmtp: {UNKNOWN}");
        }
    }

    /// Returns the conversion for a missing response. A write's outcome is then unknown.
    fn failed(&self) -> fn(ChannelError) -> Failure {
        if self.state_request.target.is_write() { failed_write } else { failed }
    }
}

/// The result of a call that got a response.
pub(super) enum CallResult {
    Complete,
    Rejected(Rejection),
    /// The stream ended early, for this reason.
    Cut(String),
}

impl CallResult {
    fn cut(why: Option<&str>) -> Self {
        Self::Cut(why.map_or_else(|| UNKNOWN_CAUSE.to_owned(), terminal::printable))
    }
}

impl Call {
    /// Sends the request and prints its response.
    pub(super) async fn exchange(
        &self,
        context: &CallContext<'_>,
        request: Request,
        pending: Option<Pending>,
    ) -> Outcome<CallResult> {
        let (channel, failed) = (context.channel, context.failed());
        let (target, mut routes) = (context.state_request.target, Routes::default());
        let is_forwarded = context.state_request.is_forwarded;
        if pending.is_none() && !is_forwarded && Routes::are_needed(target, &self.fields) {
            let response = self.list_routes(context, target).await?;
            match (Routes::read(&response), Rejection::of(&response)) {
                (Some(listed), _) => routes = listed,
                // Without a valid token the node journals nothing, but a pending file would have
                // the credentials.
                (None, Some(it))
                    if !it.is_unauthenticated()
                        || self.pending.is_some()
                        || first_secret(&self.fields).is_some() =>
                {
                    say!("cmtp: {NOT_SENT}");
                    return Ok(CallResult::Rejected(it));
                }
                (None, _) => {}
            }
        }
        // A stored request has its fields already.
        let fields = if pending.is_none() { &self.fields[..] } else { &[] };
        let request = routes.add_fields(request, target, fields)?;
        let request = self.with_validity(request, context.left());
        let pending = match (pending, &self.pending) {
            (Some(pending), _) => Some(pending),
            (None, Some(path)) => {
                let prepared = channel.prepare(request.clone()).await.map_err(failed)?;
                let saved = Pending::keep(path, prepared);
                Some(saved.with_context(|| path.display().to_string())?)
            }
            (None, None) => None,
        };
        if let Some(pending) = pending {
            let response = self.send(context, pending.request()).await.map_err(failed)?;
            let result = self.show(context, &response).await?;
            let path = self.pending.as_deref().unwrap_or(Path::new("")).display().to_string();
            pending.settle(&response).with_context(|| path)?;
            return Ok(result);
        }
        if self.retry.is_some() {
            let response = call_until_deadline(channel, request).await.map_err(failed)?;
            return self.show(context, &response).await;
        }
        let streaming = channel.open(request).await.map_err(failed)?;
        self.stream(context, streaming.begins_within(context.left())).await
    }

    /// Requests the node's routes for `target`.
    async fn list_routes(&self, context: &CallContext<'_>, target: &Fqmn) -> Outcome<Answer> {
        let request = self.with_validity(Routes::request(target)?, context.left());
        let call = async { self.send(context, &context.channel.prepare(request).await?).await };
        call.await.map_err(|error| failed(error).about(NOT_SENT.to_owned()))
    }

    /// Sends a prepared request once, or repeatedly with `--retry`.
    async fn send(
        &self,
        context: &CallContext<'_>,
        request: &PreparedRequest,
    ) -> Result<Answer, ChannelError> {
        if self.retry.is_some() {
            return context.channel.send(request).await;
        }
        let sent = timeout(context.left(), context.channel.send_once(request)).await;
        sent.unwrap_or_else(|_elapsed| Err(CallError::TimedOut.into()))
    }

    /// Reads a streamed response, and prints each part once it is sealed.
    async fn stream(&self, context: &CallContext<'_>, streaming: Streaming) -> Outcome<CallResult> {
        let failed = |error: CallError, has_started: bool| {
            let failure = context.failed()(error.into());
            let is_interrupted = has_started && failure.exit() == Exit::NoNode;
            if is_interrupted { failure.about(INTERRUPTED.to_owned()) } else { failure }
        };
        let whole = self.needs_layers() || self.save.is_some();
        let mut streaming = if whole { streaming.keeping() } else { streaming };
        let (mut out, mut entries) = (BodyOut::new(), entries::Entries::default());
        let mut has_started = false;
        let mut recording = context.file.recording();
        let mut length = 0_usize;
        while let Some(chunk) =
            streaming.next().await.map_err(|error| failed(error, has_started))?
        {
            has_started |= chunk.is_sealed();
            if chunk.is_sealed() && !self.json {
                let is_read = out.write(&chunk.data);
                if !is_read && !whole && !streaming.is_over() {
                    // The reader is gone, as after `| head`, or the output has failed.
                    out.end()?;
                    return Ok(CallResult::Complete);
                }
                entries.take(&chunk.data);
                length = length.saturating_add(chunk.data.len());
                if length > Recording::MEMORY_MAX && !self.needs_layers() {
                    streaming.record_instead();
                }
                record(&mut streaming, &mut recording).map_err(|error| failed(error, true))?;
            }
        }
        record(&mut streaming, &mut recording).map_err(|error| failed(error, true))?;
        let ending = streaming.finish().await.map_err(|error| failed(error, has_started));
        let printed =
            self.end_body(out, ending.as_ref().is_ok_and(|it| it.is_success() && !it.is_cut()));
        let ending = ending?;
        let result = match Rejection::of_ending(&ending) {
            Some(rejection) => CallResult::Rejected(rejection),
            None if ending.is_cut() => CallResult::cut(ending.cut_because()),
            None => CallResult::Complete,
        };
        context.note_cut_write(&result, ending.is_outcome_unknown());
        let is_cut = ending.is_cut() && context.state_request.target.target() == AUDIT;
        if let Some(next) = entries.next().filter(|_| is_cut) {
            say!("cmtp: the next entry is {next}; resume with: cmtp call URL/{AUDIT} {next}");
        }
        context.state_request.print_note(ending.status(), ending.fields());
        if let Some(response) = ending.into_answer() {
            self.report(context, &response).await?;
        } else {
            context.file.save(|| Proof::Recorded(Rc::new(recording)))?;
        }
        printed?;
        Ok(result)
    }

    /// Prints a buffered response.
    async fn show(&self, context: &CallContext<'_>, response: &Answer) -> Outcome<CallResult> {
        let mut out = BodyOut::new();
        let parts = CallView::of(&response.replay().message.links).response_body().parts();
        for part in parts.filter(|_| !self.json).into_iter().flatten() {
            out.write(part);
        }
        let printed = self.end_body(out, response.is_success() && !response.is_cut());
        context.state_request.print_note(response.status(), response.fields());
        self.report(context, response).await?;
        printed?;
        let result = match Rejection::of(response) {
            Some(rejection) => CallResult::Rejected(rejection),
            None if response.is_cut() => CallResult::cut(response.cut_because()),
            None => CallResult::Complete,
        };
        context.note_cut_write(&result, response.is_outcome_unknown());
        Ok(result)
    }

    /// Ends the body, so that a status or a tree starts on a new line.
    pub(super) fn end_body(&self, out: BodyOut, is_complete: bool) -> anyhow::Result<()> {
        if is_complete && !self.verbose { out.end() } else { out.end_before_message() }
    }

    /// Waits for the receipt, then handles `--verbose`, `--save` and `--json`.
    async fn report(&self, context: &CallContext<'_>, response: &Answer) -> Outcome<()> {
        let CallContext { channel, policy, style, file, .. } = *context;
        // A write can't be repeated for its proof, so that is saved even without the receipt.
        if self.receipt != ReceiptLevel::Promise && context.state_request.target.is_write() {
            file.hold(|| response.to_saved().into());
        }
        let limit = Duration::from_secs(self.retry.unwrap_or(self.timeout));
        if self.receipt != ReceiptLevel::Promise && has_no_entry(response.replay()) {
            return Err(Failure::invalid(anyhow!(
                "the node did not log this response, so there is no proof of it"
            )));
        }
        let source = EvidenceSource::Quic(channel.clone());
        let receipted =
            inclusion::with_receipt(&source, response.replay(), self.receipt, policy, limit)
                .await?;
        self.print_proof(&receipted, response.secrets(), style, file)
    }

    /// Handles `--verbose`, `--save` and `--json`.
    pub(super) fn print_proof<'a>(
        &self,
        replay: &Verified<Replay>,
        secrets: impl Iterator<Item = (&'a str, &'a Bytes)>,
        style: Style,
        file: &ProofFile<'_>,
    ) -> Outcome<()> {
        if self.verbose {
            let tree = terminal::fitted(&io::stderr(), cmtp_client::tree(replay, style));
            say!("{}", tree.trim_end());
            for (name, value) in secrets {
                say!("secret   {name}: {}", terminal::printable(&String::from_utf8_lossy(value)));
            }
        }
        let saved = file.save(|| replay.to_saved().into());
        if self.json {
            terminal::write_message(&MessageJson::of(replay))?;
        }
        Ok(saved?)
    }
}

/// Moves the verified bytes of a large stream's proof to `recording`.
fn record(streaming: &mut Streaming, recording: &mut Recording) -> Result<(), CallError> {
    recording.push(&streaming.take_recorded());
    // [STO-4] No verifier would accept the file.
    match recording.length() > limits::STORED_MAX {
        true => Err(CallError::TooLarge { max: limits::STORED_MAX }),
        false => Ok(()),
    }
}

/// Whether a successful response is unlogged. A rejection may be, by rule or for lack of capacity.
fn has_no_entry(replay: &Replay) -> bool {
    replay.standing == LogInclusion::Unlogged && replay.message.status() < Status::BAD_REQUEST
}

/// The audit stream, whose lines give a resume position (chapter 19).
const AUDIT: &str = "0xE:audit";
const NOT_SENT: &str =
    "the request was not sent, because the node did not say which headers are secret";
const INTERRUPTED: &str = "the response was interrupted: the output is incomplete";
const UNKNOWN_CAUSE: &str =
    "the node gave no reason; the token may have expired, or the node stopped";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Unverified;
    use data_encoding::HEXLOWER;
    use serde_json::Value;

    use super::*;

    #[test]
    fn unlogged_response_has_no_proof() {
        let vectors = include_str!("../../../../../../cmtp-spec/vectors/stored.json");
        let vectors: Value = serde_json::from_str(vectors).unwrap();
        let vectors = vectors["testGroups"][0]["tests"].as_array().unwrap();
        for (comment, expected) in [("mode none", true), ("511, unlogged", false)] {
            let vector = vectors.iter().find(|vector| vector["comment"] == comment).unwrap();
            let file = HEXLOWER.decode(vector["input"].as_str().unwrap().as_bytes()).unwrap();
            let replay = Unverified::from_stored(file).unwrap().verify(None).unwrap();
            assert_eq!(has_no_entry(&replay), expected, "{comment}");
        }
    }
}
