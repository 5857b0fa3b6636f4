//! The targets that a request reaches besides the one that it names. The node, a forwarder, an
//! auditor and `cmtpd policy explain` all evaluate this list. See `cmtp-spec/spec/26-http.md`.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use cmtp_codec::http::{ApiName, ApiPath, PathError};
use cmtp_codec::input::is_websocket;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Layer, Pattern, PolicyName, batch};
use cmtp_spec::{Opcode, binding};

use crate::Policies;
use crate::cased::fold;
use crate::question::Decision;

/// The other targets that a service might take a request for.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// Targets that the caller must be permitted to call.
    pub required: Vec<Fqmn>,
    /// Targets that no `forbid`, and no exception of a `permit`, may match.
    pub folded: Vec<Fqmn>,
    /// The targets that a peer's response may reveal. The caller must be permitted to read them all.
    pub revealed: Option<Pattern>,
    /// Whether a target that would be `required` exceeds a limit under the peer's prefix.
    pub has_overlong_target: bool,
    /// The targets that a request may reach without the forwarder knowing which.
    unresolved: Vec<Pattern>,
    /// The number of targets at the start of `folded` that have the case of the request.
    unfolded: usize,
    /// Whether the targets are paths, whose case a server may ignore.
    is_path: bool,
    opacity: Option<PathError>,
}

impl Readings {
    /// Returns the readings of a request to `target` with this path.
    pub fn of(target: &Fqmn, api: &ApiName, path: &ApiPath<'_>) -> Self {
        let mut required = path.readings(api, target.is_write());
        required.retain(|reading| reading.target() != target.target());
        let folded = path.folded_readings(api, target.is_write());
        Self { required, folded, is_path: true, opacity: path.opacity(), ..Self::default() }
    }

    /// Like [`Self::of`], for a request whose target is that of its path.
    pub fn of_own(target: &Fqmn, api: &ApiName, path: &ApiPath<'_>) -> Self {
        if !path.has_one_reading() {
            return Self::of(target, api, path);
        }
        let folded = path.folded_readings(api, target.is_write());
        Self { folded, is_path: true, ..Self::default() }
    }

    /// Returns the reason that the path may mean any target, if it is opaque (`[DOR-40]`).
    pub const fn opacity(&self) -> Option<PathError> {
        self.opacity
    }

    /// Returns the readings that `target` has if it belongs to an API, or `None` if it cannot.
    /// Without the `http-path` of `origin`, the path is that of the target.
    pub(crate) fn if_api(target: &Fqmn, origin: Option<&Layer>) -> Option<Self> {
        let mut elements = target.target().split(':').skip(1);
        let api: ApiName = elements.next()?.parse().ok()?;
        let own = || {
            format!("/{}", elements.map(|it| it.replace('/', "%2F")).collect::<Vec<_>>().join("/"))
        };
        let path = origin.and_then(|it| it.literal(binding::HTTP_PATH));
        let path = path.map_or_else(|| Cow::Owned(own()), Cow::Borrowed);
        let path = ApiPath::parse(&path).ok().filter(|_| is_service(target))?;
        let mut readings = Self::of(target, &api, &path);
        if let Some(origin) = origin {
            // The route rejects an invalid one. An older node accepts one with more readings.
            let _invalid = readings.add_destination_by(|it| ApiPath::parse(it), &api, origin);
            readings.add_handshake(&api, &path, origin);
        }
        Some(readings)
    }

    /// Returns the readings that follow from `target` alone, if it may belong to an API here or at a
    /// peer.
    pub fn of_target(target: &Fqmn) -> Option<Self> {
        match ForwardedTarget::parse(target.target()) {
            Ok(forwarded) => Some(Self::at_peer(&forwarded, None, Vec::new())),
            Err(_local) => Self::if_api(target, None),
        }
    }

