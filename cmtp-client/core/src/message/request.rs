//! Requests and their origin layers. See `cmtp-spec/spec/03-layers.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock::{self, Micros};
use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::{ForwardedTarget, ForwardedTargetError};
use cmtp_codec::{Chain, DecodeErrorKind, Digest, Field, Fqmn, Layer, PublicKey, Salt, Signature};
use cmtp_spec::{FieldClass, FieldIndex, JournalMode, LayerFlags, Opcode, Step, limits, uses};
use uuid::{Builder, Uuid};

use crate::identity::key::NotSigned;
use crate::identity::{Identity, REPEATED};
use crate::message::attempts::Attempts;
use crate::message::input::{InputReceiver, InputSender, input_channel};

/// A builder for a request to a node.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::Request;
/// use cmtp_codec::{Field, Fqmn};
///
/// let target = Fqmn::from_sugar("helloworld.mcom:hello")?.with_words(["Dexter"])?;
/// let request = Request::new(target)
///     .field(Field::new("accept", "text/plain")?)
///     .body("how are you?");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Request {
    target: Fqmn,
    fields: Vec<Field>,
    body: Option<Bytes>,
    signed: bool,
    valid_for: Duration,
    journal: Option<JournalMode>,
    id: Option<Uuid>,
    public_salt: Option<Salt>,
    inline_token: Option<[u8; 16]>,
    names_events: bool,
    secrets: Option<Arc<Secrets>>,
    /// Set if this replaces a request to another node of a fleet.
    replaced: Option<Replaced>,
}

/// The values that a request takes from the one that it replaces.
#[derive(Clone, Copy, Debug)]
struct Replaced {
    message_id: [u8; 16],
    not_after: u64,
}

impl Request {
    /// Creates a request to `target`, including its arguments. By default it is signed and valid
    /// for 30 seconds.
    pub const fn new(target: Fqmn) -> Self {
        Self {
            target,
            fields: Vec::new(),
            body: None,
            signed: true,
            valid_for: VALID_FOR,
            journal: None,
            id: None,
            public_salt: None,
            inline_token: None,
            names_events: false,
            secrets: None,
            replaced: None,
        }
    }

    /// Has the node forward the request to its peer with the root key `peer`.
    ///
    /// # Errors
    /// [`PrepareError::Forward`] unless the target begins with `0xS`, `0xE`, `0xA` or `0xR`.
    pub fn forwarded_to(self, peer: PublicKey) -> Result<Self, PrepareError> {
        let target = ForwardedTarget { peer, inner: self.target }.to_fqmn()?;
        Ok(Self { target, ..self })
    }

    /// Adds a field.
    ///
    /// The field registry determines whether it is public or private. Unregistered names are
    /// private, except `http-method`.
    #[must_use]
    pub fn field(mut self, field: Field) -> Self {
        self.fields.push(field);
        self
    }

