//! Incremental response verification. See `cmtp-spec/spec/09-quic.md` and
//! `cmtp-spec/spec/10-admission.md`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::{
    Body, Chain, Digest, KeyList, KnownStatements, Layer, Link, ProcessVerdict, PublicKey, Seal,
    Verified, Verifier,
};
use cmtp_spec::{ConnectionKind, FieldIndex, Status, Step};

use crate::message::ending::Ending;
use crate::message::recorder::Recorder;
use crate::message::request::PreparedRequest;
use crate::message::response::{BadAnswer, is_success};

/// The values that a response must match.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    /// The root key of the called node.
    pub(crate) root: PublicKey,
    /// SHA-256 of the connection's exporter value.
    pub(crate) exporter: Digest,
    /// SHA-256 of the token, or zero if none was sent.
    pub(crate) token: Digest,
    /// Cache of the node's verified statements, shared between responses.
    pub(crate) known: Arc<KnownStatements>,
}

/// A part of a streamed response's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The number of the layer that carries these bytes.
    pub layer: u32,
    /// The bytes.
    pub data: Bytes,
    /// Whether the node has signed the bytes yet.
    pub standing: ChunkVerdict,
}

/// The verification state of a [`Chunk`]. The enum is exhaustive, because a chunk is either sealed
/// or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkVerdict {
    /// The bytes came from the node's connection but are not signed yet. They are yielded again as
    /// [`ChunkVerdict::Sealed`], unless the response fails.
    Provisional,
    /// An interim or final seal covers the bytes. Its hash, its receipt (R0) with signature and
    /// path, and its key in the node's list were verified.
    Sealed,
}

impl Chunk {
    /// Returns whether the node has signed these bytes.
    pub fn is_sealed(&self) -> bool {
        self.standing == ChunkVerdict::Sealed
    }
}

/// An incremental verifier for one response.
#[derive(Debug)]
pub(crate) struct ResponseVerifier {
    expected: Arc<Expected>,
    /// The node's latest key list.
    keys: Arc<Verified<KeyList>>,
    origin: Arc<Layer>,
    /// The hash chain over the origin only.
    chain: Chain,
    keep: bool,
    recorder: Option<Box<Recorder>>,
    /// The bytes of further input that the recorder gets, or `None` once it gets only hashes.
    pub(crate) input_allowance: Option<u64>,
    /// Layers buffered until it is known whether the node closed layer 0 unread, which changes
    /// every hash.
    held: Vec<Link>,
    verifier: Option<Verifier>,
    admit: Result<(), BadAnswer>,
    layers: u32,
    deciding: Option<Layer>,
    /// The check layer of a forwarded request.
    check: Option<Box<Layer>>,
    /// Whether a seal covers the deciding layer.
    is_decided: bool,
    /// Whether a dispatch layer has arrived.
    is_dispatched: bool,
    /// The `resolved` field of each resolve layer.
    resolved: Vec<String>,
    provisional: Vec<Chunk>,
    ready: VecDeque<Chunk>,
}

impl ResponseVerifier {
    /// Creates a verifier for the response to `request`. If `keep` is set, it retains all layers.
    pub(crate) fn new(
        expected: Arc<Expected>,
        keys: Arc<Verified<KeyList>>,
        request: &PreparedRequest,
        keep: bool,
    ) -> Self {
        Self {
            expected,
            keys,
            origin: Arc::clone(&request.origin),
            chain: request.chain,
            keep,
            recorder: None,
            input_allowance: Some(u64::MAX),
            held: Vec::new(),
            verifier: None,
            admit: Err(BadAnswer::NoAdmit),
            // The origin is also layer 0 of the response.
            layers: 1,
            deciding: None,
            check: None,
            is_decided: false,
            is_dispatched: false,
            resolved: Vec::new(),
            provisional: Vec::new(),
            ready: VecDeque::new(),
        }
    }

    /// [NKY-7] Switches to the newest key list.
    pub(crate) fn renew(&mut self, keys: &Arc<Verified<KeyList>>) {
        if Arc::ptr_eq(&self.keys, keys) {
            return;
        }
        self.keys = Arc::clone(keys);
        if let Some(verifier) = &mut self.verifier {
            verifier.renew(Arc::clone(keys));
        }
    }

    /// Returns the next buffered chunk.
    pub(crate) fn chunk(&mut self) -> Option<Chunk> {
        self.ready.pop_front()
    }

    /// Discards the buffered chunks after a failure.
    pub(crate) fn discard_chunks(&mut self) {
        self.ready.clear();
    }

    pub(crate) const fn keeps(&self) -> bool {
        self.keep
    }

    /// Starts to encode the exchange in stored form. Must be called before the first layer.
    pub(crate) fn record(&mut self, request: &PreparedRequest) {
        self.recorder = Some(Box::new(Recorder::for_request(request)));
    }

