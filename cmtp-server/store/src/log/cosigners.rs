//! The node's client for witnesses (C2SP tlog-witness). See `cmtp-spec/spec/18-log.md`.

use std::thread;
use std::time::{Duration, Instant};

use cmtp_base::{HttpClient, HttpError, HttpLimits, HttpRequest};
use cmtp_codec::Digest;
use cmtp_codec::log::{Checkpoint, Growth, NoteSigner, SignedCheckpoint, VerifierKey};
use hyper::StatusCode;

use crate::log::LogError;
use crate::log::directory::log_name;
use crate::proxy::optional_proxy;

/// A witness that cosigns the node's checkpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessSettings {
    /// The witness's key, of type 0x04.
    pub key: VerifierKey,
    /// The URL prefix of its `/add-checkpoint`, without a trailing slash.
    pub url: String,
}

/// All witnesses of a node.
#[derive(Default)]
pub struct Cosigners {
    all: Vec<Cosigner>,
    members: Option<Box<dyn MemberCosigners>>,
}

/// The members of a cluster, which cosign their leader's checkpoints like witnesses.
pub trait MemberCosigners: Send {
    /// Returns whether any member has not cosigned the tree of this size.
    fn any_missing(&self, size: u64) -> bool;

    /// Sends `tree` to the members that have not cosigned it, and returns the signature lines that
    /// arrive in time.
    fn request(&mut self, tree: &SignedCheckpoint) -> String;
}

/// A client for one witness.
#[derive(Debug)]
struct Cosigner {
    key: VerifierKey,
    url: String,
    client: HttpClient,
    /// Our guess at the tree size that the witness knows. The witness corrects it.
    known: u64,
    /// Size of the last tree that it cosigned for us.
    signed: u64,
    /// Whether the witness reported only the size `known`, and not which tree that is.
    is_unproved: bool,
    last_error: Option<String>,
}

/// A tree of a log that a witness knows.
#[derive(Clone, Debug)]
pub(crate) struct WitnessView {
    pub(crate) witness: String,
    /// Size of the tree.
    pub(crate) size: u64,
    /// `None` if the witness reported only the size.
    pub(crate) checkpoint: Option<SignedCheckpoint>,
}

/// Builds a consistency proof from an earlier tree size.
pub(crate) type Prove<'a> = &'a (dyn Fn(u64) -> Result<Vec<Digest>, LogError> + Sync);

impl Cosigners {
    pub fn new(witnesses: &[WitnessSettings]) -> Self {
        let cosigner = |it: &WitnessSettings| Cosigner {
            key: it.key.clone(),
            url: it.url.clone(),
            client: HttpClient::new("cmtpd", optional_proxy()),
            known: 0,
            signed: 0,
            is_unproved: false,
            last_error: None,
        };
        Self { all: witnesses.iter().map(cosigner).collect(), members: None }
    }

    pub fn with_members(self, members: impl MemberCosigners + 'static) -> Self {
        Self { members: Some(Box::new(members)), ..self }
    }

    /// Returns whether any witness has not cosigned the tree of this size.
    pub(crate) fn any_missing(&self, size: u64) -> bool {
        self.all.iter().any(|it| it.signed != size)
            || self.members.as_ref().is_some_and(|members| members.any_missing(size))
    }

    /// Sends `tree` in parallel to every witness that has not cosigned it, and returns the
    /// signature lines that arrive in time.
    ///
    /// `tree` must already be on the node's disk, so that it is never retracted.
    pub(crate) fn request_cosignatures(
        &mut self,
        tree: &SignedCheckpoint,
        prove: Prove<'_>,
    ) -> String {
        let (size, deadline) = (tree.untrusted().size, Instant::now() + TIMEOUT);
        let missing = self.all.iter_mut().filter(|it| it.signed != size);
        thread::scope(|scope| {
            let requests = |it| scope.spawn(move || Cosigner::request(it, tree, prove, deadline));
            let requests: Vec<_> = missing.map(requests).collect();
            let of_members = self.members.as_mut().map(|members| members.request(tree));
            // The panic hook has already reported a panic.
            requests
                .into_iter()
                .filter_map(|it| it.join().ok().flatten())
                .chain(of_members)
                .collect()
        })
    }

