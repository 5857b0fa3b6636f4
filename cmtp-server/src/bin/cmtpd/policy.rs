//! `cmtpd policy`.

mod allow;
mod doors;
mod peers;
mod source;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{Args, Subcommand};
use cmtp_client::policy::{
    Action, Decider, Decision, GrantedBy, Policies, Question, Readings, Subject, User, is_judged,
};
use cmtp_codec::http::{ApiUrl, DoorUser};
use cmtp_codec::mesh::{ForwardedTarget, PeerList};
use cmtp_codec::team::{ListedMember, MemberState, user_key};
use cmtp_codec::{Fqmn, PolicyName};
use cmtp_server::{ApiKeyFile, Config, Destination};
use cmtp_spec::Opcode;
use serde_json::json;

use crate::output::{Output, print_json};
use crate::policy::doors::door_warnings;
use crate::policy::peers::name_warnings;
use crate::policy::source::{Loaded, PolicySource};
use crate::team::{self, Who};
use crate::terminal::{note, print_line};

/// Give callers access to paths, and check or explain the policies.
///
///   cmtpd policy allow orders/v1/orders --group api_key/readers
///   cmtpd policy explain --user api_key/billing --group api_key/readers --target orders/v1/orders/7
///
/// Policies decide which requests within a token's scope are allowed. They are written in Cedar
/// (docs.cedarpolicy.com). A request is allowed only if a `permit` matches and no `forbid` does.
///
/// The node reads the .cedar files in DATA/policies, or in the directory set by `policy.folder`.
/// Its first start creates the directory with a commented default file. Changes take effect within
/// a second, without a signal.
///
/// A cluster uses the policies in its journal, which `cmtpd cluster apply` changes. On a member,
/// these commands use those policies too, and warn if the machine's files differ. To examine the
/// files, pass their directory.
///
/// A policy can refer to:
///
///   principal        Persona::"did:key:z6Mk…", in Group::"editors" (cmtpd member)
///                    or Group::"corp/staff" (an identity provider), with
///                    string tags: principal.hasTag("country") &&
///                    principal.getTag("country") == "ch"; for the user of a
///                    shared door, Persona::"corp/ada" or "api_key/billing"
///   action           Action::"read", "write", "publish", "subscribe",
///                    "register", "deploy"
///   resource         Fqmn::"0xS:0x001:color", in Fqmn::"0xS:0x001" and in
///                    Fqmn::"0xS"; writes also use the read opcode, so
///                    resource.opcode is "0xS"
///   context.granted  "operator" (cmtpd grant) or "session"
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Policy {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Allow(allow::Allow),
    Check(Check),
    Explain(Explain),
}

/// Validate policies and print their digest and IDs.
///
/// Nothing is changed, and the node need not be running. An error gives the file, the line and the
/// fix. A warning names each group that no caller can be in. The groups are compared with the
/// members of the running node and, with --config, with its identity providers. Another names each
/// `forbid` that stops a shared door although it has an exception for users, or that a name at
/// a peer evades.
///
///   cmtpd policy check
///   cmtpd policy check ./new-policies && cp ./new-policies/*.cedar /var/lib/cmtpd/policies/
///   cmtpd policy check --config /etc/cmtpd.toml --json | jq -r .digest
///
/// Exit codes: 0 if the policies are valid; 1 if a node would reject them; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Check {
    #[command(flatten)]
    source: PolicySource,
    #[command(flatten)]
    output: Output,
}

/// Show whether a request is allowed, and by which policies.
///
/// This does not check a token's scope. The node rejects a request outside the scope before it
/// evaluates policies. If the node is running, a member's groups are included.
///
///   cmtpd policy explain --as ada --target 0xSW:docs:1
///   cmtpd policy explain --user api_key/billing --group api_key/orders --target orders/v1/orders --write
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
struct Explain {
    #[command(flatten)]
    source: PolicySource,
    /// DID of the caller, or a member's name.
    #[arg(long = "as", value_name = "NAME|DID", value_parser = Who::parse, required_unless_present = "user")]
    principal: Option<Who>,
    /// User of the HTTPS listener or a shared door, such as corp/ada, api_key/billing or anonymous.
    #[arg(long, value_name = "ID", value_parser = user, conflicts_with_all = ["principal", "granted"])]
    user: Option<String>,
    /// Peer that forwards the request. --group and --attribute are then what that peer attests.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["user", "granted"])]
    peer: Option<String>,
    /// Path or target of the request, such as orders/v1/orders/7 or 0xSW:0x001:color.
    #[arg(long, value_parser = target)]
    target: Fqmn,
    /// The request is a write, such as a POST.
    #[arg(long)]
    write: bool,
    /// Additional group of the caller; may be repeated. A --user has only these groups.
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

impl Policy {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        match self.command {
            Command::Allow(allow) => allow.run().map(|()| ExitCode::SUCCESS),
            Command::Check(check) => check.run(),
            Command::Explain(explain) => explain.run(),
        }
    }
}