    /// Changes from retaining to recording, unless the response is over.
    pub(crate) fn record_instead(&mut self) {
        let is_possible = self.keep && self.recorder.is_none();
        if let Some(verifier) = self.verifier.as_ref().filter(|_| is_possible) {
            self.recorder = Some(Box::new(Recorder::after(&self.origin, verifier)));
            self.forget();
        }
    }

    pub(crate) const fn records(&self) -> bool {
        self.recorder.is_some()
    }

    pub(crate) fn has_recorded(&self) -> bool {
        self.recorder.as_ref().is_some_and(|recorder| recorder.has_sealed())
    }

    /// Returns the verified bytes of the stored form that were not returned before.
    pub(crate) fn take_recorded(&mut self) -> Bytes {
        self.recorder.as_mut().map(|recorder| recorder.take()).unwrap_or_default()
    }

    /// Drops the retained layers and stops retaining.
    pub(crate) fn forget(&mut self) {
        self.keep = false;
        if let Some(verifier) = &mut self.verifier {
            verifier.forget();
        }
    }

    /// Returns the latest layer that set the status, once a seal covers it.
    pub(crate) fn deciding(&self) -> Option<&Layer> {
        if self.is_decided { self.deciding.as_ref() } else { None }
    }

    /// Returns whether the node has passed the request to a backing service.
    pub(crate) const fn is_dispatched(&self) -> bool {
        self.is_dispatched
    }

    /// Returns the targets that names have resolved to so far.
    pub(crate) fn resolved(&self) -> &[String] {
        &self.resolved
    }

    /// Like [`Self::link`]. `sent` is the caller's own copy of an input layer's body.
    pub(crate) fn link_with(&mut self, link: Link, sent: Option<Body>) -> Result<(), BadAnswer> {
        let (Some(body @ Body::Present { data, .. }), Some(layer)) = (&sent, link.layer()) else {
            return self.link(link);
        };
        self.input_allowance =
            self.input_allowance.and_then(|it| it.checked_sub(data.len() as u64));
        if self.input_allowance.is_none() {
            return self.link(link);
        }
        self.begin(false)?;
        // [DUP-9] The layer verifies only if it has this caller's signature for this very piece.
        let whole = Link::Layer(Layer { body: body.clone(), ..layer.clone() });
        let head = self.verifier.as_mut().ok_or(BadAnswer::NoAdmit)?.link(link)?;
        if let Some(recorder) = &mut self.recorder {
            recorder.link(&whole);
            recorder.head(head);
        }
        self.layers = self.layers.saturating_add(1);
        Ok(())
    }

    fn link(&mut self, link: Link) -> Result<(), BadAnswer> {
        if matches!(link.step(), Step::SEGMENT | Step::INPUT) {
            // [QUI-17] Only a rejection can arrive before the request body was read.
            self.begin(false)?;
        }
        if let Some(layer) = link.layer() {
            self.inspect_layer(layer);
        }
        match &mut self.verifier {
            Some(verifier) => verify_link(verifier, self.recorder.as_deref_mut(), link)?,
            None => self.held.push(link),
        }
        self.layers = self.layers.saturating_add(1);
        Ok(())
    }

    /// Verifies an interim seal and returns whether it seals the preceding bytes.
    pub(crate) fn interim(&mut self, seal: Seal) -> Result<bool, BadAnswer> {
        self.begin(false)?;
        if let Some(verifier) = &mut self.verifier {
            let copy = self.recorder.as_mut().map(|recorder| (recorder, seal.clone()));
            verifier.interim(seal)?;
            if let Some((recorder, seal)) = copy {
                recorder.interim(seal);
            }
        }
        match &self.admit {
            Ok(()) => {
                self.release();
                Ok(true)
            }
            // [QUI-21] A recorded response is exempt from this check, but only the final seal has
            // `recorded`.
            Err(BadAnswer::OtherConnection | BadAnswer::OtherToken) => Ok(false),
            Err(error) => Err(error.clone()),
        }
    }

