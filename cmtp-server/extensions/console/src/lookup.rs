//! The authorization and the journal entry that precede every result.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::Response;
use cmtp_client_audit::summary::Sender;
use cmtp_client_door::{CredentialWatch, Invalidation, Problem};
use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiName, ApiPath, DoorUser};
use cmtp_policy::User;
use cmtp_server_builtin::look_rule::LookRule;
use cmtp_server_core::access::rule::check_not_removed;
use cmtp_server_core::config::ConsoleSettings;
use cmtp_server_gateway::in_process::{Current, InProcess, problem};
use cmtp_server_gateway::site::{SiteEntry, Visit};
use cmtp_server_gateway::users::credentials::{check_no_known_key, invalid_credential};
use cmtp_server_node::summaries::Summaries;
use cmtp_server_store::clock::{micros, now};
use cmtp_spec::binding;
use serde_json::Value;
use tokio::time::sleep;

use crate::Console;
use crate::fleet::Fleet;
use crate::login::Viewer;
use crate::missing::MissingNode;
use crate::notes;
use crate::query::{ProofForm, Query, View};
use crate::selection::{Own, Selection};
use crate::source::Source;
use crate::tab::Tab;

/// A request that the policies have permitted, and that the journal has: the specification's "look".
/// Only [`Console::lookup`] makes one.
#[derive(Clone)]
pub(super) struct CallLookup {
    pub(super) node: Arc<InProcess>,
    pub(super) entry: SiteEntry,
    pub(super) viewer: Arc<DoorUser>,
    /// The API under which its exports count.
    pub(super) api: ApiName,
    pub(super) selection: Arc<Selection>,
    pub(super) summaries: Summaries,
    pub(super) fleet: Option<Fleet>,
    /// Whether it is a download that must not lack a node's calls.
    needs_all_nodes: bool,
    /// Below `my`, which counts no expired calls: the time before which selected calls may have expired.
    pub(super) expired_before: Option<u64>,
    /// The result of [`notes::of`].
    pub(super) notes: Arc<[String]>,
    /// For the page of one call: the APIs whose calls of all users the viewer may list.
    pub(super) listable_apis: Arc<[String]>,
}

impl CallLookup {
    pub(super) fn own_source(&self) -> Source {
        Source::own(self.summaries.clone(), self.fleet.as_ref().map(|it| it.own))
    }

    /// [LOK-8] Fails if a download would lack the calls of a node, and the viewer has not accepted that.
    pub(super) fn check_is_whole(&self, missing: &[MissingNode]) -> Result<(), Problem> {
        let [first, others @ ..] = missing else { return Ok(()) };
        if !self.needs_all_nodes {
            return Ok(());
        }
        let others =
            if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let detail = format!(
            "calls to the node {first}{others} may be missing; add partial=true to download the rest"
        );
        Err(Problem::new(StatusCode::CONFLICT, detail))
    }

    /// Counts the bytes from the fleet's storage towards the viewer's daily limit.
    pub(super) fn charge_downloads(&self) -> Result<(), Problem> {
        match self.fleet.as_ref().map(Fleet::take_downloaded) {
            None | Some(0) => Ok(()),
            Some(bytes) => self.entry.account().take_bytes(bytes.try_into().unwrap_or(usize::MAX)),
        }
    }
}