    /// Sets the body.
    ///
    /// No body differs from an empty body: a State write (`0xSW:ADDRESS:KEY`) without a body
    /// removes the key.
    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = Some(body.into());
        self
    }

    /// Sets the secret headers for an HTTP service. They are sent with the request, but only their
    /// names are signed and stored. The response's secret headers then travel the same way.
    ///
    /// Use this only for a route that takes them (`[SES-22]`).
    /// [`PreparedRequest::to_bytes`] omits them.
    #[must_use]
    pub fn secrets(mut self, secrets: Secrets) -> Self {
        let field = secrets.field();
        self.fields.retain(|other| other.name != field.name);
        self.fields.push(field);
        self.secrets = (!secrets.is_empty()).then(|| Arc::new(secrets));
        self
    }

    /// Adds fields with text values.
    pub(crate) fn text_fields(
        self,
        fields: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Result<Self, PrepareError> {
        let mut fields = fields.into_iter();
        fields.try_fold(self, |request, (name, value)| Ok(request.field(Field::new(name, value)?)))
    }

    /// Leaves a read unsigned, so that its origin is graded `vouched by node`. A write and a
    /// forwarded request are always signed.
    #[must_use]
    pub const fn unsigned(mut self) -> Self {
        self.signed = false;
        self
    }

    /// Sets how long the request is valid. The node does not dispatch it after that deadline.
    #[must_use]
    pub const fn valid_for(mut self, span: Duration) -> Self {
        self.valid_for = span;
        self
    }

    pub(crate) const fn target(&self) -> &Fqmn {
        &self.target
    }

    pub(crate) fn body_len(&self) -> usize {
        self.body.as_ref().map_or(0, Bytes::len)
    }

    pub(crate) const fn is_repeatable(&self) -> bool {
        self.id.is_some()
    }

    pub(crate) const fn span(&self) -> Duration {
        self.valid_for
    }

    /// Sets the minimum journal mode.
    #[must_use]
    pub const fn journal(mut self, mode: JournalMode) -> Self {
        self.journal = Some(mode);
        self
    }

    /// Sets the message id, a UUIDv7, and makes the request's bytes deterministic.
    ///
    /// Use this if you can't store a [`PreparedRequest`] until the retry. The request takes its
    /// time from the id and is valid from that time. A write with such an id can't be sent to a fleet.
    #[must_use]
    pub const fn repeatable(mut self, id: Uuid) -> Self {
        self.id = Some(id);
        self
    }

    /// Returns a copy that gets the message id and the deadline of `replaced`.
    pub(crate) fn like(&self, replaced: &PreparedRequest) -> Self {
        let PreparedRequest { message_id, not_after, .. } = *replaced;
        Self { replaced: Some(Replaced { message_id, not_after }), ..self.clone() }
    }

    /// [FLT-29] Rejects a write whose id its user has supplied. An earlier attempt may have run at another node.
    pub(crate) fn check_for_fleet(&self) -> Result<(), PrepareError> {
        match self.id.is_some() && self.target.is_write() {
            true => Err(PrepareError::RepeatableInFleet),
            false => Ok(()),
        }
    }

    /// States whether the request refers to events by their numbers.
    pub(crate) const fn naming_events(mut self, names_events: bool) -> Self {
        self.names_events = names_events;
        self
    }

    /// Builds the origin layer for the node with the root key `audience`. `now` is in microseconds
    /// since 1970.
    ///
    /// # Errors
    /// [`PrepareError`] if a field is invalid or the random number generator fails.
    pub fn prepare(
        self,
        identity: &Identity,
        audience: PublicKey,
        now: u64,
    ) -> Result<PreparedRequest, PrepareError> {
        self.draft(identity, audience, now, now)?.sign_now(identity)
    }

    /// Like [`Request::prepare`], but does not sign yet. `node_now` is the estimated time on the node's clock.
    pub(crate) fn draft(
        self,
        identity: &Identity,
        audience: PublicKey,
        now: u64,
        node_now: u64,
    ) -> Result<Draft, PrepareError> {
        // [HTP-21] The API gets a key that depends on the caller's.
        let is_key =
            |it: &Field| it.name.is("http-idempotency-key") || it.name.is("idempotency-key");
        if identity.is_temporary && self.target.is_write() && self.fields.iter().any(is_key) {
            return Err(PrepareError::TemporaryKey);
        }
        let mut salts = Salts::of(&self, identity);
        let (now, message_id) = match self.id {
            Some(id) => (id_time(&id), id.into_bytes()),
            None => (now, message_id(node_now)?),
        };
        let message_id = self
            .inline_token
            .map_or(message_id, |it| cmtp_codec::inline::message_id(&it, message_id));
        let message_id = self.replaced.map_or(message_id, |it| it.message_id);
        let public_salt = self.public_salt.map_or_else(|| salts.next(), Ok)?;
        let mut origin = Layer::new(Step::ORIGIN, identity.did(), now, public_salt);
        let not_after = now.saturating_add(clock::micros(self.valid_for));
        let not_after = self.replaced.map_or(not_after, |it| it.not_after);
        // [LAY-8] The origin MUST carry each of `message-id`, `audience`, `target` and `not-after`.
        let target = self.target.target().as_bytes();
        let mut values =
            Bytes::from([&message_id[..], &audience.0, &not_after.to_be_bytes(), target].concat());
        let message_id_field =
            Field::bytes(FieldIndex::MESSAGE_ID, values.split_to(message_id.len()));
        let audience_field = Field::bytes(FieldIndex::AUDIENCE, values.split_to(audience.0.len()));
        let not_after_field =
            Field::bytes(FieldIndex::NOT_AFTER, values.split_to(size_of::<u64>()));
        // [FQN-8] On the wire `target` MUST be the normal form without arguments; they travel in `args`.
        let target_field = Field::bytes(FieldIndex::TARGET, values);
        origin.public.reserve(PUBLIC_FIELDS);
        origin.private.reserve(self.fields.len());
        origin.public.extend([message_id_field, audience_field, target_field, not_after_field]);
        if let Some(mode) = self.journal {
            origin.public.push(Field::octet(FieldIndex::JOURNAL, mode.0));
        }
        if let Some(args) = self.target.args() {
            // [FQN-7] Arguments are sent verbatim and MUST NOT be re-serialised.
            let args = Field::bytes(FieldIndex::ARGS, args.to_owned());
            origin = origin.with_private(salts.next()?, args);
        }
        for field in self.fields {
            origin = match field.name.default_class() {
                FieldClass::Public => origin.with_public(field),
                FieldClass::Private => origin.with_private(salts.next()?, field),
            };
        }
        if let Some(body) = self.body {
            origin = origin.with_body(salts.next()?, body);
        }
        let mut chain = Chain::default();
        // Chapter 7: the process of a write starts with `origin(signed)`.
        // [MSH-9] A server accepts only a signed origin, also for a read.
        let is_forwarded = ForwardedTarget::is_opcode(self.target.opcode());
        if self.signed || self.target.is_write() || is_forwarded {
            origin.flags.0 |= LayerFlags::SIGNED.0;
            // The hash covers the flag, but not the signature, which `Draft` replaces.
            origin.signature = Some(Signature([0; 64]));
        }
        chain.append(&origin)?;
        let origin = Arc::new(origin);
        let secrets = self.secrets;
        // [IDM-12] A request with the user's id may have been built and sent before.
        let is_new_write = self.target.is_write() && self.id.is_none();
        Ok(Draft(PreparedRequest {
            attempts: if is_new_write { Attempts::none_yet() } else { Attempts::default() },
            names_events: self.names_events,
            origin,
            secrets_tag: secrets.as_deref().map(|it| secrets_tag(it, &message_id, identity)),
            secrets,
            chain,
            message_id,
            not_after,
            audience,
            sent_before: false,
            input: None,
            source: None,
        }))
    }
}

