//! Requests that survive a restart of the process. See `cmtp-spec/spec/14-idempotency.md`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_base::files::{Existing, directory_of, sync_directory, write_whole};
use cmtp_codec::http::Secrets;
use cmtp_codec::{
    Assembler, Chain, DecodeError, DecodeErrorKind, FrameReader, Layer, Link, LinkError, Part,
    PublicKey, Source,
};
use cmtp_spec::{FieldIndex, limits};

use crate::identity::Identity;
use crate::message::attempts::Attempts;
use crate::message::request::{PreparedRequest, secrets_tag};
use crate::message::response::Answer;

impl PreparedRequest {
    /// Serializes the request, so that another process can resend it after
    /// [`PreparedRequest::from_bytes`].
    ///
    /// The bytes include the arguments, private fields and body.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(&MAGIC);
        match &self.secrets_tag {
            Some(tag) => {
                out.put_u8(VERSION_WITH_SECRETS);
                out.put_slice(tag);
            }
            None => out.put_u8(VERSION),
        }
        out.put_slice(&self.head().0);
        self.origin.encode(&mut out);
        out.freeze()
    }

    /// Restores a request that `identity` serialized. The request counts as possibly sent.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not an unmodified request of `identity`.
    pub fn from_bytes(bytes: impl Into<Bytes>, identity: &Identity) -> Result<Self, RestoreError> {
        let bytes = bytes.into();
        let rest = bytes.strip_prefix(&MAGIC).ok_or(RestoreError::NoRequest)?;
        let (&version, rest) = rest.split_first().ok_or(RestoreError::NoRequest)?;
        let (secrets_tag, rest) = match version {
            VERSION => (None, rest),
            VERSION_WITH_SECRETS => {
                let (tag, rest) = rest.split_first_chunk().ok_or(RestoreError::NoRequest)?;
                (Some(*tag), rest)
            }
            _ => return Err(RestoreError::OtherVersion { version }),
        };
        let (head, rest) = rest.split_first_chunk::<32>().ok_or(RestoreError::NoRequest)?;
        let start = bytes.len() - rest.len();
        let origin = read_origin(bytes.slice(start..), start as u64)?;
        if origin.actor != identity.did() {
            return Err(RestoreError::OtherCaller { actor: origin.actor });
        }
        let mut chain = Chain::default();
        // [LAY-9] This also verifies the signature.
        let hash = chain.push(&Link::Layer(origin.clone()))?;
        // [IDM-6] A client that sends a request again MUST send the same origin bytes.
        if hash.0 != *head {
            return Err(RestoreError::OtherHead);
        }
        let lacks = |index| RestoreError::Lacks(index);
        let id = FieldIndex::MESSAGE_ID;
        let not_after = FieldIndex::NOT_AFTER;
        let audience = FieldIndex::AUDIENCE;
        Ok(Self {
            message_id: origin.fixed(id).ok_or(lacks(id))?,
            not_after: origin.number(not_after).ok_or(lacks(not_after))?,
            audience: origin.key(audience).ok_or(lacks(audience))?,
            chain,
            origin: Arc::new(origin),
            secrets: None,
            secrets_tag,
            sent_before: true,
            attempts: Attempts::default(),
            names_events: false,
            input: None,
            source: None,
        })
    }
}

/// A request that is stored in a file from before it is sent until it has a final response.
///
/// After a crash, load the file and resend its request instead of building a new one. The node then
/// executes the write only once.
///
/// The request can be sent only until its not-after. If [`PreparedRequest::is_over`], an earlier
/// attempt may have succeeded: check the result by a read before you remove the file and make a new
/// request. A [forwarded write](PreparedRequest::is_forwarded_write) can still be sent, to fetch its
/// outcome.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(channel: cmtp_client::Channel, identity: cmtp_client::Identity) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::{Pending, Request};
/// use cmtp_codec::Fqmn;
///
/// let file = "order-7.pending".as_ref();
/// let pending = match Pending::load(file, &identity)? {
///     Some(pending) => pending,
///     None => {
///         let order = Request::new(Fqmn::parse("0xEW:orders.created")?).body("7");
///         Pending::keep(file, channel.prepare(order).await?)?
///     }
/// };
/// let response = channel.send(pending.request()).await?;
/// println!("{}", response.status());
/// pending.settle(&response)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Pending {
    path: PathBuf,
    request: PreparedRequest,
}