    /// Verifies the final seal.
    ///
    /// [QUI-20] A client MUST verify the whole response before it reports any of it as verified.
    pub(crate) fn seal(&mut self, mut seal: Seal) -> Result<Ending, BadAnswer> {
        let unread = seal.body_unread;
        // [FRM-17] The item MUST NOT appear if the origin had no body.
        if unread && (self.verifier.is_some() || self.origin.data().is_none()) {
            return Err(BadAnswer::NothingUnread);
        }
        let recorded = seal.recorded;
        // [STO-5] Attach the node's key list, which verifies R0 now and offline.
        seal.keys = Some((**self.keys).clone());
        self.begin(unread)?;
        let verifier = self.verifier.take().ok_or(BadAnswer::NoAdmit)?;
        let judgement = verifier.seal(seal)?;
        match &judgement.process {
            ProcessVerdict::Follows => {}
            ProcessVerdict::Breaks(error) => return Err(BadAnswer::Process(error.clone())),
            ProcessVerdict::NotChecked => return Err(BadAnswer::NoAdmit),
        }
        // [QUI-17] A node MAY respond before END, but only to reject the request.
        if unread && is_success(judgement.status) {
            return Err(BadAnswer::NothingUnread);
        }
        match &self.admit {
            // [QUI-21] A recorded response is exempt, because it was admitted on an earlier
            // connection.
            Err(BadAnswer::OtherConnection | BadAnswer::OtherToken) if recorded => {}
            admit => admit.clone()?,
        }
        self.release();
        if let Some(recorder) = &mut self.recorder {
            recorder.seal(judgement.seal.clone());
        }
        Ok(Ending::new(judgement, self.deciding.take()).with_check(self.check.take()))
    }

    /// Starts the hash chain, once it is known whether the origin's body was read.
    fn begin(&mut self, unread: bool) -> Result<(), BadAnswer> {
        if self.verifier.is_some() {
            return Ok(());
        }
        let mut origin = (*self.origin).clone();
        let Expected { root, known, .. } = &*self.expected;
        let keys = self.keys.clone();
        let verifier = Verifier::new(Some(*root), Some(keys)).knowing(known.clone());
        let mut verifier = if self.keep { verifier.keeping() } else { verifier };
        if unread {
            // [QUI-17] Both sides then close layer 0 with B = 32 zero bytes.
            origin.close_unread();
            verify_link(&mut verifier, self.recorder.as_deref_mut(), Link::Layer(origin))?;
        } else {
            if let Some(recorder) = &mut self.recorder {
                recorder.link(&Link::Layer(origin.clone()));
                recorder.head(self.chain.head());
            }
            verifier = verifier.after_own(origin, &self.chain);
        }
        self.admit = self.expected.check_admit(self.held.first());
        for link in self.held.drain(..) {
            verify_link(&mut verifier, self.recorder.as_deref_mut(), link)?;
        }
        self.verifier = Some(verifier);
        Ok(())
    }

    fn inspect_layer(&mut self, layer: &Layer) {
        // Chapter 7: the body is that of the serve or assemble layer, followed by those of the
        // segments.
        let has_body = matches!(layer.step, Step::SERVE | Step::ASSEMBLE | Step::SEGMENT);
        if let Some(data) = layer.data().filter(|data| has_body && !data.is_empty()) {
            let standing = ChunkVerdict::Provisional;
            let chunk = Chunk { layer: self.layers, data: data.clone(), standing };
            self.provisional.push(chunk.clone());
            self.ready.push_back(chunk);
        }
        if layer.step == Step::CHECK {
            self.check = Some(Box::new(layer.clone()));
        }
        self.is_dispatched |= layer.step == Step::DISPATCH;
        self.resolved.extend(layer.text(FieldIndex::RESOLVED).map(str::to_owned));
        if layer.status != Status::NONE {
            self.deciding = Some(layer.clone());
            self.is_decided = false;
        }
    }

    /// Marks everything received so far as sealed.
    fn release(&mut self) {
        self.is_decided = true;
        let sealed = self.provisional.drain(..);
        self.ready.extend(sealed.map(|chunk| Chunk { standing: ChunkVerdict::Sealed, ..chunk }));
    }
}

fn verify_link(
    verifier: &mut Verifier,
    recorder: Option<&mut Recorder>,
    link: Link,
) -> Result<(), BadAnswer> {
    match recorder {
        Some(recorder) => {
            recorder.link(&link);
            recorder.head(verifier.link(link)?);
        }
        None => _ = verifier.link(link)?,
    }
    Ok(())
}

impl Expected {
    fn check_admit(&self, admit: Option<&Link>) -> Result<(), BadAnswer> {
        let admit = match admit {
            Some(Link::Layer(layer)) if layer.step == Step::ADMIT => layer,
            _ => return Err(BadAnswer::NoAdmit),
        };
        // [ADM-8] An admit layer MUST carry `connection-kind`, `exporter-digest`, `token-digest`
        // and `policy-digest`; one that passes carries `policies`.
        let needed = [
            Some(FieldIndex::CONNECTION_KIND),
            Some(FieldIndex::EXPORTER_DIGEST),
            Some(FieldIndex::TOKEN_DIGEST),
            Some(FieldIndex::POLICY_DIGEST),
            (!admit.refuses()).then_some(FieldIndex::POLICIES),
        ];
        if let Some(field) =
            needed.into_iter().flatten().find(|&field| admit.value(field).is_none())
        {
            return Err(BadAnswer::AdmitLacks(field));
        }
        // [QUI-21] `exporter-digest` is SHA-256 of E, and `token-digest` matches the token sent.
        let kind = admit.octet(FieldIndex::CONNECTION_KIND).map(ConnectionKind);
        let is_own = matches!(kind, Some(ConnectionKind::DIRECT | ConnectionKind::DOOR));
        if !is_own || admit.digest(FieldIndex::EXPORTER_DIGEST) != Some(self.exporter) {
            return Err(BadAnswer::OtherConnection);
        }
        if admit.digest(FieldIndex::TOKEN_DIGEST) != Some(self.token) {
            return Err(BadAnswer::OtherToken);
        }
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Fault, Invalid, Place, Unverified, Verdict};

