//! The gateway's connection to the node in its own process, which passes requests to the pipeline.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use axum::http::header::ALLOW;
use cmtp_client_core::Identity;
use cmtp_client_core::in_process::{LocalHead, LocalRequest};
use cmtp_client_door::{LocalNode, Problem, Route, http_status};
use cmtp_codec::http::{ApiName, RouteDescription};
use cmtp_codec::{Fqmn, KeyList, PublicKey};
use cmtp_server_builtin::evidence::proofs::Proofs;
use cmtp_server_core::pipeline::exchange::unrecorded;
use cmtp_server_core::pipeline::in_node::{Session, Unsealed, Users};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_core::service::boxed;
use cmtp_server_node::Node;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Opcode};
use futures::future::BoxFuture;
use parking_lot::RwLock;

use crate::link::LinkKeys;

/// The node in this process. In a cluster there is one only while this member leads.
pub struct InProcess {
    source: Box<dyn Fn() -> Option<Arc<Node>> + Send + Sync>,
    current: RwLock<Option<Arc<Current>>>,
}

/// Everything that follows from one configuration and one set of keys.
pub struct Current {
    pub node: Arc<Node>,
    pub live: Arc<LiveConfig>,
    pub(crate) proofs: Arc<Proofs>,
    pub session: Session,
    pub(crate) links: LinkKeys,
    users: Arc<Users>,
    routes: HashMap<ApiName, Arc<Route>>,
}

impl InProcess {
    pub fn new(source: impl Fn() -> Option<Arc<Node>> + Send + Sync + 'static) -> Self {
        Self { source: Box::new(source), current: RwLock::default() }
    }

    /// Returns the state for the configuration that is in force.
    pub fn current(&self) -> Result<Arc<Current>, Problem> {
        let Some(node) = (self.source)() else {
            // [DOR-25]
            return Err(Problem::unavailable(
                "this member does not lead its cluster; the request was not sent",
            ));
        };
        let is_current = |it: &&Arc<Current>| {
            Arc::ptr_eq(&it.live, &node.pipeline().live()) && it.session.is_fresh(node.pipeline())
        };
        if let Some(current) = self.current.read().as_ref().filter(is_current) {
            return Ok(Arc::clone(current));
        }
        let mut slot = self.current.write();
        if let Some(current) = slot.as_ref().filter(is_current) {
            return Ok(Arc::clone(current));
        }
        let users =
            slot.as_ref().filter(|it| Arc::ptr_eq(&it.node, &node)).map(|it| Arc::clone(&it.users));
        let current =
            Current::new(node, users.unwrap_or_default()).map_err(Problem::unavailable)?;
        Ok(Arc::clone(slot.insert(Arc::new(current))))
    }

    /// Returns the state of the last request. A request begins with [`Self::current`], and then needs
    /// no newer one.
    pub fn latest(&self) -> Result<Arc<Current>, Problem> {
        let latest = self.current.read().clone();
        latest.map_or_else(|| self.current(), Ok)
    }

    /// Lets go of a node that no longer leads, so that its tasks end.
    pub fn release(&self) {
        if (self.source)().is_none() {
            *self.current.write() = None;
        }
    }

    pub fn keys(&self) -> Option<Arc<NodeKeys>> {
        Some((self.source)()?.pipeline().iam.keys.get())
    }
}

impl Current {
    fn new(node: Arc<Node>, users: Arc<Users>) -> Result<Self, String> {
        let live = node.pipeline().live();
        let proofs = Arc::clone(&node.route_services().proofs);
        let session = Session::open(node.pipeline(), &users)?;
        let route = |name: &ApiName| {
            let root = Fqmn::parse_target(&name.root().to_string()).ok()?;
            let listed = live.routes.find(&root)?.gateway.as_deref()?;
            // An earlier route may serve the API's root.
            if listed.api.as_ref()?.name != name.as_str() {
                return None;
            }
            let description =
                RouteDescription { target: name.below().to_string(), ..listed.clone() };
            Some((name.clone(), Arc::new(Route::from(description))))
        };
        let routes = live.config.listener_apis().filter_map(route).collect();
        Ok(Self { links: LinkKeys::new(&live.keys), node, live, proofs, session, users, routes })
    }
}

impl LocalNode for InProcess {
    fn route(&self, api: &ApiName) -> Result<Arc<Route>, Problem> {
        let current = self.latest()?;
        match current.routes.get(api) {
            Some(route) if current.session.is_enrolled(current.node.pipeline(), api) => {
                Ok(Arc::clone(route))
            }
            _ => Err(Problem::unavailable(format!("the node does not serve the API {api} now"))),
        }
    }

    fn body_max(&self) -> Result<u64, Problem> {
        let current = self.latest()?;
        // [JRN-4] The API must not get even a read that the journal can't take.
        match current.node.pipeline().ledger.journal.condition().shortage() {
            Some(shortage) => Err(problem(unrecorded(shortage))),
            None => Ok(current.live.body_max),
        }
    }

    fn screen(&self, head: LocalHead<'_>) -> Result<(), Problem> {
        let current = self.latest()?;
        current.session.screen(current.node.pipeline(), head).map_err(problem)
    }

    fn signer(&self) -> Result<(Arc<Identity>, PublicKey), Problem> {
        // An upload may have outlasted a reload.
        let current = self.current()?;
        Ok((Arc::clone(&current.session.identity), current.node.did()))
    }

    fn key_list(&self) -> Option<KeyList> {
        Some(KeyList::clone(self.latest().ok()?.node.pipeline().iam.keys.get().list()))
    }

    fn execute(&self, request: LocalRequest) -> BoxFuture<'static, Result<(), Problem>> {
        let current = self.latest();
        boxed(move || async move {
            let Current { node, live, session, users, .. } = &*current?;
            let result = session.respond(node.pipeline(), live, users, &request, None).await;
            result.map_err(|unsealed| match unsealed {
                Unsealed::Rejected(refusal) => problem(refusal),
                Unsealed::Failed(fault) => {
                    let opcode = Opcode::of_target(
                        request.origin.text(FieldIndex::TARGET).unwrap_or_default(),
                    );
                    Problem::unavailable(fault.to_string())
                        .with_unknown_outcome(opcode == Opcode::SW)
                }
            })
        })
    }
}

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcess").finish_non_exhaustive()
    }
}

pub fn problem(Refusal { status, detail, retry_after, allow, .. }: Refusal) -> Problem {
    let mut problem = Problem::new(http_status(status, false), detail);
    if let Some(methods) = allow.and_then(|it| it.parse().ok()) {
        problem = problem.with_header(ALLOW, methods);
    }
    match retry_after {
        Some(wait) => problem.after(wait),
        None => problem,
    }
}