impl Pending {
    /// Loads the request at `path`. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// [`PendingError`] if the file can't be read or does not hold a request of `identity`.
    pub fn load(path: &Path, identity: &Identity) -> Result<Option<Self>, PendingError> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut bytes = Vec::new();
        file.take(limits::STORED_MAX).read_to_end(&mut bytes)?;
        let request = PreparedRequest::from_bytes(bytes, identity)?;
        Ok(Some(Self { path: path.to_owned(), request }))
    }

    /// Writes `request` to a new file that only its owner can read. The file is durable when this
    /// returns, so the request can then be sent.
    ///
    /// # Errors
    /// Any I/O error, including [`io::ErrorKind::AlreadyExists`] if the file exists.
    pub fn keep(path: &Path, request: PreparedRequest) -> io::Result<Self> {
        write_whole(path, &request.to_bytes(), Existing::Keep)?;
        Ok(Self { path: path.to_owned(), request })
    }

    /// Sets the secret headers of a loaded request, because the file has only their names.
    ///
    /// The node rejects the request unless these are the headers that it names.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.request.secrets = (!secrets.is_empty()).then(|| Arc::new(secrets));
        self
    }

    /// Returns whether the request was made with other secret headers than these. The node cannot tell, and
    /// would respond as it did to the first ones.
    pub fn has_other_secrets(&self, secrets: &Secrets, identity: &Identity) -> bool {
        let PreparedRequest { secrets_tag: stored, message_id, .. } = &self.request;
        stored.is_some_and(|stored| stored != secrets_tag(secrets, message_id, identity))
    }

    /// Returns the request.
    pub const fn request(&self) -> &PreparedRequest {
        &self.request
    }

    /// Removes the file if `response` is final, and returns whether it did. Otherwise a retry may
    /// get a different response.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn settle(self, response: &Answer) -> io::Result<bool> {
        if !response.is_final() {
            return Ok(false);
        }
        fs::remove_file(&self.path)?;
        sync_directory(directory_of(&self.path))?;
        Ok(true)
    }
}