#[doc(hidden)]
impl Request {
    /// Creates a request with these fields.
    pub fn with_fields(target: Fqmn, fields: Vec<Field>) -> Self {
        Self { fields, ..Self::new(target) }
    }

    /// Sets the origin's public salt, which must be new and unpredictable (`[HSH-6]`).
    pub const fn public_salt(mut self, salt: Salt) -> Self {
        self.public_salt = Some(salt);
        self
    }

    /// Takes the message ID's random bits from the token of an inline proof (`[INL-2]`).
    pub const fn inline_token(mut self, token: [u8; 16]) -> Self {
        self.inline_token = Some(token);
        self
    }
}

/// A request whose origin lacks only its signature.
///
/// [IDM-6] Signing consumes it, so every attempt sends the same signature.
pub(crate) struct Draft(PreparedRequest);

impl Draft {
    /// Signs the origin, unless the request is unsigned.
    pub(crate) async fn sign(
        mut self,
        identity: &Identity,
    ) -> Result<PreparedRequest, PrepareError> {
        let head = self.0.head();
        if let Some(signature) = self.signature() {
            *signature = identity.sign(uses::LAYER, &head.0).await?;
        }
        Ok(self.0)
    }

    /// Like [`Draft::sign`], but fails if that would have to wait for an external key.
    pub(crate) fn sign_now(mut self, identity: &Identity) -> Result<PreparedRequest, PrepareError> {
        let head = self.0.head();
        if let Some(signature) = self.signature() {
            *signature = identity.key().ok_or(NotSigned)?.sign(uses::LAYER, &head.0);
        }
        Ok(self.0)
    }

    fn signature(&mut self) -> Option<&mut Signature> {
        // A draft's origin is not shared, so this copies nothing.
        Arc::make_mut(&mut self.0.origin).signature.as_mut()
    }
}

/// A request with fixed bytes, including its id, time, salts and signature.
///
/// Every attempt sends identical bytes on any connection to the same node (`[IDM-6]`), so a write
/// is not executed twice.
#[derive(Clone, Debug)]
pub struct PreparedRequest {
    pub(crate) origin: Arc<Layer>,
    pub(crate) secrets: Option<Arc<Secrets>>,
    /// A keyed hash of the secret headers, whose values the origin does not cover.
    pub(crate) secrets_tag: Option<[u8; 16]>,
    /// The hash chain over the origin only.
    pub(crate) chain: Chain,
    pub(crate) message_id: [u8; 16],
    pub(crate) not_after: u64,
    pub(crate) audience: PublicKey,
    pub(crate) sent_before: bool,
    pub(crate) attempts: Attempts,
    /// Whether it refers to events by their numbers, which an older node reuses after a restore.
    pub(crate) names_events: bool,
    /// Set for a duplex call.
    pub(crate) input: Option<Arc<InputReceiver>>,
    /// In a fleet: the request from which this one can be built for another node.
    pub(crate) source: Option<Arc<Request>>,
}

