//! The page's view of the node's log. See `cmtp-spec/spec/18-log.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::StatusCode;
use bytes::Bytes;
use cmtp_client::evidence::EvidenceSource;
use cmtp_client::{Connection, LogSeen, Request, UntrustedLog};
use cmtp_codec::log::{Checkpoint, Growth, NoteKind, SignedCheckpoint, VerifierKey};
use cmtp_codec::{Fqmn, LogInclusion, PublicKey};
use cmtp_spec::{Status, binding};
use futures::FutureExt;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use crate::commands::door::page::{Page, PageError, TIMEOUT, bad_gateway};
use crate::commands::prove;
use crate::commands::verify;
use crate::rejection::Rejection;

impl Page {
    /// Returns a warning if the log has been inconsistent at any time since the door started.
    pub(super) async fn alarm(&self) -> Option<String> {
        let broken = self.channel.broken_log()?;
        let node = broken.node;
        Some(format!("{}, and restart this door", UntrustedLog::Inconsistent { node, broken }))
    }

    /// Fetches the newest checkpoint, and compares it with the last one that this persona saw.
    pub(super) async fn newest_checkpoint(&self) -> Result<Value, PageError> {
        if let Some(alarm) = self.alarm().await {
            return Ok(json!({ "state": "bad", "text": alarm }));
        }
        let connection = self.channel.connect().await.map_err(bad_gateway)?;
        let (keys, caller) = (connection.keys(), Arc::clone(&self.caller));
        let last = caller.logs().last(&connection.node()).map_err(bad_gateway)?;
        let known = last.as_ref().map_or(0, |it| it.untrusted().size);
        let shown = match self.growth(&connection, known).await? {
            // A log that lost entries has no proof from that size. Its checkpoint gives its size.
            None => self.growth(&connection, 0).await?,
            shown => shown,
        };
        let shown = shown.ok_or_else(|| (StatusCode::NOT_FOUND, NO_CHECKPOINT.to_owned()))?;
        let checkpoint = shown.checkpoint.clone();
        let seen = spawn_blocking(move || caller.logs().take(&keys, last.as_ref(), &shown)).await;
        let (state, text) = match seen.map_err(bad_gateway)? {
            LogSeen::Broken(_) => {
                // [QUI-28] Same handling as for a checkpoint that the node sends unprompted.
                connection.close();
                return Ok(json!({ "state": "bad", "text": self.alarm().await }));
            }
            LogSeen::Followed { before, .. } => ("open", restored(&before)),
            LogSeen::Unknown(error) => ("open", format!("Nothing was compared: {error}")),
            _ => match self.channel.log_seen().now_or_never().flatten() {
                Some(LogSeen::Followed { before, .. }) => ("open", restored(&before)),
                _ if known == 0 => ("good", FIRST.to_owned()),
                _ => (
                    "good",
                    format!(
                        "It only grew: the {known} entries that you saw last are all in it, unchanged."
                    ),
                ),
            },
        };
        let Checkpoint { origin, size, .. } = checkpoint.untrusted();
        let witnesses = witnesses(&checkpoint);
        Ok(
            json!({ "state": state, "text": text, "name": origin, "size": size, "witnesses": witnesses }),
        )
    }

    /// Fetches the newest checkpoint of the node of `connection` with a consistency proof, or `None`
    /// if `from` exceeds its size.
    pub(super) async fn growth(
        &self,
        connection: &Connection,
        from: u64,
    ) -> Result<Option<Growth>, PageError> {
        let target = Fqmn::parse(&format!("{}:[{from}]", binding::LOG_CHECKPOINT));
        let target = target.map_err(bad_gateway)?;
        let channel = self.channel.at_node(connection.node());
        let response = Self::request_on(&channel, Request::new(target.clone())).await?;
        match (Rejection::of(&response), response.status()) {
            (None, _) => {
                let body = response.body().unwrap_or_default();
                let growth = str::from_utf8(&body).map_err(bad_gateway)?;
                Growth::parse(growth).map(Some).map_err(bad_gateway)
            }
            (_, Status::NOT_FOUND) => Ok(None),
            (_, Status::NOT_IMPLEMENTED) => Err((StatusCode::NOT_FOUND, NO_LOG.to_owned())),
            (Some(rejection), _) => {
                Err((StatusCode::FORBIDDEN, rejection.page_text(&self.caller, &target)))
            }
        }
    }

