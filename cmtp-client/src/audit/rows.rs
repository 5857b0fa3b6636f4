//! Entries of a journal as people look for them.

use std::collections::BTreeMap;

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::{Body, Entry, Layer, Link, PublicKey};
use cmtp_spec::{EntryType, FieldIndex, Opcode, Step};
use cmtp_view::value;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::audit::error::AuditError;
use crate::audit::journal::{Journal, Next};

/// Which entries are looked for; what is not set does not matter.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Filter {
    /// First time, microseconds since 1970.
    pub since: Option<u64>,
    /// First time that is too late.
    pub until: Option<u64>,
    /// Lowest and highest status.
    pub status: Option<(u16, u16)>,
    /// Opcode.
    pub opcode: Option<Opcode>,
    /// Type of the entry.
    pub entry_type: Option<EntryType>,
    /// What the target contains, where it can be read.
    pub target: Option<String>,
    /// What the caller's DID contains, where it can be read.
    pub caller: Option<String>,
    /// What a field or body contains, where they can be read.
    pub text: Option<String>,
}

/// An entry, and what can be read of it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// Its index.
    pub index: u64,
    /// The entry.
    pub entry: Entry,
    /// Index of the entry with which its message began.
    pub begin: u64,
    /// The target of its message, where it can be read.
    pub target: Option<String>,
    /// Who asked, where that can be read: the actor of the message's first layer.
    pub caller: Option<PublicKey>,
}

/// What the first layer of a message says.
#[derive(Clone, Debug, Default)]
struct Request {
    target: Option<String>,
    caller: Option<PublicKey>,
}

/// Shows the entries of a journal that `filter` looks for, in their order.
///
/// # Errors
/// [`AuditError`]; [`AuditError::Broken`] where the journal can't be read to its end.
pub fn rows(
    mut journal: Journal,
    filter: &Filter,
    mut show: impl FnMut(Row) -> Result<(), AuditError>,
) -> Result<(), AuditError> {
    let mut requests: BTreeMap<u64, Request> = BTreeMap::new();
    loop {
        let commit = match journal.read()? {
            Next::Commit(commit) => commit,
            Next::Entries(_) | Next::FileEnd => continue,
            Next::Broken { index, what, .. } => {
                return Err(AuditError::Broken {
                    folder: journal.folder().to_owned(),
                    index,
                    what,
                });
            }
            Next::End => return Ok(()),
        };
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            let (entry, begin) = (piece.entry, piece.begin);
            let goes_on = matches!(entry.entry_type, EntryType::INTENT | EntryType::SEGMENT);
            let is_wanted = filter.takes(&entry);
            let is_later = begin != index;
            if !is_wanted && !goes_on && !is_later {
                continue;
            }
            let links = if is_wanted || !is_later { links(piece, index) } else { Vec::new() };
            let request = requests.remove(&begin).unwrap_or_else(|| request(&links));
            if goes_on {
                requests.insert(begin, request.clone());
            }
            if is_wanted && filter.takes_content(&request, &links) {
                let Request { target, caller } = request;
                show(Row { index, entry, begin, target, caller })?;
            }
        }
    }
}

impl Filter {
    fn takes(&self, entry: &Entry) -> bool {
        self.since.is_none_or(|since| entry.time >= since)
            && self.until.is_none_or(|until| entry.time < until)
            && self.status.is_none_or(|(low, high)| (low..=high).contains(&entry.status.0))
            && self.opcode.is_none_or(|opcode| entry.opcode == opcode)
            && self.entry_type.is_none_or(|entry_type| entry.entry_type == entry_type)
    }

    /// Whether it looks for something that entries do not say, but the messages under them.
    pub const fn needs_records(&self) -> bool {
        self.target.is_some() || self.caller.is_some() || self.text.is_some()
    }

    fn takes_content(&self, request: &Request, links: &[Link]) -> bool {
        let asks = |text: &String| request.target.as_ref().is_some_and(|it| it.contains(text));
        let is_by = |text: &String| request.caller.is_some_and(|it| it.to_string().contains(text));
        self.target.as_ref().is_none_or(asks)
            && self.caller.as_ref().is_none_or(is_by)
            && self
                .text
                .as_ref()
                .is_none_or(|text| links.iter().filter_map(Link::layer).any(|it| holds(it, text)))
    }
}

impl Row {
    /// A line for people: index, time, type, status, caller, target. Of the caller's DID it has as much as tells callers apart.
    pub fn line(&self) -> String {
        let Entry { entry_type, opcode, status, time, .. } = self.entry;
        let status = if status.0 == 0 { "-".to_owned() } else { status.0.to_string() };
        let caller = self.caller.map(|caller| caller.multibase()).unwrap_or_default();
        let caller = caller.get(..TELLING).unwrap_or("-");
        let target = self.target.as_deref().map(value::printable);
        // Without its target an entry says at least of what kind it was.
        let target = target
            .unwrap_or_else(|| if opcode.0 == 0 { String::new() } else { opcode.to_string() });
        let time = value::calendar(time, |at| format!("{at:.0}"));
        format!("{:7} {time} {entry_type:8} {status:>3} {caller:12} {target}", self.index)
            .trim_end()
            .to_owned()
    }

    /// An object for programs.
    pub fn json(&self) -> Value {
        let Entry { entry_type, opcode, flags, status, layers, time, message_id, seal } =
            self.entry;
        json!({
            "index": self.index,
            "begin": self.begin,
            "time": value::time(time),
            "type": entry_type.to_string(),
            "opcode": opcode.to_string(),
            "flags": flags.0,
            "status": status.0,
            "layers": layers,
            "message_id": value::message_id(message_id),
            "seal": HEXLOWER.encode(&seal.0),
            "target": self.target,
            "caller": self.caller.map(|caller| caller.to_string()),
        })
    }
}

/// The layers of a piece, as far as they can be read.
fn links(piece: &Record, index: u64) -> Vec<Link> {
    let content = piece.hidden.content(&piece.entry.seal);
    let number = u32::from(piece.begin != index);
    content.and_then(|content| read_links(content, number).ok()).unwrap_or_default()
}

fn request(links: &[Link]) -> Request {
    let origin = links.first().and_then(Link::layer).filter(|layer| layer.step == Step::ORIGIN);
    Request {
        target: origin.and_then(|it| it.text(FieldIndex::TARGET)).map(str::to_owned),
        caller: origin.map(|origin| origin.actor),
    }
}

fn holds(layer: &Layer, text: &str) -> bool {
    let is_in = |bytes: &[u8]| bytes.windows(text.len().max(1)).any(|it| it == text.as_bytes());
    layer.fields().any(|field| is_in(&field.value))
        || matches!(&layer.body, Body::Present { data, .. } if is_in(data))
}

/// Characters of a caller's key that are shown: the first four are the same for all.
const TELLING: usize = 12;