impl Check {
    fn run(self) -> anyhow::Result<ExitCode> {
        let Loaded { policies, file_error, .. } = self.source.load()?;
        if let Some(error) = file_error {
            return Err(error);
        }
        let ids: Vec<&str> = policies.ids().collect();
        let digest = policies.digest().to_string();
        let data = &self.source.data;
        let config = data.has_config().then(|| data.config()).transpose()?;
        let has_local = policies.groups().any(|group| !group.contains('/'));
        let team = if has_local { team::fetch_if_possible(&data.directory()?) } else { None };
        let warning = |group: &str| group_warning(group, config.as_ref(), team.as_deref());
        let public = data.path().map(|data| ApiKeyFile::apis_in_node(&data)).unwrap_or_default();
        let warnings: Vec<String> = policies
            .groups()
            .filter_map(warning)
            .chain(door_warnings(&policies, &public))
            .chain(name_warnings(&policies))
            .collect();
        if self.output.is_json() {
            let result =
                json!({ "good": true, "digest": digest, "policies": ids, "warnings": warnings });
            print_json(&result)?;
            return Ok(ExitCode::SUCCESS);
        }
        let policies = if ids.len() == 1 { "policy" } else { "policies" };
        print_line(format_args!("good: {} {policies}, digest {digest}", ids.len()))?;
        ids.iter().try_for_each(|id| print_line(format_args!("  {id}")))?;
        if ids.is_empty() {
            note("a node with no policies denies every request");
        }
        for warning in warnings {
            note(format_args!("warning: {warning}"));
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Explain {
    fn run(mut self) -> anyhow::Result<ExitCode> {
        if self.write && !self.target.is_write() {
            let written = Fqmn::parse_target(&self.target.target().replacen(':', "W:", 1));
            self.target =
                written.with_context(|| format!("--write: {} has no write form", self.target))?;
        }
        let mut subject = Subject {
            groups: self.group.iter().cloned().collect(),
            attributes: self.attribute.iter().cloned().collect(),
        };
        subject.check()?;
        let Loaded { policies, peers, .. } = self.source.load()?;
        let team = team::fetch_if_possible(&self.source.data.directory()?);
        let (is_team_known, team) = (team.is_some(), team.unwrap_or_default());
        let is_removed =
            |key| team.iter().any(|it| it.did == key && it.state == MemberState::Removed);
        let Some(who) = &self.principal else {
            let mut user = DoorUser::with_id(self.user.clone().unwrap_or_default());
            if is_removed(user_key(&user.id)) {
                return self.print_removed("user");
            }
            (user.groups, user.attributes) = (subject.groups, subject.attributes);
            let (has_groups, user) = (!user.groups.is_empty(), User::new(user)?);
            let code = self.print(
                &policies,
                &policies,
                |it| policies.decide_user(&user, it).into(),
                false,
            )?;
            if code != ExitCode::SUCCESS && !has_groups {
                note(
                    "this user has no groups here; pass each with --group, as `cmtpd api-key list` or the user's token has it",
                );
            }
            return Ok(code);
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
            let question = Question {
                principal,
                subject: &subject,
                granted: self.granted,
                target: &self.target,
            };
            let peers = self.source.peers(peers)?;
            return self.explain_forwarded(name, &peers, policies, &question, is_team_known);
        }
        subject.groups.extend(member.into_iter().flat_map(|it| it.groups.clone()));
        let question =
            Question { principal, subject: &subject, granted: self.granted, target: &self.target };
        self.print(
            &policies,
            &policies,
            |target| policies.decide(&Question { target, ..question }).into(),
            is_team_known,
        )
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
        let peer = peers.peers().iter().find(|peer| peer.name == name);
        let peer =
            peer.with_context(|| format!("there is no peer {name}; see `cmtpd peer list`"))?;
        if peer.scope()?.admit(&self.target).is_err() {
            let option = if self.target.is_write() { "--write" } else { "--read" };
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
        self.print(own.policies(), peers.policies(), decide, is_team_known)
    }

    /// Returns whether the configuration or a door's policy shows that the target is an API's.
    fn is_api(&self, policies: &Policies) -> anyhow::Result<bool> {
        let name = self.target.target().split(':').nth(1);
        let routes = self.source.data.config()?.routes;
        let routed = routes.iter().filter_map(|it| match it.service() {
            Destination::Http(http) => http.api(),
            _ => None,
        });
        Ok(routed
            .chain(policies.doors().iter().map(|it| &it.api))
            .any(|api| Some(api.as_str()) == name))
    }

    /// Prints the result of `decide`, whose permits are in `permits`.
    fn print(
        &self,
        policies: &Policies,
        permits: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
        is_team_known: bool,
    ) -> anyhow::Result<ExitCode> {
        let mut decision = decide(&self.target);
        let readings = Readings::of_target(&self.target).filter(|_| decision.is_allowed);
        let reading = readings.and_then(|it| it.denied(&self.target, permits, &decide));
        // Only an API has readings. A door serves nothing else, and a forwarder assumes one.
        let is_api = self.user.is_some()
            || ForwardedTarget::is_opcode(self.target.opcode())
            || self.is_api(policies)?;
        if let Some((_, denied)) = reading.as_ref().filter(|_| is_api) {
            decision = Arc::clone(denied);
        }
        let reading = reading.map(|(reading, _)| reading.to_string());
        let is_judged = is_judged(&self.target);
        let (action, resource) = (Action::of(&self.target), PolicyName::of(&self.target));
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
        if decision.is_allowed && self.target.opcode() == Opcode::R {
            lines.push(
                "the target that the name resolves to must also be allowed; explain it separately"
                    .into(),
            );
        }
        self.output.print(&result, lines.join("\n  "))?;
        Ok(if decision.is_allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Returns a warning if no caller can be in `group`. `config` and `team` are `None` if unknown.
fn group_warning(
    group: &str,
    config: Option<&Config>,
    team: Option<&[ListedMember]>,
) -> Option<String> {
    let cause = match group.split_once('/') {
        None if team?.iter().any(|member| member.groups.contains(group)) => return None,
        None => format!(
            "no member or invitation has this group (see `cmtpd member`), and an identity provider's groups \
             are named like {:?}",
            format!("ISSUER/{group}")
        ),
        // Each door has its own API keys.
        Some((DoorUser::API_KEY, _)) => return None,
        Some((name, local)) => {
            let oidc = config?.issuers.iter().find(|issuer| issuer.name == name);
            match (oidc, config?.irma.iter().find(|irma| irma.name == name)) {
                (None, None) => format!("the configuration has no [[issuer]] named {name:?}"),
                (Some(issuer), _) if issuer.groups.is_none() => {
                    format!("the [[issuer]] named {name:?} does not set `groups`")
                }
                (_, Some(irma)) if !irma.groups.contains_key(local) => {
                    format!("the [[issuer]] named {name:?} has no {local:?} in `groups`")
                }
                _ => return None,
            }
        }
    };
    Some(format!("no caller can be in Group::{group:?}: {cause}"))
}

fn target(text: &str) -> Result<Fqmn, String> {
    if let Some(url) = ApiUrl::parse(text).map_err(|error| error.to_string())? {
        return Ok(url.target(false).clone());
    }
    let expected = "expected an API's name and a path, such as orders/v1/orders/7, or a target such as 0xS:echo";
    Fqmn::parse_target(text).map_err(|error| format!("{error}; {expected}"))
}

fn user(text: &str) -> Result<String, &'static str> {
    let expected = "expected ISSUER/SUB, api_key/NAME or anonymous";
    DoorUser::is_id(text).then(|| text.to_owned()).ok_or(expected)
}

fn attribute(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').ok_or("expected NAME=VALUE, such as country=ch")?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}

/// The exit code of a usage error. 1 would mean that the request is denied.
const USAGE: u8 = 2;