    /// Adds an inclusion proof to a stored exchange.
    pub(super) async fn with_proof(&self, stored: &Bytes) -> Result<Bytes, PageError> {
        let saved = verify::replay(stored.clone(), self.channel.pin()).map_err(bad_gateway)?;
        if saved.standing == LogInclusion::Unlogged {
            return Ok(stored.clone());
        }
        let source = EvidenceSource::Quic(self.channel.clone());
        let proved = prove::with_proof(&source, saved.message.clone(), TIMEOUT).await;
        Ok(proved.map_err(bad_gateway)?.to_stored())
    }
}

fn restored(before: &Checkpoint) -> String {
    format!(
        "This is a new log: the node was restored from a backup, according to its operator. \
         Changes since the backup may be lost. The previous log had {} entries when you last saw \
         it.",
        before.size
    )
}

/// Lists a checkpoint's cosigners, with the time and validity of each signature.
fn witnesses(checkpoint: &SignedCheckpoint) -> Vec<Value> {
    let witness = |name: &str| match key_of(name).map(|key| checkpoint.signed_by(&key)) {
        Some(Ok(Some(time))) => json!({ "name": name, "state": "good", "time": time }),
        Some(_) => json!({ "name": name, "state": "bad" }),
        None => json!({ "name": name, "state": "open" }),
    };
    cosigners(checkpoint).into_iter().map(witness).collect()
}

/// Returns the names in a checkpoint's signature lines, except for the log's own.
pub(super) fn cosigners(checkpoint: &SignedCheckpoint) -> BTreeSet<&str> {
    let log = &checkpoint.untrusted().origin;
    let lines =
        checkpoint.note().lines().filter_map(|line| line.strip_prefix("— ")?.split(' ').next());
    lines.filter(|name| name != log).collect()
}

/// Returns the key embedded in a default `cmtpd witness` name. Other witnesses' keys are unknown
/// here.
fn key_of(name: &str) -> Option<VerifierKey> {
    let key = PublicKey::from_multibase(name.strip_prefix("cmtp-witness/")?).ok()?;
    VerifierKey::new(name, NoteKind::Cosignature, key).ok()
}

const NO_LOG: &str =
    "This node has no public log. Its signatures are the only evidence of its responses.";
pub(super) const NO_CHECKPOINT: &str =
    "The node has not signed a checkpoint yet. Try again in a moment.";
const FIRST: &str =
    "This is the first time that you see this log. Later checkpoints are compared with this one.";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::log::NoteSigner;
    use cmtp_codec::{Digest, SigningKey};

    use super::*;

    #[test]
    fn witness_counts_only_with_a_valid_signature() {
        let signer = |name: &str, kind, seed| {
            let key = SigningKey::from_seed(&[seed; 32]).unwrap();
            let name = name.replace('~', &key.public().multibase());
            NoteSigner::new(name, kind, key).unwrap()
        };
        let checkpoint = Checkpoint { origin: String::new(), size: 3, root: Digest([1; 32]) };
        let signed = checkpoint.sign(&signer("log", NoteKind::Ed25519, 1));
        let good = signer("cmtp-witness/~", NoteKind::Cosignature, 2);
        let named = signer("witness.example", NoteKind::Cosignature, 3);
        let forged = signer("cmtp-witness/~", NoteKind::Cosignature, 4);
        // The line's timestamp differs from the signed one.
        let line = forged.cosign(&signed, 9);
        let other = forged.cosign(&signed, 8);
        let (head, tail) = (&line[..line.len() - 20], &other[other.len() - 20..]);
        let lines = [good.cosign(&signed, 7), named.cosign(&signed, 7), format!("{head}{tail}")];
        let signed = signed.with_signatures(&lines.concat()).unwrap();
        let found = witnesses(&signed);
        let state = |signer: &NoteSigner| {
            let name = signer.public().name();
            found
                .iter()
                .find(|it| it["name"] == name)
                .map(|it| (it["state"].clone(), it["time"].clone()))
        };
        assert_eq!(found.len(), 3);
        assert_eq!(state(&good), Some((json!("good"), json!(7))));
        assert_eq!(state(&named), Some((json!("open"), Value::Null)));
        assert_eq!(state(&forged), Some((json!("bad"), Value::Null)));
    }
}