    /// [MSH-28] Returns the targets at the peer that a forwarded request reaches, as the forwarder
    /// names them. `methods` are those of a contract.
    pub fn at_peer(target: &ForwardedTarget, origin: Option<&Layer>, methods: Vec<Fqmn>) -> Self {
        let ForwardedTarget { peer, inner } = target;
        let is_batch = inner.opcode() == Opcode::SW
            && origin.and_then(|it| it.literal("verb")) == Some("batch");
        let writes = origin
            .and_then(Layer::data)
            .filter(|_| is_batch)
            .and_then(|it| batch::parse_recorded(inner, it).ok());
        let keys = writes.into_iter().flatten().map(|write| write.target);
        let followed =
            inner.target().strip_prefix("0xE:").and_then(|it| Fqmn::parse_target(it).ok());
        // The forwarder does not know whether the peer serves an API, so paths need no permit.
        let paths = Self::if_api(inner, origin).unwrap_or_default();
        // A target that is valid at the peer may exceed a limit with the prefix.
        let has_unnamed = Cell::new(false);
        let outer = |inner: Fqmn| {
            let named = ForwardedTarget { peer: *peer, inner }.to_fqmn();
            named.inspect_err(|_| has_unnamed.set(true)).ok()
        };
        let required = keys.chain(followed).chain(methods).filter_map(outer).collect();
        let has_overlong_target = has_unnamed.take();
        let mut folded = Vec::from_iter(paths.required.into_iter().filter_map(outer));
        let unfolded = folded.len();
        folded.extend(paths.folded.into_iter().filter_map(outer));
        let parents = if has_unnamed.get() { FORWARDABLE } else { aliased(inner) };
        Self {
            required,
            folded,
            revealed: revealed(target, origin),
            has_overlong_target,
            unresolved: parents.iter().filter_map(|parent| below(target, parent)).collect(),
            unfolded,
            is_path: paths.is_path && !is_batch,
            opacity: None,
        }
    }