    /// Returns the witnesses' views of the log that `log` signs for. Each has up to two.
    pub(crate) fn views(&mut self, log: &NoteSigner) -> Vec<WitnessView> {
        let deadline = Instant::now() + TIMEOUT;
        thread::scope(|scope| {
            let requests = |it| scope.spawn(move || Cosigner::views(it, log, deadline));
            let requests: Vec<_> = self.all.iter_mut().map(requests).collect();
            requests.into_iter().filter_map(|it| it.join().ok()).flatten().collect()
        })
    }

    /// [LOG-23] Sends `tree`, the last signed checkpoint, to the witnesses that reported only a
    /// size. They verify that it extends their tree.
    ///
    /// # Errors
    /// [`LogError::WitnessOther`] if a witness has a different tree.
    pub(crate) fn check(
        &mut self,
        tree: &SignedCheckpoint,
        prove: Prove<'_>,
    ) -> Result<(), LogError> {
        let (size, deadline) = (tree.untrusted().size, Instant::now() + TIMEOUT);
        for it in self.all.iter_mut().filter(|it| it.is_unproved && it.known <= size) {
            if let Err(CosignError::OtherTree { size }) = it.cosign(tree, prove, deadline) {
                return Err(LogError::WitnessOther { witness: it.key.name().to_owned(), size });
            }
            // Its signature line is requested with the next checkpoint, like those of the others.
            (it.is_unproved, it.signed) = (false, 0);
        }
        Ok(())
    }
}

impl Cosigner {
    fn request(
        &mut self,
        tree: &SignedCheckpoint,
        prove: Prove<'_>,
        deadline: Instant,
    ) -> Option<String> {
        let cosigned = self.cosign(tree, prove, deadline);
        self.report(cosigned.as_ref().err());
        cosigned.ok()
    }

    fn cosign(
        &mut self,
        tree: &SignedCheckpoint,
        prove: Prove<'_>,
        deadline: Instant,
    ) -> Result<String, CosignError> {
        let size = tree.untrusted().size;
        // [LOG-25] If the witness knows another size, retry once from that size.
        for _ in 0..2 {
            let old = self.known;
            if old > size {
                // Either the witness is wrong, or another copy of this node extended the log. The
                // next start checks which.
                self.known = 0;
                return Err(CosignError::KnowsMore { known: old });
            }
            let path = prove(old).map_err(CosignError::Proof)?;
            let body = Growth { old, path, checkpoint: tree.clone() }.to_string();
            let (status, response) = self.post(body, deadline)?;
            match status {
                StatusCode::OK => {
                    // [LOG-25] Use only the response: the checkpoint may carry an older line from
                    // this witness.
                    let line = tree.untrusted().line_of(&self.key, &response);
                    let line = line.ok().flatten().ok_or(CosignError::BadSignature)?;
                    (self.known, self.signed) = (size, size);
                    return Ok(format!("{}\n", line.text));
                }
                StatusCode::CONFLICT => {
                    let known = response.trim_end().parse().map_err(|_size| CosignError::NoSize)?;
                    if known == old {
                        return Err(CosignError::OtherTree { size: known });
                    }
                    self.known = known;
                }
                StatusCode::UNPROCESSABLE_ENTITY => {
                    return Err(CosignError::OtherTree { size: old });
                }
                other => return Err(CosignError::Status { status: other.as_u16() }),
            }
        }
        Err(CosignError::NoSize)
    }