    use super::*;
    use crate::message::request::PreparedRequest;
    use crate::message::response::Answer;
    use crate::testing::{EXPORTER, NODE, Received, Sample, TOKEN, signing_key};

    fn verify(sample: &Sample) -> Result<Answer, BadAnswer> {
        let request = Sample::request();
        verify_received(sample.received(request.origin()), &request)
    }

    fn expected() -> Arc<Expected> {
        Arc::new(Expected {
            root: signing_key(NODE).public(),
            exporter: EXPORTER,
            token: TOKEN,
            known: Arc::default(),
        })
    }

    fn verify_received(received: Received, request: &PreparedRequest) -> Result<Answer, BadAnswer> {
        let keys = KeyList::sign_single(&signing_key(NODE)).verify().unwrap();
        let mut verifier = ResponseVerifier::new(expected(), Arc::new(keys), request, true);
        for link in received.links {
            verifier.link(link)?;
        }
        Ok(verifier.seal(received.seal)?.into_answer().unwrap())
    }

    #[test]
    fn valid_response_is_authentic_and_can_be_saved() {
        // [QUI-20]
        let response = verify(&Sample::answer()).unwrap();
        assert_eq!((response.status(), response.is_success()), (Status::OK, true));
        assert_eq!(response.body().as_deref(), Some(&b"hello"[..]));
        assert_eq!(response.fields().next().unwrap().name.as_str(), "content-type");
        assert_eq!((response.remedy(), response.detail()), (None, None));
        let file = response.to_saved().to_stored();
        let root = signing_key(NODE).public();
        let read = Unverified::from_stored(file).unwrap().verify(Some(&root)).unwrap();
        assert_eq!(read.verdict, Verdict::Authentic);
    }

    #[test]
    fn rejection_is_a_verified_response() {
        let response = verify(&Sample::rejection(Status::FORBIDDEN)).unwrap();
        assert!(!response.is_success());
        assert_eq!((response.remedy(), response.detail()), (Some("ask-access"), Some("no")));
        assert_eq!(response.body(), None);
        let unlogged = Sample { unlogged: true, ..Sample::rejection(Status::IDENTITY_REQUIRED) };
        // [RCP-7]
        assert_eq!(verify(&unlogged).unwrap().verdict(), Verdict::Consistent);
    }

    #[test]
    fn response_for_another_connection_or_token_is_rejected() {
        // [QUI-21]
        let other = Digest([1; 32]);
        let elsewhere = Sample { exporter: other, ..Sample::answer() };
        assert_eq!(verify(&elsewhere).unwrap_err(), BadAnswer::OtherConnection);
        let token = Sample { token: other, ..Sample::answer() };
        assert_eq!(verify(&token).unwrap_err(), BadAnswer::OtherToken);
        let recorded = Sample { recorded: true, ..elsewhere };
        assert!(verify(&recorded).is_ok());
    }

    #[test]
    fn response_to_another_request_is_rejected() {
        let received = Sample::answer().received(Sample::request().origin());
        let error = verify_received(received, &Sample::request()).unwrap_err();
        assert_eq!(
            error,
            BadAnswer::Invalid(Invalid { place: Place::Seal, fault: Fault::OtherSeal })
        );
    }

    #[test]
    fn rejection_with_unread_body_closes_the_origin() {
        // [QUI-17]
        let rejection = Sample { unread: true, ..Sample::rejection(Status::BODY_TOO_LARGE) };
        let response = verify(&rejection).unwrap();
        assert_eq!(response.replay().message.origin().unwrap().data(), None);
        let success = Sample { unread: true, ..Sample::answer() };
        assert_eq!(verify(&success).unwrap_err(), BadAnswer::NothingUnread);
    }

    #[test]
    fn admit_layer_must_have_its_required_fields() {
        // [ADM-8]
        let request = Sample::request();
        let mut received = Sample::answer().received(request.origin());
        let Some(Link::Layer(admit)) = received.links.first_mut() else { unreachable!() };
        admit.public.retain(|field| field.name.index() != Some(FieldIndex::POLICIES));
        assert_eq!(
            expected().check_admit(received.links.first()),
            Err(BadAnswer::AdmitLacks(FieldIndex::POLICIES))
        );
    }
}