    /// [MSH-31] Returns a denial if only the peer can resolve a request to `target`, and the policies
    /// exclude a target that it may reach. The denial names the `forbid`, or the permits with an exception.
    pub fn denied_unresolved(
        &self,
        target: &Fqmn,
        policies: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Option<Arc<Decision>> {
        let decide_name = |name: &str| {
            let colon = if target.is_write() { "W:" } else { ":" };
            Fqmn::parse_target(&name.replacen(':', colon, 1)).ok().map(|it| decide(&it))
        };
        let mut unpermitted = Vec::new();
        for reached in self.unresolved.iter().flat_map(|it| policies.representatives(it)) {
            match decide_name(reached.target()) {
                Some(decision) if decision.is_forbidden() => return Some(decision),
                Some(decision) if !decision.is_allowed => unpermitted.push(reached),
                _ => {}
            }
        }
        if unpermitted.is_empty() {
            return None;
        }
        // A permit changes its result only at a resource that it names. That resource is an exception
        // if the permit allows an unnamed sibling.
        let has_exception = |id: &String| {
            let resources = policies.resources_of(id);
            resources.iter().any(|resource| {
                let Some(sibling) = unnamed_sibling(resource, resources) else { return false };
                // A `forbid` hides whether the permit is satisfied.
                decide_name(&sibling).is_none_or(|it| it.is_forbidden() || it.policies.contains(id))
                    && unpermitted.iter().any(|it| is_in(it, resource))
            })
        };
        let decisions = iter::once(target).chain(&self.required).map(&decide);
        let allowed = decisions.filter(|it| it.is_allowed);
        let permits = BTreeSet::from_iter(allowed.map(|it| it.policies.clone()));
        let ids = permits.into_iter().find(|ids| ids.iter().all(has_exception))?;
        Some(Arc::new(Decision { is_allowed: false, policies: ids }))
    }

    /// [HTP-32] Adds the path in the header `destination`, to which WebDAV copies or moves.
    ///
    /// # Errors
    /// The destination of a `COPY` or a `MOVE` is not a valid path.
    pub fn add_destination(&mut self, api: &ApiName, origin: &Layer) -> Result<(), PathError> {
        self.add_destination_by(|it| ApiPath::parse_destination(it), api, origin)
    }

    fn add_destination_by(
        &mut self,
        parse: fn(&str) -> Result<ApiPath<'_>, PathError>,
        api: &ApiName,
        origin: &Layer,
    ) -> Result<(), PathError> {
        for path in destinations(origin) {
            let path = parse(&path)?;
            self.required.extend(path.readings(api, true));
            self.folded.extend(path.folded_readings(api, true));
        }
        Ok(())
    }

    /// [MSH-28] Bounds the work of [`Self::at_peer`]. The peer makes the other checks of a destination.
    ///
    /// # Errors
    /// `origin` has several destinations, or one with too many readings.
    pub fn check_destination(origin: &Layer) -> Result<(), PathError> {
        let mut paths = destinations(origin);
        let Some(path) = paths.next() else { return Ok(()) };
        let is_ambiguous = paths.next().is_some()
            || matches!(ApiPath::parse_destination(&path), Err(PathError::AmbiguousDestination));
        if is_ambiguous { Err(PathError::AmbiguousDestination) } else { Ok(()) }
    }

    /// [DUP-17] Adds the read form of a WebSocket's path, because the service gets a `GET`.
    pub fn add_handshake(&mut self, api: &ApiName, path: &ApiPath<'_>, origin: &Layer) {
        if is_websocket(origin) {
            self.required.extend(path.readings(api, false));
            self.folded.extend(path.folded_readings(api, false));
        }
    }

    /// [HTP-17] Returns the first reading of `target` that `decide` rules out, and its decision.
    /// `policies` is the set whose permits `decide` names.
    pub fn denied(
        &self,
        target: &Fqmn,
        policies: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Option<(Fqmn, Arc<Decision>)> {
        self.denied_by_every_release(target, policies, &decide)
            .or_else(|| self.denied_as_spelled(target, policies, &decide))
    }

    /// [POL-13] Like [`Self::denied`], but without the spellings of `[HTP-55]`, which older nodes do not try.
    pub fn denied_by_every_release(
        &self,
        target: &Fqmn,
        policies: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Option<(Fqmn, Arc<Decision>)> {
        let decided = |reading: Fqmn| (decide(&reading), reading);
        let exceptions = self.exceptions(target, policies, &decide);
        let mut required = self.required.iter().cloned().chain(exceptions).map(decided);
        let mut folded = self.folded.iter().cloned().map(decided);
        let denied = required.find(|(it, _)| !it.is_allowed);
        denied
            .or_else(|| folded.find(|(it, _)| it.is_forbidden()))
            .map(|(it, reading)| (reading, it))
    }

    /// [HTP-55] Returns the request as a policy spells it, if that spelling is ruled out.
    pub fn denied_as_spelled(
        &self,
        target: &Fqmn,
        policies: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Option<(Fqmn, Arc<Decision>)> {
        let resources = policies.cased_resources();
        if !self.is_path || resources.is_empty() {
            return None;
        }
        // A folded reading would lose the case of an exception below the resource.
        let unfolded = self.folded.iter().take(self.unfolded);
        iter::once(target).chain(&self.required).chain(unfolded).find_map(|reading| {
            let folded = fold(PolicyName::of(reading).as_str());
            resources.iter().find_map(|resource| {
                let spelled = resource.respell(reading, &folded)?;
                let decision = decide(&spelled);
                let is_excepted =
                    !decision.is_allowed && decide(reading).policies.contains(&resource.policy);
                (decision.is_forbidden() || is_excepted).then_some((spelled, decision))
            })
        })
    }

    /// Returns the spellings in which the satisfied permits name the request. Another permit may allow
    /// such a spelling, and have exceptions too.
    fn exceptions(
        &self,
        target: &Fqmn,
        policies: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Vec<Fqmn> {
        let mut found = Vec::new();
        if !self.is_path {
            return found;
        }
        let add = |reading: &Fqmn, found: &mut Vec<Fqmn>| {
            let permits = decide(reading);
            let ids = permits.policies.iter().filter(|_| permits.is_allowed);
            for name in ids.flat_map(|id| policies.resources_of(id)) {
                let respelled = self.respelled(reading, name).filter(|it| !found.contains(it));
                found.extend(respelled);
            }
        };
        iter::once(target).chain(&self.required).for_each(|reading| add(reading, &mut found));
        let mut next = 0;
        while let Some(reading) = found.get(next).cloned() {
            add(&reading, &mut found);
            next += 1;
        }
        found
    }

    /// Returns `reading` as a policy that names the resource `name` spells it, if it is below that
    /// resource only for a server that ignores case.
    fn respelled<'a>(&'a self, reading: &'a Fqmn, name: &str) -> Option<Fqmn> {
        let (opcode, named) = name.split_once(':')?;
        let split = |target: &'a Fqmn| {
            let [own_opcode, _, own] = PolicyName::parts_of(target);
            let (start, rest) = own.split_at_checked(named.len())?;
            let is_below = own_opcode.eq_ignore_ascii_case(opcode)
                && start.eq_ignore_ascii_case(named)
                && (rest.is_empty() || rest.starts_with(':'));
            is_below.then(|| (own_opcode == opcode && start == named, rest))
        };
        let rest = match split(reading) {
            Some((true, _)) => return None,
            Some((false, rest)) => rest,
            None => self.folded.iter().find_map(split)?.1,
        };
        Fqmn::parse_target(&format!("{}:{named}{rest}", reading.opcode())).ok()
    }
}

impl Decision {
    /// Returns whether a `forbid` applies, as opposed to no policy.
    pub const fn is_forbidden(&self) -> bool {
        !self.is_allowed && !self.policies.is_empty()
    }
}

/// [MSH-30] Returns the targets from which the peer selects the rows of a list or the changes of a feed.
fn revealed(target: &ForwardedTarget, origin: Option<&Layer>) -> Option<Pattern> {
    let inner = target.inner.target();
    let parent = match target.inner.opcode() {
        Opcode::S if origin?.literal("verb") == Some("list") => inner,
        Opcode::E => inner.strip_prefix("0xE:").filter(|it| it.starts_with("0xS:"))?,
        Opcode::A if inner.split(':').skip(1).take(2).eq(["code", "list"]) => "0xA:code:info",
        _ => return None,
    };
    // If the pattern would exceed a limit, a wider one takes its place.
    iter::once(parent).chain(PolicyName::beginnings_of(parent)).find_map(|it| below(target, it))
}

/// [MSH-31] Returns the prefixes of the targets that the peer may resolve `inner` to, if it has an alias.
fn aliased(inner: &Fqmn) -> &'static [&'static str] {
    let text = inner.target();
    let is_address = |element: &str| element.starts_with("0x") && element.len() == ADDRESS_LENGTH;
    // [NAM-8] The peer converts only such a spelling.
    let is_respelled =
        |name: &str| name.bytes().any(|it| !it.is_ascii() || it.is_ascii_uppercase());
    match inner.opcode() {
        // Also `list` and `whois`, because the peer's configuration may define them as names.
        Opcode::R => FORWARDABLE,
        Opcode::E if text.strip_prefix("0xE:0xR:").is_some_and(is_respelled) => &["0xR", "0xE:0xR"],
        Opcode::A | Opcode::AW if text.split(':').any(is_address) => &["0xA"],
        _ => &[],
    }
}

/// Returns the pattern of the targets below `parent` at the peer of `target`.
fn below(target: &ForwardedTarget, parent: &str) -> Option<Pattern> {
    Pattern::parse(&format!("{}:{}:{parent}:**", Opcode::P, target.peer.multibase())).ok()
}

/// Returns a name with the parent of `resource` that is not in `named`. An opcode has no parent.
fn unnamed_sibling(resource: &str, named: &[String]) -> Option<String> {
    let (parent, _) = resource.rsplit_once(':')?;
    (0..=named.len()).map(|number| format!("{parent}:{number}")).find(|it| !named.contains(it))
}

/// Returns whether the target `read` is `resource` or is below it.
fn is_in(read: &Fqmn, resource: &str) -> bool {
    let rest = read.target().strip_prefix(resource);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}

/// Returns the paths in the header `destination`.
fn destinations(origin: &Layer) -> impl Iterator<Item = String> {
    let is_webdav = matches!(origin.literal(binding::HTTP_METHOD), Some("COPY" | "MOVE"));
    origin.fields().filter(|it| it.name.as_str() == "destination").filter_map(move |field| {
        let url = String::from_utf8_lossy(&field.value);
        let url = url.split(['?', '#']).next().unwrap_or_default().trim();
        let path = match url.split_once("://").filter(|_| !url.starts_with('/')) {
            Some((_, rest)) => rest.find('/').map_or("/", |at| &rest[at..]),
            None => url,
        };
        // Other APIs may use the name for something else.
        (is_webdav || path.starts_with('/')).then(|| path.to_owned())
    })
}

fn is_service(target: &Fqmn) -> bool {
    matches!(target.opcode(), Opcode::S | Opcode::SW)
}

/// [MSH-1] The opcodes with which a target at a peer begins.
const FORWARDABLE: &[&str] = &["0xS", "0xE", "0xA", "0xR"];
/// The length of a contract's address: `0x` and 40 digits.
const ADDRESS_LENGTH: usize = 42;
