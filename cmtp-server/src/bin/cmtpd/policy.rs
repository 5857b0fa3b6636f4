//! `cmtpd policy`.

mod allow;
mod doors;
mod explain;
mod mcp;
mod resource;
mod source;
mod target;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use cmtp_codec::http::DoorUser;
use cmtp_codec::team::ListedMember;
use cmtp_server::Config;
use cmtp_server_store::api_keys::ApiKeyFile;
use serde_json::json;

use crate::output::{Output, print_json};
use crate::policy::doors::door_warnings;
pub(crate) use crate::policy::mcp::mcp_warnings;
use crate::policy::source::{Loaded, PolicySource};
use crate::team;
use crate::terminal::{note, print_line};

/// Give callers access to paths, and check or explain the policies.
///
///   cmtpd policy allow orders/v1/orders --group api_key/readers
///   cmtpd policy explain --user api_key/billing --target orders/v1/orders/7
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
    Explain(explain::Explain),
}

/// Validate policies and print their digest and IDs.
///
/// Nothing is changed, and the node need not be running. An error gives the file, the line and the
/// fix. A warning names each group that no caller can be in. The groups are compared with the
/// members of the running node and, with --config, with its identity providers. Another warning names
/// each `forbid` that exempts some users but still blocks the shared door through which they call. A
/// third names each policy with an action that its resource never has, such as `read` for a channel.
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
            .chain(policies.action_warnings().iter().cloned())
            .chain(config.iter().flat_map(|it| mcp_warnings(it, &policies)))
            .collect();
        if self.output.is_json() {
            let result =
                json!({ "good": true, "digest": digest, "policies": ids, "warnings": warnings });
            print_json(&result)?;
            return Ok(ExitCode::SUCCESS);
        }
        let policies = crate::amounts::count(ids.len(), "policy", "policies");
        print_line(format_args!("good: {policies}, digest {digest}"))?;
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
             are named like {:?}; for API keys, use {:?}",
            format!("ISSUER/{group}"),
            format!("api_key/{group}")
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