/// An error from [`Pending::load`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PendingError {
    /// The file can't be read.
    #[error(transparent)]
    File(#[from] io::Error),
    /// The file does not hold a valid request.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// An error from [`PreparedRequest::from_bytes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The bytes are not a serialized request, or its header is truncated.
    #[error("not a saved request")]
    NoRequest,
    /// The format version is not supported.
    #[error(
        "the saved request has format version {version}; this program supports up to version {VERSION_WITH_SECRETS}"
    )]
    OtherVersion {
        /// The version.
        version: u8,
    },
    /// The frames could not be decoded.
    #[error("the saved request is damaged: {0}")]
    Malformed(#[from] DecodeError),
    /// The request belongs to another identity.
    #[error("the saved request belongs to another identity: {actor}")]
    OtherCaller {
        /// The identity that made the request.
        actor: PublicKey,
    },
    /// The signature is invalid.
    #[error("the saved request is damaged: {0}")]
    Link(#[from] LinkError),
    /// The bytes do not match their stored hash.
    #[error("the saved request is damaged: hash mismatch")]
    OtherHead,
    /// A required field is missing.
    #[error("the saved request is damaged: missing field {0}")]
    Lacks(FieldIndex),
}

/// Decodes frames that must hold exactly one origin layer.
fn read_origin(frames: Bytes, base: u64) -> Result<Layer, RestoreError> {
    let end = base + frames.len() as u64;
    let mut reader = FrameReader::new(base);
    reader.push_bytes(frames);
    // The node enforces its own limits.
    let mut assembler = Assembler::new(Source::Request, limits::STORED_MAX);
    let mut origin = None;
    loop {
        let start = reader.offset();
        let here = |kind: DecodeErrorKind| DecodeError { kind, offset: start };
        let Some(frame) = reader.next_frame()? else { break };
        match assembler.take(frame).map_err(here)? {
            Some(Part::Link(link)) => origin = link.layer().cloned(),
            // These frames are not part of a message.
            Some(Part::Auth(_) | Part::Secrets(_)) => {
                return Err(here(DecodeErrorKind::Unexpected).into());
            }
            _ => {}
        }
    }
    let cut = DecodeError { kind: DecodeErrorKind::EndsEarly, offset: end };
    if reader.is_within_frame() {
        return Err(cut.into());
    }
    assembler.finish().map_err(|kind| DecodeError { kind, offset: end })?;
    origin.ok_or(RestoreError::Malformed(cut))
}

/// Distinguishes the file from text and from a stored message.
const MAGIC: [u8; 8] = *b"\x89CMTPrq\n";
/// Version of the format; L_0 and the origin's frames follow.
const VERSION: u8 = 1;
/// The same, with the keyed hash of the secret headers before L_0.
const VERSION_WITH_SECRETS: u8 = 2;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cmtp_codec::Fqmn;
    use cmtp_spec::{CloseCode, Retry, Status, binding};

    use super::*;
    use crate::connection::channel::Channel;
    use crate::connection::client::{Client, ClientConfig};
    use crate::message::request::Request;
    use crate::quic;
    use crate::testing::{CALLER, FakeNode, NODE, Sample, signing_key};
    use crate::trust::Trust;
    use cmtp_base::clock;

    fn identity() -> Identity {
        Identity::from_seed(&[CALLER; 32]).unwrap()
    }

    fn prepared() -> PreparedRequest {
        let target = Fqmn::parse(r#"0xSW:a:b:["x"]"#).unwrap();
        let request = Request::new(target).body(vec![7; 40_000]);
        request.prepare(&identity(), signing_key(NODE).public(), clock::now()).unwrap()
    }

    #[test]
    fn a_request_reads_back_byte_for_byte() {
        // [IDM-6]
        for request in [Sample::request(), prepared()] {
            let bytes = request.to_bytes();
            let read = PreparedRequest::from_bytes(bytes.clone(), &identity()).unwrap();
            assert_eq!(read.origin(), request.origin());
            assert_eq!((read.head(), read.message_id()), (request.head(), request.message_id()));
            assert_eq!(
                (read.not_after(), read.audience()),
                (request.not_after(), request.audience())
            );
            assert_eq!((read.target(), read.args()), (request.target(), request.args()));
            assert!(read.may_have_been_sent() && !request.may_have_been_sent());
            assert_eq!(read.to_bytes(), bytes);
        }
    }

    #[test]
    fn modified_or_foreign_request_is_rejected() {
        let bytes = Sample::request().to_bytes();
        let read = |bytes: Vec<u8>| PreparedRequest::from_bytes(bytes, &identity());
        for length in 0..bytes.len() {
            assert!(read(bytes[..length].to_vec()).is_err(), "{length}");
        }
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            assert!(read(changed).is_err(), "{at}");
        }
        assert!(read([&bytes[..], &bytes[..]].concat()).is_err());
        let mut later = bytes.to_vec();
        later[MAGIC.len()] = 3;
        assert_eq!(read(later).unwrap_err(), RestoreError::OtherVersion { version: 3 });
        let other = Identity::from_seed(&[9; 32]).unwrap();
        let error = PreparedRequest::from_bytes(bytes, &other).unwrap_err();
        assert_eq!(error, RestoreError::OtherCaller { actor: identity().did() });
    }

    #[tokio::test]
    async fn a_write_that_was_sent_before_is_never_told_to_use_a_new_id() {
        // [IDM-10]
        let node = FakeNode::listen(NODE, binding::ALPN);
        let client = Client::new(ClientConfig::new(Arc::new(identity()))).unwrap();
        let channel = Channel::new(client, "127.0.0.1", node.address().port(), Trust::FirstUse);
        let write =
            Request::new(Fqmn::parse("0xSW:a:b").unwrap()).valid_for(Duration::from_secs(600));
        let fresh = write.prepare(&identity(), signing_key(NODE).public(), clock::now()).unwrap();
        let restored = PreparedRequest::from_bytes(fresh.to_bytes(), &identity()).unwrap();
        let statuses = [Status::TOO_LATE, Status::ID_OUTSIDE_WINDOW];
        // Respond like a node that does not know of the first attempt.
        let script = async {
            let (peer, control) = node.greet().await;
            for status in statuses.into_iter().flat_map(|status| [status; 2]) {
                let rejection = Sample { status, refused: true, remedy: "new-id", ..peer.answer() };
                peer.request().await.answer(&rejection).await;
            }
            (peer, control)
        };
        let calls = async {
            for _ in statuses {
                let first = channel.send(&fresh).await.unwrap();
                assert_eq!((first.remedy(), first.retry()), (Some("new-id"), Retry::New));
                let again = channel.send(&restored).await.unwrap();
                assert_eq!(
                    (again.remedy(), again.retry()),
                    (Some("look-before-retry"), Retry::Never)
                );
                assert!(again.is_outcome_unknown() && !again.is_final());
            }
        };
        tokio::join!(calls, script);
    }

    #[tokio::test]
    async fn pending_request_survives_until_its_final_response() {
        // [IDM-6]
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pending");
        assert!(Pending::load(&path, &identity()).unwrap().is_none());
        let node = FakeNode::listen(NODE, binding::ALPN);
        // Each call simulates a new process.
        let process = || {
            let client = Client::new(ClientConfig::new(Arc::new(identity()))).unwrap();
            Channel::new(client, "127.0.0.1", node.address().port(), Trust::FirstUse)
        };
        let first = process();
        let request = Request::new(Fqmn::parse("0xS:echo").unwrap()).body("hello");
        let request = request.valid_for(Duration::from_secs(60));
        let script = async {
            let (peer, control) = node.greet().await;
            (peer.request().await, peer, control)
        };
        let call = async {
            let pending = Pending::keep(&path, first.prepare(request).await.unwrap()).unwrap();
            // The process exits while it waits, so this never completes.
            first.send(pending.request()).await
        };
        let origin = tokio::select! {
            response = call => unreachable!("{response:?}"),
            (request, ..) = script => request.origin,
        };
        drop(first);
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }

        // The second process gets a `retry-after` beyond its deadline. The third gets the response.
        let full = Sample { retry_after: Some(300), ..Sample::rejection(Status::UNAVAILABLE) };
        for (sample, settled) in [(full, false), (Sample::answer(), true)] {
            let pending = Pending::load(&path, &identity()).unwrap().unwrap();
            let again = process();
            let script = async {
                let (peer, control) = node.greet().await;
                let request = peer.request().await;
                assert_eq!(request.origin, origin);
                let Sample { exporter, token, .. } = peer.answer();
                request.answer(&Sample { exporter, token, ..sample }).await;
                (peer, control)
            };
            let (response, (peer, _control)) = tokio::join!(again.send(pending.request()), script);
            assert_eq!(pending.settle(&response.unwrap()).unwrap(), settled);
            assert_eq!(path.exists(), !settled);
            peer.quic.close(quic::varint(CloseCode::NO_ERROR), b"");
        }
    }
}
