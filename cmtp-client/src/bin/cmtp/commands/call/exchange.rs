//! What a call sends, and what is printed of its answer.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use cmtp_client::{
    Answer, CallError, Channel, Existing, Pending, PreparedRequest, Request, Streaming, Style,
    write_whole,
};
use cmtp_codec::log::Policy;
use cmtp_codec::{LogInclusion, Replay};
use cmtp_spec::Status;
use tokio::time::{Instant, timeout};

use crate::commands::call::{Call, entries, state};
use crate::exit::{Exit, Failure, Outcome};
use crate::inclusion::{self, Wanted};
use crate::rejection::{Refusal, failed, failed_write};
use crate::terminal::{self, BodyOut, say};

/// What the steps of one call share.
pub(super) struct Scene<'a> {
    pub(super) channel: &'a Channel,
    pub(super) asked: &'a state::Asked<'a>,
    pub(super) style: Style,
    pub(super) policy: Option<&'a Arc<Policy>>,
    /// When an answer has to have begun, where the request is sent once.
    pub(super) until: Instant,
}

impl Scene<'_> {
    fn left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// How the command ends that has no answer: of a write nobody knows then whether it had its effect.
    fn failed(&self) -> fn(cmtp_client::ChannelError) -> Failure {
        if self.asked.target.is_write() { failed_write } else { failed }
    }
}

/// What came of a call.
pub(super) enum Came {
    Whole,
    Refused(Refusal),
    /// A stream that ended early, and why.
    Cut(String),
}

impl Came {
    fn cut(why: Option<&str>) -> Self {
        Self::Cut(why.map_or_else(|| UNSAID.to_owned(), terminal::printable))
    }
}

impl Call {
    /// Sends the request, as the options say, and prints its answer.
    pub(super) async fn exchange(
        &self,
        scene: &Scene<'_>,
        request: Request,
        pending: Option<Pending>,
    ) -> Outcome<Came> {
        let (channel, failed) = (scene.channel, scene.failed());
        let pending = match (pending, &self.pending) {
            (Some(pending), _) => Some(pending),
            (None, Some(path)) => {
                let prepared = channel.prepare(request.clone()).await.map_err(failed)?;
                let kept = Pending::keep(path, prepared);
                Some(kept.with_context(|| path.display().to_string())?)
            }
            (None, None) => None,
        };
        if let Some(pending) = pending {
            let answer = self.send(scene, pending.request()).await;
            let answer = answer.inspect_err(|_| self.say_kept())?;
            let came = self.show(scene, &answer).await?;
            let path = self.pending.as_deref().unwrap_or(Path::new("")).display().to_string();
            if !pending.settle(&answer).with_context(|| path)? {
                self.say_kept();
            }
            return Ok(came);
        }
        if self.retry.is_some() {
            let prepared = channel.prepare(request).await.map_err(failed)?;
            let answer = self.send(scene, &prepared).await?;
            return self.show(scene, &answer).await;
        }
        let streaming = channel.open(request).await.map_err(failed)?;
        self.stream(scene, streaming.begins_within(scene.left())).await
    }

    /// Sends a request whose bytes stand: once, or as often as `--retry` lets.
    async fn send(&self, scene: &Scene<'_>, request: &PreparedRequest) -> Outcome<Answer> {
        if self.retry.is_some() {
            return scene.channel.send(request).await.map_err(scene.failed());
        }
        let sent = timeout(scene.left(), scene.channel.send_once(request)).await;
        let sent = sent.unwrap_or_else(|_elapsed| Err(CallError::TimedOut.into()));
        sent.map_err(scene.failed())
    }

