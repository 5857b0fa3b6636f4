//! One request of a journal, assembled from its entries. Nothing here is verified.

use cmtp_codec::batch::{self, BatchWrite};
use cmtp_codec::http::{ApiPath, Attribution, ConsoleRequest, Door, is_service_error};
use cmtp_codec::journal::{Record, read_shown};
use cmtp_codec::mesh::{self, FORWARDED_LAYERS, ForwardedTarget, PeerList};
use cmtp_codec::team::Team;
use cmtp_codec::{Body, Entry, Fqmn, Layer, Link, PublicKey};
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, LayerFlags, Opcode, Status, Step, binding};
use cmtp_view::{Cut, HttpRequest, MaskDepth, SearchGap, is_http_dispatch, mask_secrets};

use crate::rows::request_user;
use crate::text::{Searched, record_links};

/// A request and what the journal has of its response so far.
#[derive(Clone, Debug)]
pub struct Request {
    /// Index of the first entry.
    pub begin: u64,
    /// Time of the first entry, in microseconds since 1970.
    pub time: u64,
    /// Index of the latest entry.
    pub index: u64,
    /// The latest entry.
    pub entry: Entry,
    /// How much of the message can be read.
    pub content: Content,
    /// The layers of the first entry, and for a forwarded write also those of its outcome.
    pub links: Vec<Link>,
    /// The caller's name in the team at the time.
    pub name: Option<String>,
    /// The target. A forwarded request has its inner target, on both nodes.
    pub target: Option<String>,
    /// The way in which it crossed a link, if it did.
    pub direction: Option<Direction>,
    /// The other node of that link.
    pub peer: Option<PublicKey>,
    /// The peer's local name at the time.
    pub peer_name: Option<String>,
    /// Whether a search has found its text in the message.
    pub has_text: bool,
    /// The reason that the search for text did not reach all of the message.
    pub gap: Option<SearchGap>,
    /// Whether a search for text has met a part that the journal masks.
    pub(super) is_masked: bool,
    /// The status with which a streamed response began.
    first_status: Status,
    /// The cause that the node states, if the request is a write whose stream was cut.
    cut_cause: Option<String>,
    /// Whether an HTTP service has chosen the status of an error.
    is_error_of_api: bool,
    attribution: Option<Attribution>,
    /// Whether a secret in the fields of the first entry is masked in `links`, but not in the journal.
    pub(super) has_masked_field: bool,
}

/// How much of a message can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    /// Fields and bodies can be read.
    Readable,
    /// The archive was opened without its keys.
    Encrypted,
    /// Fields and bodies were erased. The caller is still known.
    Redacted,
    /// Everything but the entries was erased.
    Forgotten,
    /// Retention removed everything but the entries.
    Expired,
    /// The key does not decrypt the record, or the layers are malformed.
    Damaged,
}

/// The way in which a request crossed a link. Exhaustive, because a link has two ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// This node forwarded it.
    To,
    /// This node served it.
    From,
}

/// The names of members and peers at one point in a journal.
#[derive(Default)]
pub struct Names {
    team: Team,
    peers: PeerList,
}

impl Request {
    /// Reads the first record of a message.
    pub fn new(begin: u64, record: &Record, names: &Names, content: Content) -> Self {
        let entry = record.entry;
        let frames = match content {
            Content::Readable => record.hidden.content(&entry.seal),
            Content::Redacted => record.hidden.cores(&entry.seal),
            _ => None,
        };
        let links = frames.and_then(|frames| read_shown(frames, 0, entry.layers).ok());
        let mut links = links.unwrap_or_default();
        let has_masked_field = mask_secrets(&mut links, MaskDepth::Fields);
        let is_damaged =
            links.is_empty() && matches!(content, Content::Readable | Content::Redacted);
        let origin = links.first().and_then(Link::layer);
        let forwarded = origin.and_then(ForwardedTarget::of);
        let (direction, peer) = if ForwardedTarget::is_opcode(entry.opcode) {
            (Some(Direction::To), forwarded.as_ref().map(|it| it.peer))
        } else if mesh::is_served(entry.opcode, links.iter().map(Link::step)) {
            (Some(Direction::From), origin.and_then(|it| it.key(FieldIndex::AUDIENCE)))
        } else {
            (None, None)
        };
        let inner = forwarded.as_ref().map(|it| it.inner.target());
        let target = inner.or_else(|| origin?.text(FieldIndex::TARGET)).map(str::to_owned);
        let name = links.first().and_then(|it| names.team.name(&it.actor())).map(str::to_owned);
        Self {
            begin,
            time: entry.time,
            index: begin,
            entry,
            content: if is_damaged { Content::Damaged } else { content },
            attribution: Attribution::of(&links),
            is_error_of_api: has_error_of_api(&links),
            has_masked_field,
            links,
            name,
            target,
            direction,
            peer,
            has_text: false,
            gap: None,
            is_masked: false,
            first_status: Status::NONE,
            cut_cause: None,
            peer_name: peer.and_then(|did| Some(names.peers.find(&did)?.name.clone())),
        }
    }

