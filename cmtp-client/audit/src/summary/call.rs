//! One call in a summary.

use cmtp_client_core::in_process::TraceParent;
use cmtp_codec::http::{ApiName, Attribution, Door, DoorUser, fold_case, is_always_secret};
use cmtp_codec::journal::Record;
use cmtp_codec::{Body, Layer, Link};
use cmtp_spec::{EntryFlags, FieldIndex, Opcode, Status, Step, binding};
use cmtp_view::HttpRequest;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::search::{Content, Direction, Names, Request, outcome};
use crate::text::readable_links;

/// A call, or a message that may have been one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallRow {
    /// Index of the first entry.
    pub begin: u64,
    /// Time of the first entry, in microseconds since 1970.
    pub time: u64,
    /// The message's ID.
    pub id: [u8; 16],
    /// Whether the opcode is that of a write.
    pub is_write: bool,
    /// Whether the opcode can lead to an API.
    pub may_reach_api: bool,
    /// The facts in the first record, unless that is erased or damaged.
    pub start: Option<Start>,
    /// Whether the first record has a key that does not decrypt it.
    pub is_damaged: bool,
    /// The facts in all records so far.
    pub progress: Progress,
}

/// The facts in the first record of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Start {
    /// The name of the API that would serve the target. It is empty if none could.
    pub api: String,
    /// The caller.
    pub sender: Sender,
    /// The HTTP method, or its equivalent.
    pub method: String,
    /// The path with its query, or else the target. A long one is cut, and ends with `…`.
    pub path: String,
    /// Whether `method` and `path` are enough to apply a filter.
    pub is_plain: bool,
    /// The time at which the node had the request, by its own clock, in microseconds since 1970.
    pub sent: u64,
    /// The target that the caller named, unless the listener has derived it from `path`.
    pub target: Option<String>,
    /// The trace in the caller's `traceparent`.
    pub trace: Option<[u8; 16]>,
    /// Whether the call was for an API or an HTTP service of this node.
    pub is_http: bool,
    /// Whether a header such as `authorization` is stored with its value, as older clients sent it to NATS.
    pub has_credential: bool,
}

/// The caller of a call. Exhaustive, because readers must treat each kind in its own way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sender {
    /// A user whom the node's HTTPS listener has authenticated.
    OfListener(String),
    /// The user of an API that checks its own credentials, unless the response names another.
    Unnamed(String),
    /// The user of a door, of a login or of the API itself.
    Other(String),
    /// The DID of a caller without a user.
    Key(String),
}

/// The facts in some of a message's records. They can be added up in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The indexes of the entries, in no particular order.
    pub entries: Vec<u64>,
    /// The request's body.
    pub request: BodySize,
    /// The response's body.
    pub response: BodySize,
    /// The size of the records that are not erased, in bytes.
    pub stored_bytes: u64,
    last: LastEntry,
    /// The status of the serve layer.
    served: Option<u16>,
    /// The user that the serve layer names.
    identified: Option<String>,
}

/// The size of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BodySize {
    /// The bytes that the journal has.
    pub bytes: u64,
    /// Whether the journal has only the hash of some further bytes.
    pub has_more: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LastEntry {
    index: u64,
    time: u64,
    status: u16,
    flags: u16,
    ends_message: bool,
}

impl CallRow {
    /// Reads the first record of a message. Returns `None` if no list may show it.
    pub(super) fn new(begin: u64, record: &Record) -> Option<Self> {
        let links = readable_links(begin, record).filter(|links| !links.is_empty());
        let opcode = record.entry.opcode;
        let is_write = opcode.name().is_some_and(|name| name.ends_with('W'));
        let of_any_caller =
            || Start::of(&Request::new(begin, record, &Names::default(), Content::Readable));
        let start = match &links {
            Some(links) => Some(Start::of_listener(links, is_write).or_else(of_any_caller)?),
            None => None,
        };
        Some(Self {
            begin,
            time: record.entry.time,
            id: record.entry.message_id,
            is_write,
            // A name may resolve to an API.
            may_reach_api: matches!(opcode, Opcode::S | Opcode::SW | Opcode::R | Opcode::RW),
            start,
            is_damaged: links.is_none() && record.hidden.keys.has_content(),
            progress: Progress::of(begin, record, links.as_deref()),
        })
    }

    /// Returns the user, as [`Request::user`] does.
    pub fn user(&self) -> Option<&str> {
        match &self.start.as_ref()?.sender {
            Sender::Unnamed(user) => Some(self.progress.identified.as_deref().unwrap_or(user)),
            Sender::OfListener(user) | Sender::Other(user) => Some(user),
            Sender::Key(_) => None,
        }
    }

    /// Returns whether `id` is the user, or one of the accounts with which the caller logged in.
    pub fn has_user(&self, id: &str) -> bool {
        self.user().is_some_and(|all| all.split(' ').any(|it| it == id))
    }