impl Console {
    /// [LOK-4] Journals the request. A node MUST send no result before that entry is durable.
    pub(super) async fn lookup(
        &self,
        viewer: &Viewer,
        query: &Query,
        visit: &mut Visit<'_>,
    ) -> Result<CallLookup, Problem> {
        let current = self.node.latest()?;
        let selection = Arc::new(Self::select(&current, viewer, query)?);
        let separator = if query.look_query.is_empty() { "" } else { "?" };
        let request = Request::get(format!("{}{separator}{}", query.look_path, query.look_query))
            .header(header::HOST, binding::CONSOLE_API)
            .body(Body::empty())
            .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, error.to_string()))?;
        check_no_known_key(&request, visit.stranger)?;
        let credential = CredentialWatch::new(viewer.invalidated.clone(), invalid_credential);
        let entry = self
            .site
            .enter(viewer.party(), &viewer.user, query.look_query.len(), credential, visit)
            .await?;
        let response = self.site.call_as(viewer.marked(), &entry, visit.client, request).await?;
        if response.http.status() != StatusCode::NO_CONTENT || response.journal_index.is_none() {
            return Err(rejection(response.http).await);
        }
        let target = target_of(&current, &query.look_path)?;
        let withdrawn =
            withdrawn(Arc::clone(&self.node), viewer.clone(), selection.tab.clone(), target);
        let invalidated = viewer.invalidated.clone();
        let ended = async move {
            tokio::select! { reason = invalidated => reason, reason = withdrawn => reason }
        };
        let journal = current.node.pipeline().ledger.journal.follow();
        let horizon = current.live.config.retention.age.map(|it| now().saturating_sub(micros(it)));
        let since =
            selection.own.as_ref().map(|own| own.since.max(query.filter.since.unwrap_or(0)));
        Ok(CallLookup {
            notes: notes::of(&selection, &journal).await.into(),
            listable_apis: listable_apis(&current, viewer, query).into(),
            expired_before: horizon.filter(|horizon| since.is_some_and(|it| it < *horizon)),
            node: Arc::clone(&self.node),
            entry: entry.until(CredentialWatch::new(ended, invalid_credential)),
            viewer: Arc::clone(&viewer.user),
            api: selection.tab.api().unwrap_or(own_api(&current)?).clone(),
            selection,
            summaries: Summaries::new(&current.live.config.data, journal),
            fleet: current
                .node
                .fleet()
                .map(|it| Fleet::new(it, &current.node.did()))
                .transpose()?,
            needs_all_nodes: matches!(query.view, View::Csv | View::Bundle)
                && !query.allows_partial,
        })
    }

    /// [LOK-5] Limits a query to the calls that the viewer's credential can show.
    fn select(current: &Current, viewer: &Viewer, query: &Query) -> Result<Selection, Problem> {
        let Query { tab: name, is_own, filter, caller, trace, words, unsearched, .. } = query;
        let forbidden = |detail: String| Problem::new(StatusCode::FORBIDDEN, detail);
        if !is_own && !viewer.is_staff() {
            return Err(forbidden(format!(
                "an API could replay this credential, so it shows only your own calls; use /{name}/my/calls"
            )));
        }
        let since = viewer.own_calls_since(name);
        let own = match since {
            _ if !is_own => None,
            Some(since) => Some(Own { user: viewer.user.id.clone(), since }),
            None => {
                return Err(forbidden(format!(
                    "this credential has no calls of its own at {name}"
                )));
            }
        };
        let Some(tab) = Tab::all(current).into_iter().find(|it| it.name() == name) else {
            let other = binding::CONSOLE_OTHER;
            let detail =
                format!("the node has no API named {name}; /{other}/calls has all other targets");
            return Err(Problem::new(StatusCode::NOT_FOUND, detail));
        };
        if *is_own && filter.user.as_ref().is_some_and(|user| *user != viewer.user.id) {
            return Err(forbidden("`my` has only your own calls; leave out user".to_owned()));
        }
        let sessions = &current.node.pipeline().iam.sessions;
        let words =
            Vec::from_iter(words.iter().map(|word| sessions.with_team(|team| word.in_team(team))));
        Ok(Selection {
            tab,
            filter: filter.clone(),
            caller: caller.map(|did| Sender::Key(did.to_string())),
            trace: *trace,
            words,
            unsearched: *unsearched,
            is_stopped: Arc::default(),
            is_owner: viewer.user.id == ConsoleSettings::OWNER,
            own,
        })
    }
}

/// [INR-35] Returns the APIs whose inner calls the page of a call may show.
fn listable_apis(current: &Current, viewer: &Viewer, query: &Query) -> Vec<String> {
    let is_page = matches!(query.view, View::Proof { form: ProofForm::Page(_), .. });
    if !is_page || query.is_own || !viewer.is_staff() {
        return Vec::new();
    }
    let may_list = |api: &&ApiName| {
        let target = target_of(current, &format!("/{api}/calls"));
        target.and_then(|it| check_permit(current, viewer, &it)).is_ok()
    };
    Tab::all(current)
        .iter()
        .filter_map(Tab::api)
        .filter(may_list)
        .map(ToString::to_string)
        .collect()
}

/// Returns the target of the look with this `path`.
pub(super) fn target_of(current: &Current, path: &str) -> Result<Fqmn, Problem> {
    let path = ApiPath::parse(path).map_err(|error| Problem::unavailable(error.to_string()))?;
    Ok(path.target(own_api(current)?, false))
}

fn own_api(current: &Current) -> Result<&ApiName, Problem> {
    let api = current.live.config.console_api();
    api.ok_or_else(|| Problem::unavailable("the console is turned off"))
}

/// Evaluates a look as the pipeline would, without an entry.
pub(super) fn check_permit(
    current: &Current,
    viewer: &Viewer,
    target: &Fqmn,
) -> Result<(), Problem> {
    let iam = &current.node.pipeline().iam;
    check_not_removed(&iam.sessions, &viewer.user.id).map_err(problem)?;
    let user = User::new(viewer.marked());
    let user = user.map_err(|error| Problem::new(StatusCode::BAD_REQUEST, error.to_string()))?;
    let decider = iam.policies.get();
    let decision = decider.decide_user(&user, target);
    LookRule::of(&current.live.config)
        .check(decider.policies(), &decision, &viewer.user.id, target)
        .map_err(problem)
}

/// [LOK-7] Waits until `viewer` may no longer look at `target`, or a reload has moved calls out of `tab`.
async fn withdrawn(node: Arc<InProcess>, viewer: Viewer, tab: Tab, target: Fqmn) -> Invalidation {
    let is_permitted = |it: Arc<Current>| {
        let config = &it.live.config;
        config.console.is_some()
            && Tab::all(&it).contains(&tab)
            && viewer.is_accepted_by(config)
            && check_permit(&it, &viewer, &target).is_ok()
    };
    while node.current().is_ok_and(is_permitted) {
        sleep(RECHECK_INTERVAL).await;
    }
    Invalidation::PermissionWithdrawn
}

/// Returns the error in the response to a look that has failed.
async fn rejection(response: Response) -> Problem {
    let status = Some(response.status()).filter(|it| !it.is_success());
    let body = to_bytes(response.into_body(), 1 << 16).await.unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let detail = body["detail"].as_str().unwrap_or("the node can't journal this request");
    let problem = Problem::new(status.unwrap_or(StatusCode::SERVICE_UNAVAILABLE), detail);
    match body["retry-after"].as_u64() {
        Some(seconds) => problem.after(seconds),
        None => problem,
    }
}

const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
