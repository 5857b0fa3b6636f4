//! Target patterns, and the targets of a request that they are compared with.

use std::fmt;

use cmtp_base::text;
use cmtp_codec::http::{ApiName, ApiPath, fold_case};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Pattern, PublicKey};
use cmtp_spec::{Opcode, binding};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::search::filter::BadFilter;
use crate::search::request::Request;

/// A pattern as in a scope. It may also omit `0xS`, have a write form to match only writes, or be an
/// API's name with a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetPattern {
    pattern: Pattern,
    elements: Vec<String>,
    is_for_writes: bool,
}

impl TargetPattern {
    /// Parses a pattern as a user types it.
    ///
    /// # Errors
    /// [`BadFilter`] if it is neither a pattern nor an API with a path.
    pub fn parse(typed: &str) -> Result<Self, BadFilter> {
        let typed = &*text::pattern(text::value(typed))?;
        let (opcode, resource) = match typed.split_once(':') {
            Some((opcode, resource)) if Opcode::from_name(opcode).is_some() => (opcode, resource),
            _ => ("0xS", typed),
        };
        let full = format!("{}:{resource}", opcode.trim_end_matches('W'));
        let pattern = Pattern::parse(&full)
            .map_err(|error| BadFilter::Pattern { pattern: full.clone(), error })?;
        let elements = full.split(':').map(str::to_owned).collect();
        Ok(Self { pattern, elements, is_for_writes: opcode.ends_with('W') })
    }

    /// Returns the pattern for the targets below this one, unless it includes them.
    pub(super) fn below(&self) -> Option<Self> {
        let elements = [self.elements.as_slice(), &["**".to_owned()]].concat();
        let pattern = Pattern::parse(&elements.join(":")).ok()?;
        Some(Self { pattern, elements, is_for_writes: self.is_for_writes })
    }

    /// Returns the last element, unless it is a wildcard.
    pub fn last_name(&self) -> Option<&str> {
        self.elements.last().map(String::as_str).filter(|last| !last.starts_with('*'))
    }

    /// Returns the elements that each of its targets has, apart from the opcode.
    pub(crate) fn names(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.elements.iter().skip(1).map(String::as_str).filter(|it| !it.starts_with('*'))
    }

    /// Whether the last element is `*`, which matches exactly one.
    pub(super) fn ends_with_any_element(&self) -> bool {
        self.elements.last().is_some_and(|last| last == "*")
    }

    /// Whether `target` ends with the pattern's elements, and has others before them.
    pub(crate) fn is_end_of(&self, target: &str) -> bool {
        let mut elements = target.rsplit(':');
        self.elements.iter().skip(1).rev().all(|own| elements.next() == Some(own.as_str()))
            && elements.count() > 1
    }

    pub(super) fn covers(&self, request: &Request, target: &Fqmn) -> bool {
        self.covers_call(target, request.is_write(), || request.is_http())
    }

    pub(super) fn covers_call(
        &self,
        target: &Fqmn,
        is_write: bool,
        is_http: impl FnOnce() -> bool,
    ) -> bool {
        let covers = |target: &Fqmn| self.pattern.covers(target);
        (!self.is_for_writes || is_write)
            && (covers(target)
                || is_http() && self.in_own_case(target).is_some_and(|it| covers(&it)))
    }

    /// Whether the pattern could cover a request of which only the opcode is known.
    pub(super) fn might_cover(&self, request: &Request) -> bool {
        let family = request.entry.opcode.name().unwrap_or_default().trim_end_matches('W');
        // A name or a forwarded request can lead to another family.
        let is_possible = Opcode::from_name(family)
            .is_some_and(|it| [self.pattern.opcode(), Opcode::R, Opcode::P].contains(&it));
        is_possible && (!self.is_for_writes || request.is_write())
    }

    /// Whether the pattern could cover some path of the request's API.
    pub(super) fn might_cover_api(&self, request: &Request) -> bool {
        let api = request.target.as_deref().and_then(ApiName::in_target);
        let own = self.elements.get(1).map(String::as_str);
        self.might_cover(request) && (own == api || own.is_some_and(|it| it.starts_with('*')))
    }

    /// Returns `target` with the pattern's spelling of each element that differs only in case, or
    /// `None` if there is no such element. Many HTTP services ignore case.
    fn in_own_case(&self, target: &Fqmn) -> Option<Fqmn> {
        let mut elements: Vec<_> = target.target().split(':').collect();
        let mut is_changed = false;
        for (element, own) in elements.iter_mut().zip(&self.elements) {
            if *element != own.as_str() && is_same_but_for_case(element, own) {
                *element = own.as_str();
                is_changed = true;
            }
        }
        is_changed.then(|| Fqmn::parse_target(&elements.join(":")).ok()).flatten()
    }
}

impl fmt::Display for TargetPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let full = self.elements.join(":");
        f.write_str(&if self.is_for_writes { full.replacen(':', "W:", 1) } else { full })
    }
}

/// Returns the request's target, the targets that it resolved to, and the other targets that an API
/// might take its path for.
pub(super) fn spellings(request: &Request) -> Vec<Fqmn> {
    let texts = request.target.as_deref().into_iter().chain(request.resolved());
    let targets = texts.filter_map(|text| Fqmn::parse_target(text).ok());
    targets.chain(readings(request).unwrap_or_default()).collect()
}

/// Returns each target with which a filter or a hint may compare a pattern.
pub(crate) fn compared_targets(request: &Request) -> Vec<String> {
    let mut all = spellings(request);
    all.extend(request.batch().into_iter().map(|write| write.target));
    if let Some(peer) = request.peer {
        all.extend(Vec::from_iter(all.iter().filter_map(|it| forwarded(peer, it))));
    }
    let mut all = Vec::from_iter(all.iter().map(|it| it.target().to_owned()));
    all.extend(request.target.clone());
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the target with which a caller reaches `inner` at `peer`.
pub(super) fn forwarded(peer: PublicKey, inner: &Fqmn) -> Option<Fqmn> {
    ForwardedTarget { peer, inner: inner.clone() }.to_fqmn().ok()
}

/// [HTP-17] A service may take `/orders/7;x` or `/ORDERS/7` for `/orders/7`.
fn readings(request: &Request) -> Option<Vec<Fqmn>> {
    let stated = request.origin()?.literal(binding::HTTP_PATH).map(str::to_owned);
    let path = stated.or_else(|| derived_path(request))?;
    let api: ApiName = ApiName::in_target(request.final_target()?)?.parse().ok()?;
    readings_of(&path, &api, request.is_write())
}

/// Returns the targets that `api` may take `path` for, unless the path is opaque.
pub(super) fn readings_of(path: &str, api: &ApiName, is_write: bool) -> Option<Vec<Fqmn>> {
    let path = ApiPath::parse(path).ok()?;
    Some([path.readings(api, is_write), path.folded_readings(api, is_write)].concat())
}

/// [HTP-3] Without `http-path`, each element after the API's name becomes a segment of the path.
fn derived_path(request: &Request) -> Option<String> {
    let target = Fqmn::parse_target(request.final_target().filter(|_| request.is_http())?).ok()?;
    let segments = target.elements().skip(2).map(|it| it.decoded());
    Some(segments.map(|it| format!("/{}", utf8_percent_encode(&it, NON_ALPHANUMERIC))).collect())
}

fn is_same_but_for_case(left: &str, right: &str) -> bool {
    if left.is_ascii() && right.is_ascii() {
        return left.eq_ignore_ascii_case(right);
    }
    fold_case(left) == fold_case(right)
}