    /// Adds a later record of the message.
    pub fn extend(&mut self, index: u64, record: &Record) {
        if self.first_status == Status::NONE {
            self.first_status = self.entry.status;
        }
        (self.index, self.entry) = (index, record.entry);
        if let Some(attribution) = self.attribution.as_mut().filter(|it| !it.is_final()) {
            attribution.extend(&record_links(index, record));
        }
        if self.is_cut_write() {
            let links = record_links(index, record);
            self.cut_cause = Cut::of(&links).and_then(|cut| cut.cause).map(str::to_owned);
            if let Some(serve) = links.iter().find(|link| link.step() == Step::SERVE) {
                self.first_status = serve.status();
            }
        }
        if self.sent_status() != self.response_status() {
            self.is_error_of_api = has_error_of_api(&record_links(index, record));
        }
        // [MSH-21] The intent of a forwarded write has none of the server's layers, which say what
        // the target resolved to and which service executed it.
        let needs_layers = self.direction == Some(Direction::To)
            && self.content == Content::Readable
            && self.links.len() == FORWARDED_LAYERS;
        if needs_layers {
            let frames = record.hidden.content(&record.entry.seal);
            let (first, end) = (FORWARDED_LAYERS as u32, record.entry.layers);
            match frames.and_then(|frames| read_shown(frames, first, end).ok()) {
                Some(links) => self.links.extend(links),
                None => self.content = Content::Damaged,
            }
        }
    }

    pub(super) fn add_searched(&mut self, searched: Searched) {
        self.has_text |= searched.is_found;
        self.is_masked |= searched.is_masked;
        self.gap = searched.gap;
    }

    /// Returns the reason that a filter may be unable to decide on the request, as a clause that is
    /// safe for a terminal.
    pub fn unsearched(&self) -> String {
        match (self.content, &self.gap) {
            (Content::Readable, Some(gap)) => gap.to_string(),
            (Content::Readable, None) if self.has_opaque_path() => {
                "its path has an encoded .. or control character, and so may mean any other"
                    .to_owned()
            }
            (Content::Readable, None) => "the request is withheld".to_owned(),
            (content, _) => format!("the message is {}", content.as_str()),
        }
    }

    /// Returns whether all of it was searched for whole words, and it has the text only within a longer word.
    pub fn has_text_only_in_word(&self) -> bool {
        !self.has_text && self.gap == Some(SearchGap::InWord)
    }

    /// Returns whether a search has found its text in the user's name or attributes, but not in the content.
    pub(crate) fn has_text_only_in_user(&self) -> bool {
        !self.has_text && self.gap == Some(SearchGap::InUser)
    }

    /// [HTP-23] Returns the status of the response. The entry of a write whose stream was cut has 502
    /// instead, whoever ended it.
    pub fn response_status(&self) -> Status {
        let has_begun = self.is_cut_write() && self.first_status != Status::NONE;
        if has_begun { self.first_status } else { self.entry.status }
    }

    /// [HTP-49] Returns the status that an HTTP client got.
    pub(super) fn sent_status(&self) -> Status {
        let status = self.response_status();
        if self.is_error_of_api { status } else { sent_status(status, self.outcome()) }
    }

    /// Returns the first layer, unless it is erased or withheld.
    pub fn origin(&self) -> Option<&Layer> {
        self.links.first().and_then(Link::layer)
    }

    /// Returns the actor of the first layer.
    pub fn caller(&self) -> Option<PublicKey> {
        self.links.first().map(Link::actor)
    }

    /// Returns the record of the caller, if the API checks its own credentials.
    pub const fn attribution(&self) -> Option<&Attribution> {
        self.attribution.as_ref()
    }

    /// Returns the user that a shared door or the API names, or with whose account the caller logged in.
    pub fn user(&self) -> Option<String> {
        if let Some(attribution) = &self.attribution {
            return Some(attribution.journalled_user().to_owned());
        }
        // [MSH-6] A peer cannot forward a user.
        request_user(&self.links).filter(|_| self.direction != Some(Direction::From))
    }