impl PreparedRequest {
    /// Returns the origin layer.
    pub fn origin(&self) -> &Layer {
        &self.origin
    }

    /// Returns L_0, the hash of the origin.
    pub const fn head(&self) -> Digest {
        self.chain.head()
    }

    /// Returns the message id, a UUIDv7.
    pub const fn message_id(&self) -> [u8; 16] {
        self.message_id
    }

    /// Returns the deadline for dispatch, in microseconds since 1970.
    pub const fn not_after(&self) -> u64 {
        self.not_after
    }

    /// Returns whether the deadline has passed. An expired request is not sent, unless it is a
    /// [forwarded write](Self::is_forwarded_write).
    pub fn is_over(&self) -> bool {
        clock::now() >= self.not_after
    }

    /// Returns whether the target has a write opcode.
    pub fn is_write(&self) -> bool {
        Fqmn::parse_target(self.target()).is_ok_and(|target| target.is_write())
    }

    /// Returns whether this is a write to a peer of the node.
    ///
    /// The node can learn its outcome long after the deadline. Send the request again to fetch the
    /// outcome; after the deadline, that never starts the write (`[MSH-25]`).
    pub fn is_forwarded_write(&self) -> bool {
        Opcode::of_target(self.target()) == Opcode::PW
    }

    /// Returns the root key of the node that the request is for.
    pub const fn audience(&self) -> PublicKey {
        self.audience
    }

    /// Returns the target in its wire form, without arguments.
    pub fn target(&self) -> &str {
        self.origin.text(FieldIndex::TARGET).unwrap_or_default()
    }

    /// Returns the arguments in their wire form.
    pub fn args(&self) -> Option<&str> {
        self.origin.text(FieldIndex::ARGS)
    }

    /// Returns whether the request was restored from bytes, so that it may have been sent before.
    pub const fn may_have_been_sent(&self) -> bool {
        self.sent_before
    }
}

/// Makes `request` a duplex call, and returns the sender of its input.
pub fn attach_input(request: &mut PreparedRequest) -> InputSender {
    let (sender, receiver) = input_channel();
    request.input = Some(receiver);
    sender
}

/// Returns whether `request` is a duplex call for whose input the node has granted a credit.
pub fn has_started_input(request: &PreparedRequest) -> bool {
    request.input.as_ref().is_some_and(|input| input.has_started())
}

/// An error from preparing a [`Request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PrepareError {
    /// A field or a count violates the protocol.
    #[error("the request can't be sent: {0}")]
    Layer(#[from] DecodeErrorKind),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] NoEntropy),
    /// The target can't be forwarded to a peer.
    #[error(transparent)]
    Forward(#[from] ForwardedTargetError),
    /// A write to an API has an `Idempotency-Key`, but the caller has no identity.
    #[error(
        "the write was not sent: without an identity, the API would not recognize its \
         Idempotency-Key after this program restarts; create an identity: cmtp id new"
    )]
    TemporaryKey,
    /// The identity's key is outside of this process, as in a browser, and gave no signature.
    #[error("the identity's external key failed to sign")]
    Signer,
    /// A write to a fleet has an id from its user, as from [`Request::repeatable`].
    #[error(
        "the write was not sent: the nodes of a fleet can't recognize a repeated id or \
         Idempotency-Key, so a retry could run it twice; send it without one, or call an API that \
         takes the key itself"
    )]
    RepeatableInFleet,
}

impl PrepareError {
    /// Always returns `false`, because the cause is the request itself or the system.
    pub const fn is_retryable(&self) -> bool {
        false
    }
}

impl From<NotSigned> for PrepareError {
    fn from(NotSigned: NotSigned) -> Self {
        Self::Signer
    }
}

/// The source of an origin's salts.
enum Salts<'a> {
    Random,
    Derived { identity: &'a Identity, request: Digest, count: u64 },
}