    /// Returns whether it is a look that has downloaded calls. The journal does not record which.
    pub fn is_download_look(&self) -> bool {
        self.start.as_ref().filter(|it| it.api == binding::CONSOLE_API).is_some_and(|start| {
            let (path, query) = start.path.split_once('?').unwrap_or((&start.path, ""));
            path.ends_with("/proofs") || query.split('&').any(|it| it.starts_with("format=csv"))
        })
    }

    /// Returns whether the row has the message's last entry.
    pub const fn has_ended(&self) -> bool {
        self.progress.has_ended()
    }

    /// Returns the status of the latest entry.
    pub const fn entry_status(&self) -> Status {
        Status(self.progress.last.status)
    }

    /// [HTP-23] Returns the status of the response, as [`Request::response_status`] does.
    pub fn response_status(&self) -> Status {
        let cut_write = EntryFlags::CUT.0 | EntryFlags::OUTCOME_UNKNOWN.0;
        let served =
            self.progress.served.filter(|_| self.progress.last.flags & cut_write == cut_write);
        served.map_or(self.entry_status(), Status)
    }

    /// Returns what the status alone does not say, as [`Request::outcome`] does.
    pub fn outcome(&self) -> Option<&'static str> {
        outcome(self.has_ended(), EntryFlags(self.progress.last.flags))
    }

    /// Returns the microseconds from the request to the last entry, once the call has ended.
    pub fn duration(&self) -> Option<u64> {
        let start = self.start.as_ref().filter(|_| self.has_ended())?;
        Some(self.progress.last.time.saturating_sub(start.sent))
    }
}

impl Start {
    /// Returns the path that a list of all targets shows. A path alone does not say what was called.
    pub fn full_path(&self) -> String {
        self.target.clone().unwrap_or_else(|| format!("{}{}", self.api, self.path))
    }

    /// Returns `text` in one case and without percent-encoding, for a comparison of paths.
    pub fn plain(text: &str) -> String {
        fold_case(&percent_decode_str(text).decode_utf8_lossy())
    }

    /// Returns each text in which the console may find a typed word, besides the call's content.
    pub(super) fn searched_texts(&self) -> impl Iterator<Item = String> {
        let forms = |path: String| [self.api.clone() + &Self::plain(&path), path.replace('-', "")];
        [self.path.clone(), self.full_path()]
            .into_iter()
            .flat_map(forms)
            .chain([self.method.clone()])
    }

    /// Like [`Self::of`], for the usual call through the node's own listener. The node has made that origin, so
    /// this need not check what other callers could forge. It then takes a third of the time.
    fn of_listener(links: &[Link], is_write: bool) -> Option<Self> {
        #[derive(Deserialize)]
        struct User {
            id: String,
        }
        let [origin, admit, ..] = links else { return None };
        let origin = origin
            .layer()
            .filter(|_| Door::is_in_node(links) && !admit.layer().is_some_and(Layer::refuses))?;
        let User { id } = serde_json::from_str(origin.literal(binding::DOOR_USER)?).ok()?;
        let method =
            origin.literal(binding::HTTP_METHOD).unwrap_or(if is_write { "POST" } else { "GET" });
        let is_usual = matches!(method, "GET" | "POST" | "PUT" | "PATCH" | "DELETE");
        let mut path = origin.literal(binding::HTTP_PATH)?.to_owned();
        path.extend(origin.literal(binding::HTTP_QUERY).into_iter().flat_map(|query| ["?", query]));
        let sender =
            match Some(links).filter(|_| id == DoorUser::ANONYMOUS).and_then(Attribution::of) {
                Some(attribution) => Sender::attributed(&attribution),
                None => Sender::OfListener(id),
            };
        let start = Self {
            api: ApiName::in_origin(origin)?.to_owned(),
            sender,
            method: method.to_owned(),
            is_plain: true,
            path,
            sent: origin.time,
            target: None,
            is_http: true,
            has_credential: false,
            trace: trace_of(origin),
        };
        (is_usual && start.path.len() <= PATH_MAX).then_some(start)
    }