    /// Returns the look at the console that the request is, if it is one.
    pub fn look(&self) -> Option<ConsoleRequest> {
        ConsoleRequest::of(self.origin()?)
    }

    /// Returns who attests [`Self::user`].
    pub fn user_source(&self) -> &'static str {
        if Door::of(&self.links).is_some_and(|door| !door.is_in_node) {
            "the door"
        } else if self.attribution.as_ref().is_some_and(|it| it.identified.is_some()) {
            "the API, as recorded by the node"
        } else {
            "the node"
        }
    }

    /// Returns whether the opcode is that of a write.
    pub fn is_write(&self) -> bool {
        self.entry.opcode.name().is_some_and(|name| name.ends_with('W'))
    }

    /// Returns each target that a name resolved to, in order.
    pub fn resolved(&self) -> impl Iterator<Item = &str> {
        self.layers(Step::RESOLVE).filter_map(|layer| layer.text(FieldIndex::RESOLVED))
    }

    /// Returns the target after resolution.
    pub(crate) fn final_target(&self) -> Option<&str> {
        self.resolved().last().or(self.target.as_deref())
    }

    /// Returns the HTTP method, or its equivalent for a request that has none.
    pub fn method(&self) -> Option<&str> {
        let origin = self.origin()?;
        if self.is_batch() {
            return Some("BATCH");
        }
        if self.is_state_write() {
            // [QUI-17] A node may reject a request before it reads the body.
            let has_body = origin.body != Body::Absent || origin.has(LayerFlags::BODY_UNREAD);
            return Some(if has_body { "PUT" } else { "DELETE" });
        }
        // Other services ignore the field, so a caller could disguise a request with it.
        let counts = self.links.iter().any(is_http_dispatch) || !self.has_reached_service();
        let is_method = |text: &&str| {
            (1..=METHOD_MAX).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_uppercase())
        };
        let stated = origin.literal(binding::HTTP_METHOD).filter(|_| counts).filter(is_method);
        // [HTP-2] A write is never a `GET` or a `HEAD`.
        let stated = stated.filter(|it| !self.is_write() || !["GET", "HEAD"].contains(it));
        Some(stated.unwrap_or(if self.is_write() { "POST" } else { "GET" }))
    }

    /// Whether the request has an HTTP path, or was passed to an HTTP service.
    pub fn is_http(&self) -> bool {
        self.origin().is_some_and(|origin| origin.literal(binding::HTTP_PATH).is_some())
            || self.links.iter().any(is_http_dispatch)
    }

    /// Returns the writes of a batch, or none for any other request.
    pub(crate) fn batch(&self) -> Vec<BatchWrite> {
        let writes = || {
            let target = Fqmn::parse_target(self.final_target()?).ok()?;
            batch::parse_recorded(&target, self.origin()?.data()?).ok()
        };
        self.is_batch().then(writes).flatten().unwrap_or_default()
    }

    /// [DOR-40] Returns whether the API got a path that it may have taken for any other.
    pub(crate) fn has_opaque_path(&self) -> bool {
        let path = self.origin().and_then(|origin| origin.literal(binding::HTTP_PATH));
        self.attribution.is_some()
            && self.links.iter().any(is_http_dispatch)
            && self.has_reached_service()
            && path.is_some_and(|path| ApiPath::parse(path).is_err())
    }

    /// Returns the request's user, or else its member's name, or else its caller's DID.
    pub fn sender(&self) -> Option<String> {
        let did = || self.caller().map(|did| did.to_string());
        self.user().or_else(|| self.name.clone()).or_else(did)
    }

    /// Returns the path and query of a request to an API.
    pub fn path(&self) -> Option<String> {
        Some(HttpRequest::of_links(&self.links)?.path_and_query())
    }

    /// Returns what the status alone does not say about the result.
    pub fn outcome(&self) -> Option<&'static str> {
        outcome(self.entry.ends_message(), self.entry.flags)
    }

    /// [HTP-23] Returns a note for a write whose stream was cut, because its 502 suggests a failure of
    /// the service. The note is not escaped.
    pub fn cut_note(&self) -> Option<String> {
        let cause = self.cut_cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
        self.is_cut_write().then(|| format!("cut{cause}"))
    }

    const fn is_cut_write(&self) -> bool {
        let flags = EntryFlags::CUT.0 | EntryFlags::OUTCOME_UNKNOWN.0;
        self.entry.flags.0 & flags == flags
    }

    fn layers(&self, step: Step) -> impl Iterator<Item = &Layer> {
        self.links.iter().filter_map(Link::layer).filter(move |layer| layer.step == step)
    }

    /// Whether a service got the request. Even one that failed may have had an effect.
    fn has_reached_service(&self) -> bool {
        (1..Status::BAD_REQUEST.0).contains(&self.entry.status.0)
            || self.layers(Step::DISPATCH).any(|dispatch| !dispatch.refuses())
            || self.layers(Step::SERVE).next().is_some()
    }

    /// Whether this is a write to a `0xS` target that the node passed to no service.
    fn is_undispatched_write(&self) -> bool {
        let opcode = self.final_target().map(Opcode::of_target);
        self.is_write()
            && matches!(opcode, Some(Opcode::S | Opcode::SW))
            && self.layers(Step::DISPATCH).all(Layer::refuses)
    }

    fn is_state_write(&self) -> bool {
        let is_state =
            |serve: &Layer| serve.refuses() || serve.value(FieldIndex::STATE_VERSION).is_some();
        // A write that was rejected earlier is for State only if it says so.
        let expects_state =
            |origin: &Layer| origin.literal(binding::EXPECTED_SERVICE) == Some("state");
        self.is_undispatched_write()
            && (self.layers(Step::SERVE).any(is_state) || self.origin().is_some_and(expects_state))
    }

    fn is_batch(&self) -> bool {
        // [STT-8] The serve layer of a completed write says whether it was a batch.
        let layer = self.layers(Step::SERVE).find(|serve| !serve.refuses()).or(self.origin());
        self.is_undispatched_write() && layer.is_some_and(|it| it.literal("verb") == Some("batch"))
    }
}