    /// Returns the checkpoint that the witness serves, and its size if that is larger.
    fn views(&mut self, log: &NoteSigner, deadline: Instant) -> Vec<WitnessView> {
        let served = self.fetch_checkpoint(log.public(), deadline);
        // [LOG-23] A witness may serve its checkpoints late, or at a different URL than the one it cosigns at.
        let queried = match served {
            Ok(_) | Err(CosignError::Status { .. }) => self.query_size(log, deadline),
            Err(_) => Ok(0),
        };
        self.report(served.as_ref().err().or(queried.as_ref().err()));
        let checkpoint = served.ok().flatten();
        let proved = checkpoint.as_ref().map_or(0, |it| it.untrusted().size);
        let size = queried.unwrap_or(0).max(proved);
        // Every tree extends the empty tree.
        if size == 0 {
            return Vec::new();
        }
        self.known = size;
        self.is_unproved = size > proved;
        let view = |size, checkpoint| WitnessView {
            witness: self.key.name().to_owned(),
            size,
            checkpoint,
        };
        let reported = self.is_unproved.then(|| view(size, None));
        reported.into_iter().chain((proved > 0).then(|| view(proved, checkpoint))).collect()
    }

    /// Queries the tree size that the witness knows. In C2SP tlog-witness, it reports that size in
    /// response to a proof from size 0.
    fn query_size(&self, log: &NoteSigner, deadline: Instant) -> Result<u64, CosignError> {
        let origin = log.public().name().to_owned();
        let empty = Checkpoint { origin, size: 0, root: Digest::of(&[]) }.sign(log);
        let body = Growth { old: 0, path: Vec::new(), checkpoint: empty }.to_string();
        match self.post(body, deadline)? {
            (StatusCode::CONFLICT, known) => {
                known.trim_end().parse().map_err(|_size| CosignError::NoSize)
            }
            // It does not know the log, or does not accept an empty tree. The first checkpoint will
            // show which.
            _ => Ok(0),
        }
    }

    fn post(&self, body: String, deadline: Instant) -> Result<(StatusCode, String), CosignError> {
        let url = format!("{}/add-checkpoint", self.url);
        self.send(HttpRequest::post(url, "text/plain; charset=utf-8", body), deadline)
    }

    fn fetch_checkpoint(
        &self,
        log: &VerifierKey,
        deadline: Instant,
    ) -> Result<Option<SignedCheckpoint>, CosignError> {
        let url = format!("{}/{}/checkpoint", self.url, log_name(log.name()));
        match self.send(HttpRequest::get(url), deadline)? {
            (StatusCode::OK, note) => {
                let note =
                    SignedCheckpoint::parse_foreign(&note).map_err(|_note| CosignError::NotOurs)?;
                match (note.verify(log), note.signed_by(&self.key)) {
                    (Ok(_), _) => Ok(Some(note)),
                    (Err(_), Ok(Some(_))) => {
                        Err(CosignError::NoProof { size: note.untrusted().size })
                    }
                    // The node is not accountable for a checkpoint that it did not sign.
                    _ => Err(CosignError::NotOurs),
                }
            }
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (other, _) => Err(CosignError::Status { status: other.as_u16() }),
        }
    }

    fn send(
        &self,
        request: HttpRequest,
        deadline: Instant,
    ) -> Result<(StatusCode, String), CosignError> {
        let limits = HttpLimits {
            timeout: deadline.saturating_duration_since(Instant::now()),
            // A witness may have several keys, and send a line for each.
            body_max: SignedCheckpoint::FOREIGN_MAX as u64,
        };
        let (head, body) = self.client.send_blocking(request, limits)?.into_parts();
        Ok((head.status, String::from_utf8_lossy(&body?).into_owned()))
    }

