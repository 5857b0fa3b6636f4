//! `cmtpd policy allow`.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use cmtp_client::policy::{Action, IS_BUILT_IN, Policies, read_policy_folder};
use cmtp_client::text;
use cmtp_codec::http::ApiName;
use cmtp_codec::{Digest, Fqmn, PolicyName};
use cmtp_spec::limits;
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::peer::apply::LocalNode;
use crate::peer::policies::write_readable;
use crate::policy::group_warning;
use crate::policy::mcp::McpPath;
use crate::policy::resource::{Resource, implied_by, incomplete_warning};
use crate::team::{self, Who};
use crate::terminal::note;

/// Give a group, a user or a caller access to a target or an API's path, and all below it.
///
/// The command adds an ordinary policy to allow.cedar in the node's policy directory, and waits until
/// a running node has loaded it. Access is read-only (GET, HEAD, OPTIONS, QUERY) unless you pass
/// --write, or a write form such as 0xSW:shop. For a channel, a read is a subscription and a write is a
/// publication. A name from the configuration is permitted together with its target.
///
/// An API key that was created without --group already has access to its whole API. The first policy for an
/// API ends the access that `cmtpd serve --api` gives to all callers on its own machine.
///
///   cmtpd policy allow orders/v1/orders --group api_key/readers
///   cmtpd policy allow orders --group corp/staff --write
///   cmtpd policy allow orders/status --user anonymous
///   cmtpd policy allow tools/mcp/tools/call/search --group api_key/agents --write
///   cmtpd policy allow orders --as did:key:z6Mk… --write
///   cmtpd policy allow 0xS:0x001:greet --as ada
///   cmtpd policy allow greeter.mcom --group editors
///   cmtpd policy allow orders/status --user anonymous --remove
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment, group = ArgGroup::new("who").required(true))]
pub(super) struct Allow {
    /// An API, a path, an FQMN or a name: orders, orders/v1, @bank/pay/v1, 0xE:news or greeter.mcom.
    #[arg(value_name = "TARGET", value_parser = Resource::parse)]
    resource: Resource,
    /// A group: api_key/GROUP for API keys, ISSUER/GROUP for an identity provider's, or a team's.
    #[arg(long, group = "who", value_parser = group)]
    group: Option<String>,
    /// An HTTPS user, such as api_key/billing, corp/ada or anonymous.
    #[arg(long, group = "who", value_name = "ID", value_parser = text::user)]
    user: Option<String>,
    /// A caller who signs requests: a DID, or a member's name.
    #[arg(long = "as", group = "who", value_name = "NAME|DID", value_parser = Who::parse)]
    caller: Option<Who>,
    /// Also allow writes, such as POST and DELETE, WebSockets, MCP's tool calls, publishing, registering
    /// and deploying.
    #[arg(long)]
    write: bool,
    /// Remove the access that `cmtpd policy allow` gave this group, user or caller to exactly this
    /// target. Other policies may still allow it.
    #[arg(long, conflicts_with = "write")]
    remove: bool,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Allow {
    pub(super) fn run(self) -> anyhow::Result<()> {
        ensure!(
            IS_BUILT_IN,
            "this cmtpd was built without policies; rebuild it with the feature `cedar`"
        );
        let node = LocalNode::open(&self.data)?;
        if let Some(user) = self.user.as_ref().filter(|_| !self.remove) {
            node.ensure_authenticates(user)?;
        }
        let team = self.user.is_none().then(|| team::fetch_if_possible(&node.data)).flatten();
        let principal = match (&self.group, &self.caller) {
            (Some(group), _) => format!("principal in Group::{group:?}"),
            (_, Some(who)) => format!(
                "principal == Persona::\"{}\"",
                who.resolve(team.as_deref().unwrap_or_default())?
            ),
            _ => format!("principal == Persona::{:?}", self.user.as_deref().unwrap_or_default()),
        };
        let (target, other_meaning) = self.resource.meanings(&node)?;
        let allows_writes = self.write || target.is_write();
        let permit = Permit { principal: &principal, target: &target };
        // A word may have had its other meaning when it was allowed.
        let earlier = other_meaning
            .as_ref()
            .filter(|_| self.remove)
            .map(|target| Permit { target, ..permit });
        let is_old =
            |line: &str| permit.has_line(line) || earlier.is_some_and(|it| it.has_line(line));
        let implied = if self.remove { Vec::new() } else { implied_by(&target, &node.config)? };
        let added = (!self.remove).then(|| permit.lines(&implied, allows_writes));
        let directory = node.config.policy_folder();
        owner::in_policy_folder(&node.config, || {
            replace_lines(&directory, &node, is_old, added.as_deref())
        })?;
        let (effect, file) = (node.apply_policy(FILE)?, directory.join(FILE));
        let result = json!({ "file": file, "policy": added, "applied": effect.is_applied() });
        let done =
            added.map_or_else(|| "removed from".to_owned(), |policy| format!("{policy}\nis in"));
        self.output.print(&result, format_args!("{done} {}; {effect}", file.display()))?;
        // A node's status lacks its identity providers.
        let config = self.data.has_config().then_some(&node.config);
        let warning = self
            .group
            .filter(|_| !self.remove)
            .and_then(|it| group_warning(&it, config, team.as_deref()));
        let last = implied.last().unwrap_or(&target);
        let unknown = self.resource.warning(&node, last).filter(|_| !self.remove);
        if !self.remove && self.user.is_some_and(|it| it.starts_with("api_key/")) {
            note(
                "this only adds access; to limit a key to it, create the key with a --group that has no other policy",
            );
        }
        let mcp = McpPath::of(&node.config, last).filter(|_| !self.remove);
        let useless = mcp.and_then(|it| it.permit_warning(allows_writes));
        let is_open = |api: &&ApiName| ApiName::in_target(last.target()) == Some(api.as_str());
        let open = node.config.apis_with_own_credentials().into_iter().find(is_open).map(|api| {
            format!("the route of {api} has auth = \"api\", which permits all of it to everyone over HTTPS; only a forbid restricts that")
        });
        warning
            .iter()
            .chain(open.iter().filter(|_| !self.remove))
            .chain(&unknown)
            .chain(incomplete_warning(&target, allows_writes).iter().filter(|_| !self.remove))
            .chain(&useless)
            .for_each(|warning| note(format_args!("warning: {warning}")));
        Ok(())
    }
}

/// The access of one principal to one target, as lines of the file.
#[derive(Clone, Copy)]
struct Permit<'a> {
    principal: &'a str,
    target: &'a Fqmn,
}