    /// Reads an answer while it comes, and prints what is sealed of it.
    async fn stream(&self, scene: &Scene<'_>, streaming: Streaming) -> Outcome<Came> {
        let failed = |error: CallError, is_begun: bool| {
            let failure = scene.failed()(error.into());
            let broke_off = is_begun && failure.exit() == Exit::NoNode;
            if broke_off { failure.about(BROKE_OFF.to_owned()) } else { failure }
        };
        let proved = self.receipt != Wanted::Promise;
        let whole = self.json || self.verbose || self.save.is_some() || proved;
        let mut streaming = if whole { streaming.keeping() } else { streaming };
        let (mut out, mut entries) = (BodyOut::new(), entries::Entries::default());
        let mut is_begun = false;
        while let Some(chunk) = streaming.next().await.map_err(|error| failed(error, is_begun))? {
            is_begun |= chunk.is_sealed();
            if chunk.is_sealed() && !self.json {
                let is_read = out.write(&chunk.data)?;
                if !is_read && !whole && !streaming.is_over() {
                    // As after `| head`: the rest is for nobody.
                    return Ok(Came::Whole);
                }
                entries.take(&chunk.data);
            }
        }
        out.end()?;
        let ending = streaming.finish().await.map_err(|error| failed(error, is_begun))?;
        let came = match Refusal::of_ending(&ending) {
            Some(refusal) => Came::Refused(refusal),
            None if ending.is_cut() => Came::cut(ending.cut_because()),
            None => Came::Whole,
        };
        let is_cut = ending.is_cut() && scene.asked.target.target() == AUDIT;
        if let Some(next) = entries.next().filter(|_| is_cut) {
            say!("cmtp: the next entry is {next}; go on with: cmtp call URL/{AUDIT} {next}");
        }
        scene.asked.say_of(ending.status(), ending.fields());
        if let Some(answer) = ending.into_answer() {
            self.keep(scene, &answer).await?;
        }
        Ok(came)
    }

    /// Prints a whole answer.
    async fn show(&self, scene: &Scene<'_>, answer: &Answer) -> Outcome<Came> {
        if let Some(body) = answer.body().filter(|_| !self.json) {
            let mut out = BodyOut::new();
            out.write(&body)?;
            out.end()?;
        }
        scene.asked.say_of(answer.status(), answer.fields());
        self.keep(scene, answer).await?;
        Ok(match Refusal::of(answer) {
            Some(refusal) => Came::Refused(refusal),
            None if answer.is_cut() => Came::cut(answer.cut_because()),
            None => Came::Whole,
        })
    }

    /// The tree, the file and the JSON, as far as they are asked for.
    async fn keep(&self, scene: &Scene<'_>, answer: &Answer) -> Outcome<()> {
        let Scene { channel, policy, style, .. } = *scene;
        let patience = Duration::from_secs(self.retry.unwrap_or(self.timeout));
        if self.receipt != Wanted::Promise && has_no_entry(answer.replay()) {
            return Err(Failure::invalid(anyhow!(
                "the node did not put this answer into its log, so that there is no proof of it; the answer is not saved"
            )));
        }
        let receipted =
            inclusion::with_receipt(channel, answer, self.receipt, policy, patience).await?;
        if self.verbose {
            let tree = terminal::fitted(&io::stderr(), cmtp_client::tree(&receipted, style));
            say!("{}", tree.trim_end());
        }
        if let Some(path) = &self.save {
            let file = receipted.to_saved().to_stored();
            write_whole(path, &file, Existing::Replace)
                .with_context(|| path.display().to_string())?;
        }
        if self.json {
            terminal::write_line(&format!("{:#}", terminal::Json(&cmtp_client::json(&receipted))))?;
        }
        Ok(())
    }

    pub(super) fn say_kept(&self) {
        if let Some(path) = &self.pending {
            let path = path.display();
            say!("cmtp: the request is kept in {path}; the same command sends it again");
        }
    }
}

/// Whether a node answered and says that it keeps nothing of it. A refusal may have no entry, by rule or for want of room.
fn has_no_entry(replay: &Replay) -> bool {
    replay.standing == LogInclusion::Unlogged && replay.message.status() < Status::BAD_REQUEST
}

/// Its lines say where a reader goes on: chapter 19.
const AUDIT: &str = "0xE:audit";
const BROKE_OFF: &str = "the answer broke off: what came before is not all of it";
const UNSAID: &str = "a token that runs out does that, or a node that stops; this one does not say";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Unverified;
    use data_encoding::HEXLOWER;
    use serde_json::Value;

    use super::*;

    #[test]
    fn an_answer_that_the_node_keeps_nothing_of_has_no_proof() {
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