    /// Logs each change in the witness's status once.
    fn report(&mut self, error: Option<&CosignError>) {
        let witness = self.key.name();
        let last_error = error.map(ToString::to_string);
        match (&last_error, error) {
            (Some(text), _) if self.last_error.as_ref() == Some(text) => {}
            (_, Some(error @ (CosignError::KnowsMore { .. } | CosignError::OtherTree { .. }))) => {
                tracing::error!(witness, %error, "a witness did not cosign");
            }
            (_, Some(error)) => tracing::warn!(witness, %error, "a witness did not cosign"),
            (None, _) if self.last_error.is_some() => {
                tracing::info!(witness, "the witness is responding again");
            }
            _ => {}
        }
        self.last_error = last_error;
    }
}

/// An error requesting a cosignature or a checkpoint from a witness.
#[derive(Debug, thiserror::Error)]
enum CosignError {
    #[error("{0}")]
    Http(#[from] HttpError),
    #[error("it responded with HTTP status {status}{}", hint(*status))]
    Status { status: u16 },
    #[error("{0}")]
    Proof(LogError),
    #[error("its response has no valid signature by the configured key")]
    BadSignature,
    #[error("it reported a size conflict, but no usable size")]
    NoSize,
    #[error("its checkpoint was not signed by this node")]
    NotOurs,
    #[error(
        "it cosigned size {size} of this log, but has lost the node's signature for it; if the journal is smaller, it is an old \
         backup: stop the node and restore a newer one"
    )]
    NoProof { size: u64 },
    #[error(
        "it knows size {known} of this log, which is larger than the log: another copy of this node may have extended it; \
         the next start will check"
    )]
    KnowsMore { known: u64 },
    #[error(
        "it has a different tree of size {size}: another copy of this node may have extended the log; the next start will check"
    )]
    OtherTree { size: u64 },
}

const fn hint(status: u16) -> &'static str {
    match status {
        403 => {
            ": its policy has a different key for this log, or the log lacks entries that it \
             cosigned before a restore; its operator's log says which"
        }
        404 => {
            ": its policy does not list this log; to get the line to add, run: cmtpd did --log NUMBER"
        }
        _ => "",
    }
}

/// Maximum time that a checkpoint waits for all witnesses together.
const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use cmtp_codec::SigningKey;
    use cmtp_codec::log::{Checkpoint, NoteKind, NoteSigner};

    use super::*;

    fn signer(name: &str, kind: NoteKind) -> NoteSigner {
        NoteSigner::new(name, kind, SigningKey::from_seed(&[7; 32]).unwrap()).unwrap()
    }

    #[test]
    fn an_earlier_cosignature_does_not_validate_a_bad_response() {
        // [LOG-25]
        let (log, witness) = (signer("log", NoteKind::Ed25519), signer("w", NoteKind::Cosignature));
        let tree = Checkpoint { origin: "log".to_owned(), size: 1, root: Digest::of(&[]) };
        let other = Checkpoint { size: 7, ..tree.clone() };
        let cosigned = tree.clone().sign(&log).with_signatures(&witness.sign(&tree, 1)).unwrap();
        let good = witness.sign(&tree, 2);
        let responses = [
            (signer("another", NoteKind::Cosignature).sign(&other, 2), ""),
            (witness.sign(&other, 2), ""),
            (good.clone(), good.as_str()),
        ];
        for (response, accepted) in responses {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let (key, end) = (witness.public().clone(), cosigned.note().to_owned());
            let server = thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                let (mut request, mut part) = (String::new(), [0; 4096]);
                while !request.ends_with(&end) {
                    let read = stream.read(&mut part).unwrap();
                    request.push_str(std::str::from_utf8(&part[..read]).unwrap());
                }
                let length = response.len();
                write!(stream, "HTTP/1.1 200 x\r\ncontent-length: {length}\r\n\r\n{response}")
                    .unwrap();
            });
            let mut cosigners = Cosigners::new(&[WitnessSettings { key, url }]);
            assert_eq!(cosigners.request_cosignatures(&cosigned, &|_| Ok(Vec::new())), accepted);
            server.join().unwrap();
        }
    }
}
