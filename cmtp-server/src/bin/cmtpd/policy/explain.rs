//! `cmtpd policy explain`.

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use cmtp_client::policy::{
    Action, Decider, Decision, GrantedBy, Policies, Question, Readings, Subject, User, is_judged,
};
use cmtp_codec::http::{ApiName, Attribution, DoorUser};
use cmtp_codec::mesh::{ForwardedTarget, PeerList};
use cmtp_codec::team::{MemberState, user_key};
use cmtp_codec::{Fqmn, PolicyName};
use cmtp_server::https::Https;
use cmtp_server::{Config, ConsoleSettings};
use cmtp_server_store::api_keys::ApiKey;
use cmtp_spec::{Opcode, binding};
use serde_json::json;

use crate::door::key_store::KeyStore;
use crate::output::Output;
use crate::peer::apply::LocalNode;
use crate::policy::mcp::McpPath;
use crate::policy::source::{Loaded, PolicySource};
use crate::policy::target::{TargetOption, peer_named};
use crate::team::{self, Who};
use crate::terminal::note;

/// Show whether a request is allowed, and by which policies.
///
/// This does not check a token's scope. The node rejects a request outside the scope before it
/// evaluates policies. If the node is running, a member's groups are included. A key of the
/// gateway has its own groups, unless you pass --group.
///
///   cmtpd policy explain --as ada --target 0xSW:docs:1
///   cmtpd policy explain --user api_key/billing --target orders/v1/orders --write
///   cmtpd policy explain --as did:key:z6Mk… --target 0xSW:0x001:color
///   cmtpd policy explain --as did:key:z6Mk… --target 0xS:a --granted operator
///   cmtpd policy explain --as did:key:z6Mk… --target 0xS:a \
///     --group corp/editors --attribute country=ch
///   cmtpd policy explain --peer shop --as did:key:z6Mk… --group buyers --target 0xSW:pay:order
///   cmtpd policy explain ./new-policies --as did:key:z6Mk… --target 0xE:audit --json
///
/// Exit codes: 0 if the request is allowed; 1 if it is denied or the policies are invalid; 2 for a
/// usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Explain {
    #[command(flatten)]
    source: PolicySource,
    /// DID of the caller, or a member's name.
    #[arg(long = "as", value_name = "NAME|DID", value_parser = Who::parse, required_unless_present = "user")]
    principal: Option<Who>,
    /// User of the gateway or a shared door, such as corp/ada, api_key/billing or anonymous.
    #[arg(long, value_name = "ID", value_parser = cmtp_client::text::user, conflicts_with_all = ["principal", "granted"])]
    user: Option<String>,
    /// Peer that forwards the request. --group and --attribute are then what that peer attests.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["user", "granted"])]
    peer: Option<String>,
    /// Path or target of the request, such as orders/v1/orders/7, @bank/pay/v1/rates or 0xSW:0x001:color.
    #[arg(long = "target", value_name = "TARGET", value_parser = TargetOption::parse)]
    typed: TargetOption,
    /// The request is a write, such as a POST. A tool call of an MCP route always is.
    #[arg(long)]
    write: bool,
    /// Additional group of the caller; may be repeated. It replaces the groups of an API key.
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Attribute of the caller; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = attribute)]
    attribute: Vec<(String, String)>,
    /// Origin of the caller's token: session (cmtp login) or operator (cmtpd grant).
    #[arg(long, value_name = "WHO", default_value = "session")]
    granted: GrantedBy,
    #[command(flatten)]
    output: Output,
}

