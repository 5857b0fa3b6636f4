//! The filters of `cmtp audit search`, `cmtpd erase` and the console.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cmtp_base::clock::Micros;
use cmtp_base::text::{self, BadPattern, BadTime};
use cmtp_codec::http::ApiName;
use cmtp_codec::inner_calls::outer_caller;
use cmtp_codec::{Fqmn, PatternError, PublicKey};
use cmtp_spec::Status;
use cmtp_view::{Extent, value};
use uuid::Uuid;
use uuid::fmt::Simple;

use crate::search::request::{Content, Direction, Request, sent_status};
use crate::search::target::{TargetPattern, forwarded, readings_of, spellings};
use crate::summary::{CallRow, Start};

/// The filters. A request must match each option, and any one value of a repeated option.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// Only requests from this time on: 2026-03-01 (UTC), 2026-03-01T18:00+01:00, or 2h (ago).
    #[arg(long, value_name = "TIME", value_parser = micros)]
    pub since: Option<u64>,
    /// Only requests before this time. To include all of March, pass 2026-04-01.
    #[arg(long, value_name = "TIME", value_parser = micros)]
    pub until: Option<u64>,
    /// Only this target, such as shop:orders:7 or '0xE:news:*', or an API with its path, such as
    /// shop/orders/7. * is one element, and ** one or more at the end. The default opcode is 0xS. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = TargetPattern::parse)]
    pub target: Vec<TargetPattern>,
    /// Only these methods, such as DELETE or PUT,PATCH.
    #[arg(long, value_delimiter = ',', value_parser = text::method)]
    pub method: Vec<String>,
    /// Only writes, including rejected ones.
    #[arg(long)]
    pub writes: bool,
    /// Only this status, a class such as 5xx, or a range such as 400-599. It may be the signed status, or the one that an HTTP client got.
    #[arg(long, value_name = "STATUS", value_parser = text::status_range)]
    pub status: Option<(u16, u16)>,
    /// Only requests from the team member who had this name at the time. Can be repeated.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub member: Vec<String>,
    /// Only requests from this caller: a whole DID, or the part that a line shows.
    #[arg(long, value_name = "DID")]
    pub caller: Option<String>,
    /// Only requests of this user, such as api_key/billing, corp/ada or api/acme.
    #[arg(long, value_name = "ID", value_parser = text::user)]
    pub user: Option<String>,
    /// Only requests forwarded to or from this peer. --target then also matches the peer's targets.
    #[arg(long, value_name = "NAME|DID")]
    pub peer: Option<String>,
    /// Only the message with this ID or link from cmtp-proof, or with an ID that starts or ends with these digits.
    #[arg(long, value_name = "ID", value_parser = text::id_digits)]
    pub id: Option<String>,
    /// Only requests with this text in a path, query, header, body or WebSocket message of either
    /// side. Compression, escapes and Base64 are decoded, and events and messages are joined.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub text: Option<String>,
    /// Let --text match in upper and lower case.
    #[arg(long, requires = "text")]
    pub ignore_case: bool,
    /// The place of the text among words. By default, a search accepts any, and an erasure only whole words.
    #[arg(skip)]
    pub extent: Option<Extent>,
}

/// A filter that is invalid, or that no request can match.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BadFilter {
    /// The period ends at this time, which is not after its start.
    #[error(
        "--until {} is not after --since; it is exclusive, so for one day pass the next day",
        value::time_in_seconds(*.0)
    )]
    EmptyPeriod(u64),
    /// The lowest status is above the highest.
    #[error("--status {0}-{1} is an empty range; pass {1}-{0}")]
    EmptyStatuses(u16, u16),
    /// The text is not an API with a path.
    #[error(transparent)]
    Path(#[from] BadPattern),
    /// The text is not a pattern of targets.
    #[error("{pattern}: {error}")]
    Pattern {
        /// The text, with its opcode.
        pattern: String,
        /// The fault.
        error: PatternError,
    },
}

impl Filter {
    /// Rejects filters that no request can match.
    ///
    /// # Errors
    /// [`BadFilter`] if the period or the range of statuses is empty.
    pub const fn check(&self) -> Result<(), BadFilter> {
        match (self.since, self.until, self.status) {
            (Some(since), Some(until), _) if since >= until => Err(BadFilter::EmptyPeriod(until)),
            (_, _, Some((low, high))) if low > high => Err(BadFilter::EmptyStatuses(low, high)),
            _ => Ok(()),
        }
    }