impl Permit<'_> {
    /// Returns the target's policy, and a policy for each target that it implies.
    fn lines(self, implied: &[Fqmn], allows_writes: bool) -> String {
        let mut lines = vec![self.policy(self.target, allows_writes)];
        // [PRC-8] No write goes through a name.
        lines.extend(implied.iter().map(|it| self.policy(it, false) + &self.comment()));
        lines.join("\n")
    }

    /// Returns whether this command has written `line` for the permit. A line with other actions is the
    /// operator's own.
    fn has_line(self, line: &str) -> bool {
        let resource = PolicyName::of(self.target);
        let is_direct = |actions| {
            [false, true]
                .into_iter()
                .any(|writes| line == self.policy_of(&resource, actions, writes))
        };
        // A stored line may have `read` and `write`, whatever its opcode.
        is_direct(Action::of_resource(resource.as_str()))
            || is_direct(Action::of_resource("0xS"))
            || line.starts_with(&format!("permit ({}, action ", self.principal))
                && line.ends_with(&self.comment())
    }

    fn policy(self, resource: &Fqmn, allows_writes: bool) -> String {
        let resource = PolicyName::of(resource);
        self.policy_of(&resource, Action::of_resource(resource.as_str()), allows_writes)
    }

    fn policy_of(
        self,
        resource: &PolicyName,
        [read, write]: [Action; 2],
        allows_writes: bool,
    ) -> String {
        let action = if allows_writes {
            format!(r#"in [Action::"{read}", Action::"{write}"]"#)
        } else {
            format!(r#"== Action::"{read}""#)
        };
        format!(
            "permit ({}, action {action}, resource in Fqmn::{:?});",
            self.principal,
            resource.as_str()
        )
    }

    /// Returns the comment by which an implied policy is found, even after its name has changed.
    fn comment(self) -> String {
        format!(" // for {:?}", PolicyName::of(self.target).as_str())
    }
}

/// Removes the old lines from the file, and appends `new`.
fn replace_lines(
    directory: &Path,
    node: &LocalNode,
    is_old: impl Fn(&str) -> bool,
    new: Option<&str>,
) -> anyhow::Result<()> {
    // A directory with only this file would keep the node from writing its default policies.
    let lock = File::open(directory)
        .with_context(|| format!("{}; start the node once to create it", directory.display()))?;
    lock.lock()?;
    // A node does not load a directory with an error. The files that it has in force have none.
    let files = read_policy_folder(directory)?;
    let active = node.status.as_ref().map(|status| &status.settings.policy_files);
    let is_active = |name: &str, text: &[u8]| {
        active.and_then(|all| all.get(name)) == Some(&Digest::of(text).to_string())
    };
    if !files.iter().all(|(name, text)| is_active(name, text)) {
        Policies::of(&files).map_err(|error| error.in_folder(directory))?;
    }
    let path = directory.join(FILE);
    let before = match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => HEADER.to_owned(),
        _ => text::read(&path, limits::POLICY_BYTES_MAX)?,
    };
    let (old, mut lines): (Vec<_>, Vec<_>) = before.lines().partition(|line| is_old(line.trim()));
    ensure!(new.is_some() || !old.is_empty(), "{} has no such policy", path.display());
    // A node opens an API on its own machine to all callers while no policy names it.
    let still_named: Vec<_> = new.unwrap_or_default().lines().filter_map(closing_policy).collect();
    let closing: Vec<_> = old.into_iter().filter_map(closing_policy).collect();
    for policy in &closing {
        if !still_named.contains(policy) && !lines.contains(&policy.as_str()) {
            lines.push(policy);
        }
    }
    lines.extend(new);
    write_readable(directory, FILE, &(lines.join("\n") + "\n"))
}

/// Returns a policy that names the API of the policy `line`, and allows nothing.
fn closing_policy(line: &str) -> Option<String> {
    let (_, resource) = line.rsplit_once("resource in Fqmn::\"0xS:")?;
    let api: ApiName = resource.split([':', '"']).next()?.parse().ok()?;
    Some(format!(
        "permit (principal == Persona::\"anonymous\", action, resource == Fqmn::\"0xS:{api}\") when {{ false }}; {CLOSED}"
    ))
}

fn group(typed: &str) -> anyhow::Result<String> {
    let name = text::name(typed);
    ensure!(
        !name.is_empty() && !name.contains(char::is_control),
        "expected a group such as api_key/readers"
    );
    Ok(name)
}

const FILE: &str = "allow.cedar";
const CLOSED: &str =
    "// Allows nothing. It keeps `cmtpd serve --api` from opening the API to local callers again.";
const HEADER: &str =
    "// `cmtpd policy allow` adds and removes one line for each policy. You may edit this file.\n";
