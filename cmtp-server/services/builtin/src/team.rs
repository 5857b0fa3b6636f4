//! The services that change and list the node's team. See `cmtp-spec/spec/32-teams.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_codec::session::Message;
use cmtp_codec::team::{
    Add, Change, Changed, Invite, Join, ListedMember, MemberState, Naming, Page, Remove, Team,
};
use cmtp_server_core::access::sessions::Sessions;
use cmtp_server_core::service::{Call, Reply, Service, arguments};
use cmtp_server_store::clock;
use cmtp_server_store::cluster::Consensus;
use cmtp_server_store::node_keys::CurrentKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, binding, limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Mutex;

/// The service behind `0xI:team`, `0xIW:team` and `0xIW:session:join`.
#[derive(Clone)]
pub struct TeamService {
    sessions: Arc<Sessions>,
    keys: CurrentKeys,
    /// `None` on a single node.
    cluster: Option<Arc<Consensus>>,
    /// Held from the check of a change until it applies, so that changes apply in journal order.
    changing: Arc<Mutex<()>>,
}

/// An authorized request to change the team.
enum Request {
    Add(Add),
    Invite(Invite),
    Remove(PublicKey),
    Join { invitation: PublicKey, persona: PublicKey },
}

impl Service for TeamService {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async move {
            if call.target.target() == binding::TEAM_LIST {
                return self.list(call);
            }
            // Spawned, so that a journalled change takes effect even if the request is cancelled.
            let changing = tokio::spawn(self.clone().change(self.request(call)?));
            let changed = changing.await.unwrap_or_else(|_panicked| Err(unrecorded()))?;
            Ok(Reply::ok("application/json", changed.to_bytes()))
        }
        .boxed()
    }
}

impl TeamService {
    pub fn new(
        sessions: Arc<Sessions>,
        keys: CurrentKeys,
        cluster: Option<Arc<Consensus>>,
    ) -> Self {
        Self { sessions, keys, cluster, changing: Arc::default() }
    }

    fn list(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        if !self.keys.is_operator(&call.caller) {
            return Err(not_operator());
        }
        let malformed = || Refusal::bad_request("expected no argument, or `next`");
        let after = match arguments(call.args())?.as_slice() {
            [] => None,
            [after] => Some(after.as_str().and_then(|it| it.parse().ok()).ok_or_else(malformed)?),
            _ => return Err(malformed()),
        };
        let members: Vec<_> = self.sessions.with_team(|team| {
            let page = team.after(after).take(PAGE).map(|(did, member)| ListedMember {
                did: *did,
                name: member.name.clone(),
                groups: member.groups.clone(),
                state: member.state,
                since: member.since,
                ends: member.ends,
            });
            page.collect()
        });
        let next = members.last().filter(|_| members.len() == PAGE).map(|it| it.did.to_string());
        let body = serde_json::to_vec(&Page { members, next }).unwrap_or_default();
        Ok(Reply::ok("application/json", body))
    }

    /// Parses and authorizes a request.
    fn request(&self, call: &Call<'_>) -> Result<Request, Refusal> {
        let node = self.keys.did();
        let request = match call.target.target() {
            binding::SESSION_JOIN => {
                let join: Join = body(call)?;
                if !join.is_signed_for(&node, &call.caller) {
                    return Err(no_invitation());
                }
                Request::Join { invitation: join.invitation, persona: call.caller }
            }
            // [TEM-1] Only the root key changes the team. Others get 403.
            _ if call.caller != node => return Err(not_operator()),
            binding::TEAM_ADD => Request::Add(body(call)?),
            binding::TEAM_INVITE => Request::Invite(body(call)?),
            _ => Request::Remove(body::<Remove>(call)?.persona),
        };
        // [TEM-1] Removing one of the node's own keys would lock the operator out.
        if self.keys.is_operator(&request.key()) {
            let detail = "this DID belongs to the node, so it can't be added or removed";
            return Err(Refusal::bad_request(detail));
        }
        Ok(request)
    }