impl Content {
    /// Returns the state of a record, by its keys. `has_keys` is whether its journal was opened with
    /// them. `is_expired` says whether retention removed it, and is called only if it has none.
    pub fn of(record: &Record, has_keys: bool, is_expired: impl FnOnce() -> bool) -> Self {
        match (record.hidden.keys.has_content(), record.hidden.keys.has_cores()) {
            _ if !has_keys => Self::Encrypted,
            (true, _) => Self::Readable,
            (false, true) => Self::Redacted,
            (false, false) if is_expired() => Self::Expired,
            (false, false) => Self::Forgotten,
        }
    }

    /// Returns the name for text and JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Readable => "readable",
            Self::Encrypted => "encrypted",
            Self::Redacted => "redacted",
            Self::Forgotten => "forgotten",
            Self::Expired => "expired",
            Self::Damaged => "damaged",
        }
    }
}

impl Direction {
    /// Returns the name for text and JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::To => "to",
            Self::From => "from",
        }
    }
}

impl Names {
    /// Applies the record at `index`. Every record must pass through here, in order.
    pub fn learn(&mut self, index: u64, record: &Record) {
        self.team.read(index, record);
        if record.entry.entry_type == EntryType::PEERS {
            let note = record.hidden.content(&record.entry.seal);
            self.peers = note.and_then(|note| PeerList::from_note(&note).ok()).unwrap_or_default();
        }
    }
}

/// Returns the [`Request::outcome`] of a message whose latest entry has `flags`.
pub(crate) fn outcome(has_ended: bool, flags: EntryFlags) -> Option<&'static str> {
    if !has_ended {
        return Some("open");
    }
    let names = [
        (EntryFlags::OUTCOME_UNKNOWN, "outcome-unknown"),
        (EntryFlags::NO_EFFECT, "no-effect"),
        (EntryFlags::CUT, "cut"),
    ];
    names.into_iter().find(|(flag, _)| flags.0 & flag.0 != 0).map(|(_, name)| name)
}

/// [HTP-49] Returns the status that a gateway sends for the node's own `status`. Clients would retry 502 to 504.
pub(super) fn sent_status(status: Status, outcome: Option<&str>) -> Status {
    let is_replaced = (502..=504).contains(&status.0) && outcome == Some("outcome-unknown");
    if is_replaced { Status(500) } else { status }
}

fn has_error_of_api(links: &[Link]) -> bool {
    let mut layers = links.iter().filter_map(Link::layer);
    layers.any(|it| is_service_error(it) && it.literal(binding::SERVICE_ERROR_CODE).is_none())
}

/// Maximum letters in `http-method`.
const METHOD_MAX: usize = 20;