    /// Returns an option that needs the record keys.
    pub fn needs_keys(&self) -> Option<&'static str> {
        let options = [
            ("--target", !self.target.is_empty()),
            ("--method", !self.method.is_empty()),
            ("--member", !self.member.is_empty()),
            ("--caller", self.caller.is_some()),
            ("--user", self.user.is_some()),
            ("--peer", self.peer.is_some()),
            ("--text", self.text.is_some()),
        ];
        options.into_iter().find_map(|(option, is_set)| is_set.then_some(option))
    }

    /// Returns these filters for the targets below those of `--target`, if there are any.
    pub fn below(&self) -> Option<Self> {
        let target: Vec<_> = self.target.iter().filter_map(TargetPattern::below).collect();
        (!target.is_empty()).then(|| Self { target, ..self.clone() })
    }

    /// [ERA-10] Returns these filters with the defaults of an erasure.
    #[must_use]
    pub fn for_erasure(&self) -> Self {
        let extent = self.text.as_ref().map(|_| self.extent.unwrap_or(Extent::DelimitedWord));
        Self { extent, ..self.clone() }
    }

    /// Returns the filters that decide which targets match, and no others.
    #[must_use]
    pub(crate) fn only_targets(&self) -> Self {
        Self { target: self.target.clone(), peer: self.peer.clone(), ..Self::default() }
    }

    pub(super) fn is_in_period(&self, time: u64) -> bool {
        self.since.is_none_or(|since| time >= since) && !self.ends_before(time)
    }

    pub(super) fn ends_before(&self, time: u64) -> bool {
        self.until.is_some_and(|until| time >= until)
    }

    /// Applies all filters but the period. Returns `None` if the result depends on a part of the
    /// request that can't be read.
    pub fn matches(&self, request: &Request) -> Option<bool> {
        let checks = [
            Self::matches_entry,
            Self::matches_caller,
            Self::matches_user,
            Self::matches_peer,
            Self::matches_access,
            Self::matches_text,
        ];
        let mut result = Some(true);
        for check in checks {
            match check(self, request) {
                Some(true) => {}
                Some(false) => return Some(false),
                None => result = None,
            }
        }
        result
    }

    /// Returns whether the period has any time from `from` to `to`, in microseconds since 1970.
    pub fn overlaps(&self, from: u64, to: u64) -> bool {
        self.since.is_none_or(|since| since <= to) && self.until.is_none_or(|until| from < until)
    }

    /// Returns whether the request is from another caller, user or peer. A later record can't change that.
    pub(super) fn excludes_sender(&self, request: &Request) -> bool {
        // The API may still name the user. An erasure also selects calls without a name, and looks.
        let is_unnamed = request.attribution().is_some_and(|it| it.identified.is_none())
            || request.look().is_some();
        // An erasure also selects an inner call by its outer caller.
        if outer_caller(&request.links).is_some() {
            return false;
        }
        let checks = [Self::matches_caller, Self::matches_peer];
        checks.into_iter().any(|check| check(self, request) == Some(false))
            || !is_unnamed && self.matches_user(request) == Some(false)
    }

    /// Like [`Self::matches_access`]. Returns `None` for an opaque path.
    fn matches_plain_access(&self, api: &ApiName, start: &Start, is_write: bool) -> Option<bool> {
        let has_method = self.method.is_empty() || self.method.contains(&start.method);
        if !has_method || self.target.is_empty() {
            return Some(has_method);
        }
        let readings = readings_of(start.path.split('?').next()?, api, is_write)?;
        let covers = |it: &TargetPattern| {
            readings.iter().any(|reading| it.covers_call(reading, is_write, || true))
        };
        Some(self.target.iter().any(covers))
    }

    fn matches_entry(&self, request: &Request) -> Option<bool> {
        let statuses = [request.entry.status, request.response_status(), request.sent_status()];
        Some(self.has_entry(statuses, request.entry.message_id, request.is_write()))
    }

    fn has_status(&self, statuses: &[Status]) -> bool {
        self.status.is_none_or(|(low, high)| statuses.iter().any(|it| (low..=high).contains(&it.0)))
    }

    fn has_entry(&self, statuses: [Status; 3], id: [u8; 16], is_write: bool) -> bool {
        let has_id = self.id.as_ref().is_none_or(|digits| {
            let mut buffer = [0; Simple::LENGTH];
            let id = Uuid::from_bytes(id).simple().encode_lower(&mut buffer);
            id.starts_with(digits) || id.ends_with(digits)
        });
        self.has_status(&statuses) && has_id && (!self.writes || is_write)
    }

    fn matches_caller(&self, request: &Request) -> Option<bool> {
        if self.member.is_empty() && self.caller.is_none() {
            return Some(true);
        }
        let caller = request.caller()?;
        let is_member = request.name.as_ref().is_some_and(|name| self.member.contains(name));
        let is_caller = self.caller.as_ref().is_none_or(|part| caller.to_string().contains(part));
        Some(is_caller && (is_member || self.member.is_empty()))
    }

    fn matches_text(&self, request: &Request) -> Option<bool> {
        let is_match = self.text.is_none() || request.has_text || request.has_text_only_in_user();
        let is_searched = request.content == Content::Readable && request.gap.is_none();
        (is_match || is_searched).then_some(is_match)
    }

    /// Returns whether the text is the ID of the request's user, or its caller's DID, of which a line shows the start.
    pub(super) fn has_text_of_sender(&self, request: &Request) -> bool {
        let Some(text) = self.text.as_deref() else { return false };
        let is_text = |it: &str| it == text || self.ignore_case && it.eq_ignore_ascii_case(text);
        let key = text.strip_prefix("did:key:").unwrap_or(text);
        let is_caller = |it: PublicKey| it.multibase().starts_with(key);
        // Every DID starts alike, and encoding one takes longer than searching a small call.
        key.starts_with("z6Mk") && key.len() >= KEY_SHOWN && request.caller().is_some_and(is_caller)
            || text.contains('/') && request.user().is_some_and(|all| all.split(' ').any(is_text))
    }

    fn matches_user(&self, request: &Request) -> Option<bool> {
        let Some(user) = &self.user else { return Some(true) };
        request
            .origin()
            .map(|_| request.user().is_some_and(|all| all.split(' ').any(|it| it == user)))
    }

    fn matches_peer(&self, request: &Request) -> Option<bool> {
        let Some(peer) = &self.peer else { return Some(true) };
        let is_named = |did: PublicKey| did.to_string() == *peer || did.multibase() == *peer;
        match request.origin() {
            Some(_) => {
                Some(request.peer_name.as_ref() == Some(peer) || request.peer.is_some_and(is_named))
            }
            None if request.content == Content::Redacted && request.direction.is_none() => {
                Some(false)
            }
            None => None,
        }
    }

    /// Applies `--target` and `--method` together, because each key of a batch has its own method.
    fn matches_access(&self, request: &Request) -> Option<bool> {
        if self.target.is_empty() && self.method.is_empty() {
            return Some(true);
        }
        let Some(method) = request.method() else {
            let is_excluded =
                !self.target.is_empty() && !self.target.iter().any(|it| it.might_cover(request));
            return is_excluded.then_some(false);
        };
        let has_method =
            |it: &str| self.method.is_empty() || self.method.iter().any(|own| own == it);
        let covers = |target: &Fqmn| self.covers(request, target);
        if has_method(method) && (self.target.is_empty() || spellings(request).iter().any(covers)) {
            return Some(true);
        }
        if has_method(method)
            && self.target.iter().any(|it| it.might_cover_api(request))
            && request.has_opaque_path()
        {
            return None;
        }
        Some(request.batch().iter().any(|write| {
            let own = if write.value.is_some() { "PUT" } else { "DELETE" };
            (has_method(method) || has_method(own))
                && (self.target.is_empty() || covers(&write.target))
        }))
    }

    /// Whether a pattern covers `target`, which is a target of the node that served the request.
    fn covers(&self, request: &Request, target: &Fqmn) -> bool {
        // [DOR-40] The one element of an opaque path's target may mean a path of any depth.
        let is_guess = |it: &TargetPattern| it.ends_with_any_element() && request.has_opaque_path();
        let covers = |target: &Fqmn| {
            self.target.iter().any(|it| it.covers(request, target) && !is_guess(it))
        };
        // The peer's order 7 is not this node's.
        match request.peer.filter(|_| request.direction == Some(Direction::To)) {
            Some(peer) => {
                self.peer.is_some() && covers(target)
                    || forwarded(peer, target).is_some_and(|outer| covers(&outer))
            }
            None => covers(target),
        }
    }
}