    fn of(request: &Request) -> Option<Self> {
        // [LOK-15] A name or a peer's target may lead to a handshake too.
        let target = request.final_target().filter(|it| is_listed(Opcode::of_target(it)))?;
        let origin = request.origin()?;
        let is_for_peer = request.direction == Some(Direction::To);
        let named =
            if is_for_peer { origin.text(FieldIndex::TARGET) } else { request.target.as_deref() };
        let is_service =
            !is_for_peer && matches!(Opcode::of_target(target), Opcode::S | Opcode::SW);
        // The addresses of the key-value store begin like this, and no API's name does.
        let api = ApiName::in_target(target).filter(|it| is_service && !it.starts_with("0x"));
        let method = request.method()?;
        let http = HttpRequest::with_path(&request.links);
        let is_plain = http.is_some_and(|it| it.path.len() < PATH_MAX)
            && request.direction.is_none()
            && request.resolved().next().is_none()
            && method != "BATCH";
        let path = http.map(|it| it.path_and_query()).or_else(|| request.path());
        Some(Self {
            api: api.unwrap_or_default().to_owned(),
            sender: Sender::of(request)?,
            method: method.to_owned(),
            path: shortened(path.as_deref().unwrap_or(target)),
            target: named.map(shortened),
            is_http: api.is_some() && HttpRequest::of_links(&request.links).is_some(),
            has_credential: origin.fields().any(|it| is_always_secret(it.name.as_str())),
            trace: trace_of(origin),
            is_plain,
            sent: request
                .links
                .get(usize::from(!Door::is_in_node(&request.links)))
                .map_or(request.time, Link::time),
        })
    }
}

impl Sender {
    fn of(request: &Request) -> Option<Self> {
        if let Some(attribution) = request.attribution() {
            return Some(Self::attributed(attribution));
        }
        Some(match request.user() {
            Some(user) if Door::is_in_node(&request.links) => Self::OfListener(user),
            Some(user) => Self::Other(user),
            None => Self::Key(request.caller()?.to_string()),
        })
    }

    fn attributed(attribution: &Attribution) -> Self {
        let user = attribution.journalled_user().to_owned();
        if attribution.is_final() { Self::Other(user) } else { Self::Unnamed(user) }
    }
}

impl Progress {
    /// Reads one record, whose layers are `links` if it is readable.
    pub(super) fn of(index: u64, record: &Record, links: Option<&[Link]>) -> Self {
        let entry = &record.entry;
        let last = LastEntry {
            index,
            time: entry.time,
            status: entry.status.0,
            flags: entry.flags.0,
            ends_message: entry.ends_message(),
        };
        // Retention removes an erased ciphertext later, without a change to the summary's key.
        let size = if record.hidden.keys.has_content() { record.hidden.size() } else { 0 };
        let mut progress =
            Self { entries: vec![index], stored_bytes: size as u64, last, ..Self::default() };
        progress.response.has_more = links.is_none();
        for layer in links.into_iter().flatten().filter_map(Link::layer) {
            match layer.step {
                Step::ORIGIN | Step::INPUT => progress.request.add(BodySize::of(&layer.body)),
                Step::SERVE | Step::SEGMENT => progress.response.add(BodySize::of(&layer.body)),
                _ => {}
            }
            if layer.step == Step::SERVE {
                progress.served = Some(layer.status.0);
                progress.identified = Attribution::identified_in(layer);
            }
        }
        progress
    }

    /// Adds other records of the same message.
    pub fn add(&mut self, other: Self) {
        if other.last.index >= self.last.index {
            self.last = other.last;
        }
        self.entries.extend(other.entries);
        self.stored_bytes = self.stored_bytes.saturating_add(other.stored_bytes);
        self.request.add(other.request);
        self.response.add(other.response);
        self.served = self.served.or(other.served);
        self.identified = self.identified.take().or(other.identified);
    }

    /// Returns whether an API has named the call's user in these records.
    pub(super) const fn names_user(&self) -> bool {
        self.identified.is_some()
    }

    /// Returns whether it has the message's last entry.
    pub const fn has_ended(&self) -> bool {
        self.last.ends_message
    }
}

impl BodySize {
    /// Returns the size, if the journal has the whole body.
    pub fn exact(self) -> Option<u64> {
        (!self.has_more).then_some(self.bytes)
    }

    fn of(body: &Body) -> Self {
        let bytes = if let Body::Present { data, .. } = body { data.len() as u64 } else { 0 };
        Self { bytes, has_more: matches!(body, Body::Withheld(_)) }
    }

    const fn add(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.has_more |= other.has_more;
    }
}

/// [LOK-15] Returns whether lists show the messages with `opcode`. Those of `0xI` and `0xC` have handshakes,
/// tokens and the node's own settings.
pub(super) fn is_listed(opcode: Opcode) -> bool {
    let family = opcode.name().and_then(|name| Opcode::from_name(name.trim_end_matches('W')));
    matches!(family, Some(Opcode::S | Opcode::R | Opcode::E | Opcode::A | Opcode::P))
}

fn trace_of(origin: &Layer) -> Option<[u8; 16]> {
    let value =
        origin.literal(TraceParent::HEADER).or_else(|| origin.text(FieldIndex::TRACE_PARENT))?;
    Some(TraceParent::parse(value)?.trace_id.to_be_bytes())
}

fn shortened(text: &str) -> String {
    if text.len() <= PATH_MAX {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(PATH_MAX)])
}

/// Bytes of a path and its query that a row has at most.
const PATH_MAX: usize = 512;