    async fn change(self, request: Request) -> Result<Changed, Refusal> {
        let _in_order = self.changing.lock().await;
        if let Some(cluster) = &self.cluster {
            cluster.status().check_level().map_err(|error| conflict(error.to_string()))?;
        }
        let (key, now) = (request.key(), clock::now_seconds());
        let change = self.sessions.with_team(|team| request.check(team, now))?;
        let entry = self.sessions.change_team(key, change).await.map_err(|_full| unrecorded())?;
        Ok(self.sessions.with_team(|team| {
            if let Some(name) = request.name() {
                team.set_name(Naming { key, name: name.to_owned() });
            }
            let groups = team.get(&key).map_or_else(BTreeSet::new, |it| it.groups.clone());
            Changed { entry, groups }
        }))
    }
}

impl Request {
    const fn key(&self) -> PublicKey {
        match self {
            Self::Add(Add { persona, .. }) | Self::Remove(persona) | Self::Join { persona, .. } => {
                *persona
            }
            Self::Invite(invite) => invite.invitation,
        }
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::Add(Add { name, .. }) | Self::Invite(Invite { name, .. }) => Some(name),
            Self::Remove(_) | Self::Join { .. } => None,
        }
    }

    /// Returns the change to journal. `now` is in seconds since 1970.
    fn check(&self, team: &Team, now: u64) -> Result<Change, Refusal> {
        let key = self.key();
        // [TEM-2] The operator may be trying to cancel an invitation that someone has just used.
        if team.is_used(&key) {
            return Err(conflict(
                "this invitation has been used; run the command again to change the member who used it",
            ));
        }
        if let Some(name) = self.name() {
            check_room(team, &key, name, now)?;
        }
        match (self, team.get(&key).map(|it| it.state)) {
            (Self::Add(add), state) if add.update && state != Some(MemberState::Active) => {
                Err(conflict("this persona is no longer a member; pass its DID to add it again"))
            }
            (Self::Add(add), _) => Ok(Change::Add { groups: add.groups.clone() }),
            (Self::Invite(invite), None | Some(MemberState::Invited)) => {
                Ok(Change::Invite { groups: invite.groups.clone(), ends: now + invite.seconds })
            }
            (Self::Invite(_), _) => Err(conflict("the invitation's key is that of a persona")),
            (Self::Remove(_), Some(MemberState::Invited)) => Ok(Change::Cancel),
            (Self::Remove(_), _) => Ok(Change::Remove),
            // [TEM-3] The invitation must be open, and the caller must be no member.
            (Self::Join { .. }, Some(MemberState::Active)) => {
                Err(conflict("this persona is already a member"))
            }
            (Self::Join { invitation, .. }, None)
                if team.get(invitation).is_some_and(|it| it.is_open_invitation(now)) =>
            {
                Ok(Change::Join { invitation: *invitation })
            }
            (Self::Join { .. }, _) => Err(no_invitation()),
        }
    }
}

/// [TEM-2] Checks that the team has room for `key`, and that nobody else uses `name`.
fn check_room(team: &Team, key: &PublicKey, name: &str, now: u64) -> Result<(), Refusal> {
    if team.get(key).is_none() && team.size() as u64 >= limits::TEAM_MAX {
        let max = limits::TEAM_MAX;
        return Err(conflict(format!("the team is full: the limit is {max} DIDs and invitations")));
    }
    let is_taken = team.after(None).any(|(other, member)| {
        let is_current = member.state == MemberState::Active || member.is_open_invitation(now);
        is_current && other != key && member.name.as_deref() == Some(name)
    });
    if is_taken {
        return Err(conflict(
            "another member or invitation has this name; choose another, or remove that one first",
        ));
    }
    Ok(())
}

fn body<M: Message>(call: &Call<'_>) -> Result<M, Refusal> {
    let body = call.origin.data().map_or(&[][..], |body| body.as_ref());
    M::from_bytes(body).map_err(|error| Refusal::bad_request(error.to_string()))
}

fn conflict(detail: impl Into<String>) -> Refusal {
    Refusal::new(Status::VERSION_CONFLICT, detail.into())
}

fn not_operator() -> Refusal {
    Refusal::forbidden("only the node's operator manages its team: cmtpd member")
}

fn no_invitation() -> Refusal {
    let detail = "the invitation has expired, was used or cancelled, or is for another node; ask \
                  the operator for a new one";
    Refusal::forbidden(detail)
}

fn unrecorded() -> Refusal {
    Refusal::new(Status::STORAGE_FULL, "the node can't write the change to its journal")
}

/// Maximum number of members in a response: about 50 kB, and 2 MB with the longest groups.
const PAGE: usize = 250;