impl<'a> Salts<'a> {
    fn of(request: &Request, identity: &'a Identity) -> Self {
        let Some(id) = request.id else { return Self::Random };
        // [IDM-8] The salts MUST depend on the id and on the whole content of the request.
        let mut content = id.as_bytes().to_vec();
        let mut append = |part: &[u8]| {
            content.extend_from_slice(&(part.len() as u64).to_be_bytes());
            content.extend_from_slice(part);
        };
        append(request.target.to_string().as_bytes());
        for field in &request.fields {
            append(field.name.as_str().as_bytes());
            append(&field.value);
        }
        append(request.body.as_ref().map(|body| Digest::of(body).0).as_ref().map_or(&[], |it| it));
        Self::Derived { identity, request: Digest::of(&content), count: 0 }
    }

    fn next(&mut self) -> Result<Salt, NoEntropy> {
        match self {
            Self::Random => entropy::salt(),
            Self::Derived { identity, request, count } => {
                *count += 1;
                Ok(Salt(identity.derive(REPEATED, &[&request.0, &count.to_be_bytes()])))
            }
        }
    }
}

/// Returns a hash of `secrets` that only `identity` can compute, so that nobody else can guess their values.
pub(super) fn secrets_tag(
    secrets: &Secrets,
    message_id: &[u8; 16],
    identity: &Identity,
) -> [u8; 16] {
    let mut headers = Vec::from_iter(secrets.iter());
    headers.sort_by_key(|(name, _)| *name);
    let mut parts = vec![&message_id[..]];
    parts.extend(headers.iter().flat_map(|(name, value)| [name.as_bytes(), value]));
    identity.derive(b"secret headers", &parts)
}

/// Returns the timestamp of `id` in microseconds since 1970.
fn id_time(id: &Uuid) -> u64 {
    let (seconds, nanoseconds) = id.get_timestamp().map_or((0, 0), |time| time.to_unix());
    Micros::from_seconds(seconds).0.saturating_add(u64::from(nanoseconds) / 1_000)
}

fn message_id(now: u64) -> Result<[u8; 16], NoEntropy> {
    const SHIFT_MAX_MILLIS: u64 = limits::ID_SHIFT_MAX * 1_000;
    let mut random = [0; 10];
    let mut drawn = [0; 8];
    entropy::fill(&mut random)?;
    entropy::fill(&mut drawn)?;
    // [IDY-11] The id's time MUST be shifted by a new random offset for each message.
    let shift = u64::from_be_bytes(drawn) % (2 * SHIFT_MAX_MILLIS + 1);
    let time = (now / 1_000).saturating_add(shift).saturating_sub(SHIFT_MAX_MILLIS);
    Ok(Builder::from_unix_timestamp_millis(time, &random).into_uuid().into_bytes())
}

