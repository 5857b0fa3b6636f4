//! `GET /API/proofs/NAME`: the proof of one call, in the forms that its link has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header, request};
use axum::response::Response;
use cmtp_client_audit::summary::CallRow;
use cmtp_client_door::Problem;
use cmtp_codec::fleet::NodeState;
use cmtp_server_gateway::proofs::journal::{ArchiveReader, CallProof, JournalProofs};
use cmtp_server_gateway::proofs::{self, ProofOwner, ProofSource, incomplete};
use data_encoding::HEXLOWER;
use tokio::time::sleep;

use crate::cursor::CallName;
use crate::lookup::CallLookup;
use crate::query::ProofForm;
use crate::scan::Scan;
use crate::search::Search;
use crate::selection::Listed;
use crate::source::Source;
use crate::{body, detail, worker};

/// The source of the proofs in one response.
#[derive(Default)]
pub(super) struct Proofs {
    /// The readers of other nodes' archives, with their times of creation.
    readers: BTreeMap<u32, (Instant, Arc<ArchiveReader>)>,
}

pub(super) async fn download(
    lookup: &CallLookup,
    name: CallName,
    form: &ProofForm,
    head: &request::Parts,
) -> Result<Response, Problem> {
    let call = find(lookup, name).await?;
    let is_open = !call.row.has_ended();
    let proof = Proofs::default().of(lookup, &call);
    let response = match form {
        ProofForm::Page(words) => detail::describe(lookup, proof, &call, words).await,
        ProofForm::Link(options) if !is_open || options.starts_with("partial") => {
            as_link(lookup, proof, options, head).await
        }
        ProofForm::Body { side, part } if !is_open => {
            body::download(lookup, proof, name, *side, *part).await
        }
        _ => return Err(Problem::new(incomplete().status(), STILL_OPEN)),
    };
    let mut response = lookup.charge_downloads().and(response)?;
    let trace = call.row.start.and_then(|it| it.trace);
    if let Some(Ok(trace)) = trace.map(|it| HeaderValue::try_from(HEXLOWER.encode(&it))) {
        response.headers_mut().insert("cmtp-trace", trace);
    }
    Ok(response)
}

/// Responds as the link to `proof` does to the query `options`.
async fn as_link(
    lookup: &CallLookup,
    proof: CallProof,
    options: &str,
    head: &request::Parts,
) -> Result<Response, Problem> {
    let mut request = Request::get(format!("/?{options}"));
    if let Some(accept) = head.headers.get(header::ACCEPT) {
        request = request.header(header::ACCEPT, accept);
    }
    let request = request.body(()).map_err(|error| Problem::unavailable(error.to_string()))?;
    let source: Arc<dyn ProofSource> = Arc::new(proof);
    let owner = ProofOwner { user: lookup.viewer.id.clone(), credential: None, address: None };
    let head = request.into_parts().0;
    proofs::serve(&source, String::new(), &head, &owner, lookup.entry.account()).await
}

impl Proofs {
    /// Returns the proof of a call that `lookup` has selected.
    pub(super) fn of(&mut self, lookup: &CallLookup, call: &Listed) -> CallProof {
        // [LOK-11] A reader keeps keys that an erasure may destroy.
        self.readers.retain(|_, (created, _)| created.elapsed() < READER_LIFETIME);
        let other = lookup.fleet.as_ref().zip(call.node).filter(|(fleet, node)| fleet.own != *node);
        let other = other.and_then(|(fleet, number)| {
            let node = fleet.node(number)?;
            let new = || (Instant::now(), ArchiveReader::new(fleet.archive(node)));
            Some((number, Arc::clone(&self.readers.entry(number).or_insert_with(new).1)))
        });
        let proofs = JournalProofs::new(Arc::clone(&lookup.node), lookup.api.clone());
        proofs.of_call(call.row.id, call.row.begin, other)
    }
}

async fn find(lookup: &CallLookup, name: CallName) -> Result<Listed, Problem> {
    let range = name.begin..name.begin.saturating_add(1);
    let scan = source_of(lookup, name).await?.map(|it| Scan::new(it, range, u64::MAX));
    let mut search = Search::new(lookup, Vec::from_iter(scan));
    // [LOK-4] The look must name the call's user, so that an erasure of that user finds it.
    let is_named = |row: &CallRow| {
        lookup.selection.own.is_some()
            || lookup.selection.filter.user.is_some()
            || row.user().is_none()
    };
    while !search.is_done() {
        let mut found;
        (search, found) = search.next(lookup, 1).await?;
        if found.skipped.erased > 0 {
            return Err(Problem::new(StatusCode::GONE, "the call was erased, or has expired"));
        }
        if let Some(call) =
            found.calls.pop().filter(|it| it.name().id == name.id && is_named(&it.row))
        {
            return Ok(call);
        }
    }
    if let [node] = &search.missing[..] {
        return Err(Problem::unavailable(format!("can't read the archive of the node {node}")));
    }
    let detail = match lookup.selection.own {
        Some(_) => "you have no such call",
        None => "there is no such call; pass its name and its user as the list has them",
    };
    Err(Problem::new(StatusCode::NOT_FOUND, detail))
}

/// Returns the journal that `name` refers to. Another node may list a call before it has archived that.
pub(super) async fn source_of(
    lookup: &CallLookup,
    name: CallName,
) -> Result<Option<Source>, Problem> {
    let own = lookup.own_source();
    let Some(number) = name.node.filter(|_| name.node != own.node) else { return Ok(Some(own)) };
    let other = lookup.fleet.as_ref().and_then(|fleet| Some((fleet, fleet.node(number)?)));
    let Some((fleet, node)) = other else { return Ok(None) };
    let source = fleet.source(node);
    let deadline = Instant::now() + UPLOAD_WAIT;
    loop {
        let growing = source.clone();
        worker::run(lookup, move || growing.grow()).await??;
        if name.begin < source.entries() || node.state != NodeState::Active {
            return Ok(Some(source));
        }
        if Instant::now() >= deadline {
            return Err(Problem::unavailable("the call's node has not archived it yet").after(5));
        }
        sleep(POLL_INTERVAL).await;
    }
}

const READER_LIFETIME: Duration = Duration::from_secs(5);
/// Twice the longest interval between uploads.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STILL_OPEN: &str =
    "the call has not ended; try again later, or add partial=true for the part that is sealed";
