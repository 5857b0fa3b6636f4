//! Paged listings of the keys below a target, and of the versions of a key.

use cmtp_codec::{Fqmn, Layer};
use cmtp_server_core::access::recheck::CallerRights;
use cmtp_server_core::service::fields::{AFTER, LIST, VERB, number, text};
use cmtp_server_core::service::order::{View, key, prefix_end};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::Opcode;
use serde::Serialize;

use crate::state::cursor;
use crate::state::rows::{KeyState, Rows, Version, key_prefix};

/// The verb of a State read that requests a listing instead of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// The keys below the target.
    List,
    /// The versions of the key.
    History,
}

/// A page of rows.
#[derive(Debug, Default, Serialize)]
pub(super) struct Page {
    pub(super) keys: Vec<ListRow>,
    /// The value of the `after` field that fetches the next page, or `None` on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct ListRow {
    pub(super) target: String,
    version: u64,
    time: Option<String>,
    /// Size of the value in bytes, or `None` for a removal.
    pub(super) size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    #[serde(flatten)]
    pub(super) value: Option<Inline>,
    /// The journal entry that contains the value.
    #[serde(skip)]
    pub(super) entry: u64,
}

/// A value encoded as a JSON member of its row, at most twice its original length.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Inline {
    Data(String),
    Base64(String),
}

impl Verb {
    /// Parses the `verb` field of an origin, if present.
    pub(crate) fn of(origin: &Layer) -> Result<Option<Self>, Refusal> {
        match text(origin, VERB)? {
            None => Ok(None),
            Some(LIST) => Ok(Some(Self::List)),
            Some("history") => Ok(Some(Self::History)),
            Some(other) => {
                let detail =
                    format!("unknown verb {other:?} for reading State; expected list or history");
                Err(Refusal::bad_request(detail))
            }
        }
    }
}

/// Returns a page of the keys below the target that the caller may read.
pub(super) async fn keys(
    rows: &Rows,
    call: &Call<'_>,
    caller_rights: CallerRights,
    budget: &mut Portion<'_>,
) -> Result<Page, Refusal> {
    let now = clock::now();
    let limit = limit(call, MAX_SCANNED)?;
    let below = key_prefix(&format!("{}:", key(call.target)));
    let below = below.strip_suffix(&[0]).unwrap_or(&below);
    let end = prefix_end(below.to_vec());
    let after = text(call.origin, AFTER)?.unwrap_or(call.target.target());
    let mut last = cursor::position(rows, call, after)?;
    let mut page = Page::default();
    let mut unread = Vec::new().into_iter();
    let mut read_max = 1;
    // Hidden and removed keys cost as much as listed ones.
    for _ in 0..MAX_SCANNED {
        if unread.as_slice().is_empty() {
            let from = prefix_end(key_prefix(&last));
            unread = rows.key_states(from.as_slice().max(below)..&end, read_max, now)?.into_iter();
            // A read also gets old versions, so it grows only while it finds as many keys.
            read_max = (2 * unread.len()).min(READ_ROWS);
        }
        let Some((key, state)) = unread.next() else { return Ok(page) };
        let target = format!("{}:{key}", Opcode::S);
        let mut has_grown = false;
        // [STT-5] Each key is authorized as if it were the target.
        if let KeyState::Value(version) = state
            && Fqmn::parse_target(&target).is_ok_and(|it| caller_rights.may(&it))
        {
            let is_step = !page.keys.is_empty() && page.keys.len().is_multiple_of(PAGE);
            if page.keys.len() == limit || is_step && !page.may_grow(budget) {
                page.next = Some(page.keys.last().map_or(after, |it| &it.target).to_owned());
                return Ok(page);
            }
            page.keys.push(ListRow::new(target, version));
            has_grown = is_step;
        }
        last = key;
        if has_grown {
            // A large page delays other requests no longer than a default one.
            tokio::task::yield_now().await;
        }
    }
    // [STT-5] The last key that was examined may be a hidden one.
    page.next = Some(cursor::seal(rows, call, &last)?);
    Ok(page)
}

/// Returns a page of the key's versions, newest first.
pub(super) fn history(rows: &Rows, call: &Call<'_>) -> Result<Reply, Refusal> {
    let (key, limit, after) = (key(call.target), limit(call, PAGE)?, number(call.origin, AFTER)?);
    let mut page = Page::default();
    let mut found = rows.versions(&View::durable(rows.index()), &key, after, limit + 1)?;
    if found.is_empty() {
        return Err(Refusal::not_found(format!("no versions of {}:{key} found", Opcode::S)));
    }
    let is_all = found.len() <= limit;
    found.truncate(limit);
    page.next = found.last().filter(|_| !is_all).map(|it| it.version.to_string());
    page.keys =
        found.into_iter().map(|it| ListRow::new(format!("{}:{key}", Opcode::S), it)).collect();
    Ok(page.reply())
}

fn limit(call: &Call<'_>, max: usize) -> Result<usize, Refusal> {
    match number(call.origin, LIMIT)? {
        None => Ok(PAGE),
        Some(0) => Err(Refusal::bad_request(format!("the field limit is 0; use 1 to {max}"))),
        Some(limit) => Ok(usize::try_from(limit).unwrap_or(max).min(max)),
    }
}

/// Returns the memory that `rows` take without their values.
pub(super) fn bytes_of(rows: &[ListRow]) -> u64 {
    rows.iter().map(|row| row.target.len() as u64 + ROW_BYTES).sum()
}

impl Page {
    /// [LIM-10] Returns whether the page may get further rows, and then charges the last [`PAGE`] of them.
    fn may_grow(&self, budget: &mut Portion<'_>) -> bool {
        let last = &self.keys[self.keys.len().saturating_sub(PAGE)..];
        bytes_of(&self.keys) < MAX_GROWN_BYTES && budget.take(bytes_of(last)).is_ok()
    }

    pub(super) fn reply(&self) -> Reply {
        Reply::ok("application/json", serde_json::to_string(self).unwrap_or_default())
    }
}

impl ListRow {
    fn new(target: String, Version { version, entry, info }: Version) -> Self {
        let expires = info.expires.and_then(clock::text_of);
        Self {
            target,
            version,
            time: clock::text_of(info.time),
            size: info.size,
            expires,
            value: None,
            entry,
        }
    }
}

/// Origin field that sets the page size.
const LIMIT: &str = "limit";
/// Default number of rows in a page, and the maximum in a history.
const PAGE: usize = 1000;
/// Size at which a page stops growing: 10,000 rows with targets of 50 bytes.
const MAX_GROWN_BYTES: u64 = 2 << 20;
/// Maximum size of a row in bytes, excluding its target and value.
const ROW_BYTES: u64 = 160;
/// Maximum number of keys examined for one page.
const MAX_SCANNED: usize = 10_000;
/// Maximum number of index rows in one read.
const READ_ROWS: usize = 128;