/// The four required fields, `journal` and `http-method`.
const PUBLIC_FIELDS: usize = 6;
/// A node's default service deadline, so that the two deadlines agree.
const VALID_FOR: Duration = Duration::from_secs(cmtp_spec::limits::SERVICE_DEADLINE);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::BTreeSet;

    use cmtp_codec::{Assembler, Frame, FrameReader, Part, Private, Source};
    use cmtp_spec::LayerFlags;

    use super::*;

    const NOW: u64 = 1_790_000_000_123_456;

    fn prepare(request: Request) -> PreparedRequest {
        request.prepare(&Identity::from_seed(&[1; 32]).unwrap(), PublicKey([9; 32]), NOW).unwrap()
    }

    #[test]
    fn id_time_has_a_uniform_random_shift() {
        // [IDY-11]
        let most = (limits::ID_SHIFT_MAX * 1000).cast_signed();
        let shift = |_| {
            let id = message_id(NOW).unwrap();
            let time = u64::from_be_bytes([0, 0, id[0], id[1], id[2], id[3], id[4], id[5]]);
            (time - (NOW / 1_000 - limits::ID_SHIFT_MAX * 1000)).cast_signed() - most
        };
        let shifts: BTreeSet<i64> = (0..1_000).map(shift).collect();
        assert!(shifts.iter().all(|shift| shift.abs() <= most), "{shifts:?}");
        // The shifts are uniform. The chance that a quarter has 100 or fewer is negligible.
        for from in [-most, -most / 2, 0, most / 2] {
            assert!(shifts.range(from..from + most / 2).count() > 100, "{shifts:?}");
        }
    }

    #[test]
    fn origin_has_the_required_fields() {
        // [LAY-8] [FQN-8]
        let target = Fqmn::parse("0xS:0x001:a:[ 1 ]").unwrap();
        let field = |name, value: &'static str| Field::new(name, value).unwrap();
        let request = Request::new(target)
            .field(field("X-Mine", "1"))
            .field(field("Accept", "a"))
            .field(field("http-method", "GET"))
            .journal(JournalMode::WAL)
            .valid_for(Duration::from_secs(5))
            .body("");
        let prepared = prepare(request);
        let origin = prepared.origin();
        assert_eq!(origin.time, NOW);
        assert_eq!(origin.text(FieldIndex::TARGET), Some("0xS:0x001:a"));
        assert_eq!(origin.text(FieldIndex::ARGS), Some("[ 1 ]"));
        assert_eq!(origin.key(FieldIndex::AUDIENCE), Some(PublicKey([9; 32])));
        assert_eq!(origin.number(FieldIndex::NOT_AFTER), Some(NOW + 5_000_000));
        assert_eq!(origin.octet(FieldIndex::JOURNAL), Some(2));
        assert_eq!(origin.data().map(|body| body.len()), Some(0));
        let public: Vec<_> = origin.public.iter().map(|field| field.name.as_str()).collect();
        let own = ["message-id", "audience", "target", "not-after", "journal"];
        assert_eq!(public, [&own[..], &["accept", "http-method"]].concat());
        let private: Vec<_> = origin.private.iter().filter_map(Private::field).collect();
        assert_eq!(private[1].name.as_str(), "x-mine");
    }

    #[test]
    fn a_node_can_read_the_origin_and_finds_it_signed() {
        let prepared = prepare(Request::new(Fqmn::parse("0xSW:a").unwrap()).body("x").unsigned());
        let mut bytes = bytes::BytesMut::new();
        prepared.origin().encode(&mut bytes);
        let mut reader = FrameReader::new(0);
        reader.push_bytes(bytes.freeze());
        let mut node = Assembler::new(Source::Request, 1_000);
        let mut chain = Chain::default();
        while let Some(frame) = reader.next_frame().unwrap() {
            assert!(!matches!(frame, Frame::Auth(_)));
            if let Some(Part::Link(link)) = node.take(frame).unwrap() {
                assert!(link.is_signed());
                chain.push(&link).unwrap();
            }
        }
        assert_eq!(node.finish(), Ok(()));
        assert_eq!(chain.head(), prepared.head());
    }

    #[test]
    fn reads_may_be_unsigned_and_salts_and_ids_are_fresh() {
        // [HSH-6]
        let request = || Request::new(Fqmn::parse("0xS:a:[1]").unwrap()).unsigned();
        let (one, other) = (prepare(request()), prepare(request()));
        assert!(!one.origin().has(LayerFlags::SIGNED));
        assert_ne!(one.message_id(), other.message_id());
        assert_ne!(one.origin().public_salt, other.origin().public_salt);
        assert_ne!(one.origin().private, other.origin().private);
    }

    #[test]
    fn repeatable_request_is_deterministic() {
        // [IDM-8] [IDM-6]
        let id = |millis| Builder::from_unix_timestamp_millis(millis, &[7; 10]).into_uuid();
        let made = |millis, body: &'static str| {
            let field = Field::new("x-mine", "1").unwrap();
            let request = Request::new(Fqmn::parse("0xSW:a:[1]").unwrap()).field(field);
            prepare(request.body(body).repeatable(id(millis)))
        };
        let (one, again) = (made(NOW / 1_000, "x"), made(NOW / 1_000, "x"));
        assert_eq!((one.origin(), one.head()), (again.origin(), again.head()));
        assert_eq!(one.message_id(), id(NOW / 1_000).into_bytes());
        assert_eq!(one.origin().time, NOW / 1_000 * 1_000);
        for other in [made(NOW / 1_000 + 1, "x"), made(NOW / 1_000, "y")] {
            assert_ne!(one.origin().public_salt, other.origin().public_salt);
        }
        // No two parts share a salt.
        let salts = one.origin().private.iter().filter_map(|it| match it {
            Private::Disclosed { salt, .. } => Some(salt.0),
            _ => None,
        });
        assert_eq!(salts.chain([one.origin().public_salt.0]).collect::<BTreeSet<_>>().len(), 3);
    }

    #[test]
    fn invalid_request_fails_to_prepare() {
        let identity = Identity::from_seed(&[1; 32]).unwrap();
        let request = Request::new(Fqmn::parse("0xS:a").unwrap())
            .field(Field::bytes(FieldIndex::TARGET, "0xS:b"));
        let error = request.prepare(&identity, PublicKey([9; 32]), NOW).unwrap_err();
        assert_eq!(error, PrepareError::Layer(DecodeErrorKind::RepeatedField));
    }
}