impl CallRow {
    /// Applies the filters that this row decides, except the period. Returns the filters that need
    /// the records of this call, or `None` if it does not match. With `api`, it must be a call to that.
    pub fn remaining_filter(&self, filter: &Filter, api: Option<&ApiName>) -> Option<Filter> {
        let start =
            self.start.as_ref().filter(|start| api.is_none_or(|it| start.api == it.as_str()))?;
        if !self.entry_matches(filter) || filter.user.as_ref().is_some_and(|it| !self.has_user(it))
        {
            return None;
        }
        let mut rest = Filter {
            member: filter.member.clone(),
            caller: filter.caller.clone(),
            peer: filter.peer.clone(),
            text: filter.text.clone(),
            ignore_case: filter.ignore_case,
            extent: filter.extent,
            status: filter
                .status
                .filter(|_| !filter.has_status(&[self.entry_status(), self.response_status()])),
            ..Filter::default()
        };
        let api = api.filter(|_| start.is_plain);
        match api.and_then(|api| filter.matches_plain_access(api, start, self.is_write)) {
            Some(false) => return None,
            Some(true) => {}
            None => (rest.target, rest.method) = (filter.target.clone(), filter.method.clone()),
        }
        Some(rest)
    }

    /// Applies the filters that need only the entries of this row, except the period. Only the records show
    /// whether a client got 500 in place of the row's status.
    pub fn entry_matches(&self, filter: &Filter) -> bool {
        let sent = sent_status(self.response_status(), self.outcome());
        filter.has_entry(
            [self.entry_status(), self.response_status(), sent],
            self.id,
            self.is_write,
        )
    }
}

/// Parses a typed time, and returns it in microseconds since 1970.
///
/// # Errors
/// [`BadTime`] as for [`text::time`].
pub fn micros(typed: &str) -> Result<u64, BadTime> {
    Ok(Micros::since_1970(text::time(typed)?).0)
}

fn name(typed: &str) -> Result<String, &'static str> {
    let name = Some(text::name(typed)).filter(|name| !name.is_empty());
    name.ok_or("expected a member's name, such as ada")
}

/// The characters of a caller's key that a line shows.
const KEY_SHOWN: usize = 12;