impl Explain {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let mut subject = Subject {
            groups: self.group.iter().cloned().collect(),
            attributes: self.attribute.iter().cloned().collect(),
        };
        subject.check()?;
        let Loaded { policies, peers, .. } = self.source.load()?;
        let target = &self.target(peers.as_ref())?;
        let team = team::fetch_if_possible(&self.source.data.directory()?);
        let (is_team_known, team) = (team.is_some(), team.unwrap_or_default());
        let is_removed =
            |key| team.iter().any(|it| it.did == key && it.state == MemberState::Removed);
        let Some(who) = &self.principal else {
            let id = self.user.clone().unwrap_or_default();
            let is_removed = is_removed(user_key(&id));
            return self.explain_user(
                DoorUser::with_id(id),
                subject,
                is_removed,
                target,
                &policies,
            );
        };
        let principal = match who.resolve(&team) {
            Ok(principal) => principal,
            Err(error) => {
                note(format_args!("--as: {error}"));
                return Ok(ExitCode::from(USAGE));
            }
        };
        let member = team.iter().find(|it| it.did == principal);
        if is_removed(principal) {
            return self.print_removed("persona");
        }
        if let Some(name) = &self.peer {
            let question = Question { principal, subject: &subject, granted: self.granted, target };
            let peers = self.source.peers(peers)?;
            return self.explain_forwarded(name, &peers, policies, &question, is_team_known);
        }
        subject.groups.extend(member.into_iter().flat_map(|it| it.groups.clone()));
        let question = Question { principal, subject: &subject, granted: self.granted, target };
        self.print(
            target,
            &policies,
            &policies,
            |target| policies.decide(&Question { target, ..question }).into(),
            is_team_known,
        )
    }

    /// Explains the decision on a user of the gateway or of a door.
    fn explain_user(
        &self,
        mut user: DoorUser,
        subject: Subject,
        is_removed: bool,
        target: &Fqmn,
        policies: &Policies,
    ) -> anyhow::Result<ExitCode> {
        let is_look = ApiName::in_target(target.target()) == Some(binding::CONSOLE_API)
            && !self.is_api(target, policies)?;
        if is_look && user.id == ConsoleSettings::OWNER {
            let config = LocalNode::open(&self.source.data)?.config;
            let policies = Https::with_own_permits(&config, policies)?;
            let user = User::new(user)?;
            let decide = |it: &_| policies.decide_user(&user, it).into();
            return self.print(target, &policies, &policies, decide, false);
        }
        if let Some(policies) = self.with_own_permits(&user.id, target, policies)? {
            let user = User::new(Attribution::unchecked_user())?;
            let decide = |it: &_| policies.decide_user(&user, it).into();
            return self.print(target, &policies, &policies, decide, false);
        }
        if is_removed {
            return self.print_removed("user");
        }
        (user.groups, user.attributes) = (subject.groups, subject.attributes);
        if user.groups.is_empty()
            && let Some(key) = self.key_of(&user.id, target, is_look)
        {
            user.groups = key.groups;
            let groups = Vec::from_iter(user.groups.iter().map(String::as_str)).join(", ");
            note(format_args!("the gateway's key {} is in {groups}", user.id));
        }
        let (has_groups, user) = (!user.groups.is_empty(), User::new(user)?);
        let needs_tab = is_look && !self.is_general_tab(target);
        let decide = |it: &Fqmn| {
            let mut decision = policies.decide_user(&user, it);
            // [LOK-3]
            if is_look && decision.is_allowed && !policies.allows_by_name(&decision, it) {
                note("a permit that does not name the console does not count for it");
                (decision.is_allowed, decision.policies) = (false, Vec::new());
            }
            // [LOK-14]
            if needs_tab && decision.is_allowed && !policies.allows_by_path(&decision, it) {
                note("a permit for the whole console does not count for this tab");
                decision.is_allowed = false;
                decision.policies.clear();
            }
            decision.into()
        };
        let code = self.print(target, policies, policies, decide, false)?;
        if code != ExitCode::SUCCESS && !has_groups {
            note(
                "this user has no groups here; pass each with --group, as `cmtpd api-key list` or the user's token has it",
            );
        }
        Ok(code)
    }

    /// Returns whether a permit for the whole console covers a look. Only a running node knows that of an API.
    fn is_general_tab(&self, look: &Fqmn) -> bool {
        let Some(tab) = look.target().split(':').nth(2) else { return true };
        let node = LocalNode::open(&self.source.data).ok();
        match node.and_then(|it| it.status?.settings.general_tabs) {
            Some(tabs) => tabs.iter().any(|it| it == tab),
            None => tab != binding::CONSOLE_OTHER,
        }
    }

    /// Returns the target as the node's policies see it. `peers` are those of a cluster.
    fn target(&self, peers: Option<&PeerList>) -> anyhow::Result<Fqmn> {
        let mut inner = self.typed.target.clone();
        let config = self.config_of_api();
        let mcp = config.as_ref().and_then(|it| McpPath::of(it, &inner));
        let is_write =
            self.write || inner.is_write() || mcp.as_ref().is_some_and(McpPath::has_only_writes);
        if let Some(warning) = mcp.and_then(|it| it.request_warning(is_write)) {
            note(format_args!("warning: {warning}"));
        }
        if is_write && !inner.is_write() {
            let written = Fqmn::parse_target(&inner.target().replacen(':', "W:", 1));
            inner = written.with_context(|| format!("--write: {inner} has no write form"))?;
        }
        let typed = TargetOption { peer: self.typed.peer.clone(), target: inner };
        typed.into_fqmn(|| self.source.peers(peers.cloned()))
    }

    /// Returns the configuration with the routes in force, if the target may be that of this node's API.
    fn config_of_api(&self) -> Option<Config> {
        let is_service = matches!(self.typed.target.opcode(), Opcode::S | Opcode::SW);
        if !is_service || self.typed.peer.is_some() {
            return None;
        }
        // A directory of policies needs no node.
        let node = LocalNode::open(&self.source.data);
        node.map(|it| it.config).or_else(|_no_node| self.source.data.config()).ok()
    }

    /// Returns the policies in force for the user `id`, if the target's API checks its own credentials.
    fn with_own_permits(
        &self,
        id: &str,
        target: &Fqmn,
        policies: &Policies,
    ) -> anyhow::Result<Option<Policies>> {
        let is_unchecked = id == DoorUser::ANONYMOUS || Attribution::is_attributed(id);
        // A directory of policies needs no node.
        let Some(Ok(node)) = is_unchecked.then(|| LocalNode::open(&self.source.data)) else {
            return Ok(None);
        };
        let api = ApiName::in_target(target.target());
        if !node.config.apis_with_own_credentials().iter().any(|it| Some(it.as_str()) == api) {
            return Ok(None);
        }
        node.ensure_authenticates(id)?;
        Ok(Some(Https::with_own_permits(&node.config, policies)?))
    }

    /// Returns the user `id`, if the gateway has that API key for the target's API.
    fn key_of(&self, id: &str, target: &Fqmn, is_look: bool) -> Option<DoorUser> {
        let is_key = id.split('/').next() == Some(DoorUser::API_KEY);
        // Customers use their API's key for console/API/my.
        let is_own_look = is_look && target.target().split(':').nth(3) == Some("my");
        let api = target.target().split(':').nth(2).filter(|_| is_own_look);
        let api = api.or(ApiName::in_target(target.target())).filter(|_| is_key)?.parse().ok()?;
        let keys = self.source.data.directory().and_then(|it| KeyStore::of_node(it, api).list());
        let keys = keys
            .inspect_err(|error| note(format_args!("warning: can't read the API keys: {error:#}")));
        keys.ok()?.iter().map(ApiKey::user).find(|user| user.id == id)
    }

    fn print_removed(&self, noun: &str) -> anyhow::Result<ExitCode> {
        let result = json!({ "allowed": false, "removed": true, "policies": [] });
        let text = format!("denied: this {noun} was removed; see `cmtpd member list`");
        self.output.print(&result, text).map(|()| ExitCode::FAILURE)
    }

    /// [MSH-11] Explains the decision on a request that the peer `name` forwards.
    fn explain_forwarded(
        &self,
        name: &str,
        peers: &PeerList,
        own: Policies,
        question: &Question<'_>,
        is_team_known: bool,
    ) -> anyhow::Result<ExitCode> {
        let target = question.target;
        let peer = peer_named(peers, name)?;
        if peer.scope()?.admit(target).is_err() {
            let option = if target.is_write() { "--write" } else { "--read" };
            let result = json!({ "allowed": false, "in_scope": false, "policies": [] });
            self.output.print(
                &result,
                format_args!("denied: no {option} pattern of {name} covers the target"),
            )?;
            return Ok(ExitCode::FAILURE);
        }
        let (own, peers) = (Decider::new(own), Decider::new(Policies::of(&peer.policy_files()?)?));
        let decide =
            |target: &Fqmn| own.decide_forwarded(&peers, &Question { target, ..*question });
        self.print(target, own.policies(), peers.policies(), decide, is_team_known)
    }

    /// Returns whether the configuration or a door's policy shows that the target is an API's.
    fn is_api(&self, target: &Fqmn, policies: &Policies) -> anyhow::Result<bool> {
        let name = ApiName::in_target(target.target());
        let routes = self.source.data.config()?.routes;
        let routed = routes.iter().filter_map(|it| it.api());
        Ok(routed
            .chain(policies.doors().iter().map(|it| &it.api))
            .any(|api| Some(api.as_str()) == name))
    }

    /// Prints the result of `decide`, whose permits are in `permits`.
    fn print(
        &self,
        target: &Fqmn,
        policies: &Policies,
        permits: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
        is_team_known: bool,
    ) -> anyhow::Result<ExitCode> {
        let mut decision = decide(target);
        let readings = Readings::of_target(target).filter(|_| decision.is_allowed);
        let reading = readings.as_ref().and_then(|it| it.denied(target, permits, &decide));
        let unresolved =
            readings.as_ref().and_then(|it| it.denied_unresolved(target, policies, &decide));
        if let Some(denied) = &unresolved {
            decision = Arc::clone(denied);
        }
        // [MSH-30] A peer's change feed needs every target below the followed one.
        let revealed = readings.and_then(|it| it.revealed);
        let below = revealed.iter().flat_map(|it| permits.representatives(it));
        if let Some(denied) = below.map(|it| decide(&it)).find(|it| !it.is_allowed) {
            decision = denied;
        }
        // Only an API has readings. A door serves nothing else, and a forwarder assumes one.
        let is_api = self.user.is_some()
            || ForwardedTarget::is_opcode(target.opcode())
            || self.is_api(target, policies)?;
        if let Some((_, denied)) = reading.as_ref().filter(|_| is_api) {
            decision = Arc::clone(denied);
        }
        let reading = reading.map(|(reading, _)| reading.to_string());
        let is_judged = is_judged(target);
        let (action, resource) = (Action::of(target), PolicyName::of(target));
        let result = json!({
            "allowed": decision.is_allowed,
            "action": action.name(),
            "resource": resource.as_str(),
            "policies": decision.policies,
            "denied_reading": reading,
            "judged": is_judged,
            "team_known": is_team_known,
            "digest": policies.digest().to_string(),
        });
        let word = if decision.is_allowed { "allowed" } else { "denied" };
        let mut lines = vec![format!("{word}: {action} Fqmn::{:?}", resource.as_str())];
        lines.extend(decision.policies.iter().map(|id| format!("by {id}")));
        if !is_judged {
            lines.push("policies do not apply: this target is open to all callers".into());
        } else if decision.policies.is_empty() {
            lines.push("no policy permits it, so it is denied by default".into());
        }
        if let Some(reading) = reading {
            let condition = if is_api { "" } else { "if this is an API, the request is denied: " };
            lines.push(format!("{condition}a server may read the path as {reading}"));
        }
        if unresolved.is_some() {
            lines.push("only the peer can resolve this alias; call the target itself".into());
        }
        if decision.is_allowed && target.opcode() == Opcode::R {
            lines.push(
                "the target that the name resolves to must also be allowed; explain it separately"
                    .into(),
            );
        }
        self.output.print(&result, lines.join("\n  "))?;
        Ok(if decision.is_allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn attribute(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').ok_or("expected NAME=VALUE, such as country=ch")?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}

/// The exit code of a usage error. 1 would mean that the request is denied.
const USAGE: u8 = 2;
