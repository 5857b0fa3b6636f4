//! `cmtpd member`.

mod user;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::{Args, Subcommand};
use cmtp_base::{clock, entropy};
use cmtp_client::program::table;
use cmtp_client::{PrintableJson, Request, printable, text};
use cmtp_codec::session::Message;
use cmtp_codec::team::{self as messages, Changed, Invitation, ListedMember, MemberState};
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::{binding, limits};
use serde_json::json;

use crate::amounts::{span, time};
use crate::data::Data;
use crate::operator::{self, Operator};
use crate::output::Output;
use crate::root::Root;
use crate::team::{self, Who};
use crate::terminal::{note, print_line};

/// Manage the node's team: members, their groups, and invitations.
///
/// A member is a persona with a name and groups. Policies refer to a group as Group::"editors", and
/// see each change at once. The node must be running. In a cluster, use any machine.
///
///   cmtpd member invite ada --group editors
///   cmtpd member add ci did:key:z6Mk… --group builds
///   cmtpd member list
///   cmtpd member remove ada
///
/// Every change is journalled. Names are not in the public log, and `cmtpd erase --name` erases one.
///
/// Exit codes: 0 on success; 1 if the node rejects the change; 2 for a usage error; 3 if no node is
/// running on the data directory.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Member {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Add(Add),
    Invite(Invite),
    List(List),
    Remove(Remove),
}

/// Add a member, or replace a member's name and groups.
///
/// This also lets a removed persona or user log in again.
///
///   cmtpd member add ada did:key:z6Mk… --group editors --group staff
///   cmtpd member add ada --group staff      # ada is no longer in editors
///   cmtpd member add corp/ada               # a removed user can log in again
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Add {
    #[command(flatten)]
    profile: Profile,
    /// DID of the persona, as printed by `cmtp id show` [default: that of the member with this name]
    #[arg(value_parser = text::did)]
    did: Option<PublicKey>,
    /// Use the DID although the team lists it under another name.
    #[arg(long, requires = "did")]
    replace: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Create a one-time invitation, and print it.
///
/// The first persona that passes it to `cmtp login --invite` becomes a member, so send it over a
/// private channel. The node does not store it. `cmtpd member remove NAME` cancels it.
///
///   cmtpd member invite ada --group editors
///   cmtpd member invite grace --ttl 1h --json
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Invite {
    #[command(flatten)]
    profile: Profile,
    /// Lifetime of the invitation, at most 90d.
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = lifetime)]
    ttl: u64,
    #[command(flatten)]
    node: NodeArgs,
}

/// List members, invitations and removed personas.
///
///   cmtpd member list
///   cmtpd member list --json | jq -r 'select(.state == "active").name'
///
/// --json prints one object per line, with times in seconds since 1970.
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct List {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// Remove a member, or cancel an invitation.
///
/// The node ends the persona's sessions, tokens and streams, and rejects its logins until you add it
/// again. A DID need not be a member's.
///
/// For the user of an identity provider, as `cmtpd sessions` shows it, this removes each of their
/// personas, and blocks new logins and their calls through the gateway or a shared door.
///
///   cmtpd member remove ada
///   cmtpd member remove corp/ada
///   cmtpd member remove did:key:z6Mk…
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Remove {
    /// Name, DID, or a user such as corp/ada.
    #[arg(value_name = "NAME|DID", value_parser = who)]
    who: Who,
    #[command(flatten)]
    node: NodeArgs,
}

/// A member's name and groups.
#[derive(Args)]
struct Profile {
    /// Name that operators and auditors see: one word, such as ada or ada@example.org.
    #[arg(value_parser = name)]
    name: String,
    /// Group for policies; may be repeated, or be a list with commas.
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',',
        value_parser = |it: &str| messages::check_group(it).map(|()| it.to_owned()))]
    groups: Vec<String>,
}

/// The flags of every command that changes the team.
#[derive(Args)]
struct NodeArgs {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    root: Root,
    #[command(flatten)]
    output: Output,
}

impl Member {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let directory = match &self.command {
            Command::Add(Add { node, .. })
            | Command::Invite(Invite { node, .. })
            | Command::Remove(Remove { node, .. }) => node.data.directory()?,
            Command::List(list) => list.data.directory()?,
        };
        if !operator::is_running(&directory)? {
            return Ok(ExitCode::from(operator::NO_NODE));
        }
        match self.command {
            Command::Add(add) => add.run(&directory),
            Command::Invite(invite) => invite.run(&directory),
            Command::List(list) => list.run(&directory),
            Command::Remove(remove) => remove.run(&directory),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Add {
    fn run(self, directory: &Path) -> anyhow::Result<()> {
        let Profile { name, groups } = self.profile;
        if let Some(name) = user::id(&name, &fetch(directory)?) {
            ensure!(
                self.did.is_none() && groups.is_empty(),
                "a user has no DID, and gets groups from the identity provider"
            );
            return user::unblock(&self.node, directory, &name);
        }
        let persona = match self.did {
            Some(did) => check_known(&fetch(directory)?, did, &name, self.replace).map(|()| did)?,
            None => {
                let mut members = fetch(directory)?;
                members.retain(|it| it.state == MemberState::Active);
                Who::Name(name.clone()).resolve(&members)?
            }
        };
        let request = messages::Add {
            persona,
            name,
            groups: groups.into_iter().collect(),
            update: self.did.is_none(),
        };
        let Changed { entry, groups } = self.node.send(directory, binding::TEAM_ADD, &request)?;
        let text = format!("{} is a member, in {}", printable(&request.name), listed(&groups));
        let result = json!({ "name": request.name, "did": persona.to_string(), "groups": groups, "entry": entry });
        self.node.print(&result, &text)
    }
}

impl Invite {
    fn run(self, directory: &Path) -> anyhow::Result<()> {
        let mut seed = [0; 32];
        entropy::fill(&mut seed)?;
        let (invitation, Profile { name, groups }) = (Invitation::from_seed(seed)?, self.profile);
        let request = messages::Invite {
            invitation: invitation.public(),
            name,
            groups: groups.into_iter().collect(),
            seconds: self.ttl,
        };
        let Changed { entry, groups } =
            self.node.send(directory, binding::TEAM_INVITE, &request)?;
        let secret = invitation.secret();
        note(format_args!(
            "{} can join {} once within {}, with the invitation in a file: cmtp login cmtp://{}@HOST --invite @FILE",
            printable(&request.name),
            if groups.is_empty() { "the team".to_owned() } else { listed(&groups) },
            span(self.ttl),
            self.node.data.existing_keys()?.public(),
        ));
        let result =
            json!({ "name": request.name, "invitation": secret, "groups": groups, "entry": entry });
        self.node.print(&result, &secret)
    }
}

impl List {
    fn run(self, directory: &Path) -> anyhow::Result<()> {
        let mut members = fetch(directory)?;
        members.sort_by(|a, b| (&a.name, a.since).cmp(&(&b.name, b.since)));
        if self.output.is_json() {
            return members.iter().try_for_each(|it| print_line(PrintableJson(&json!(it))));
        }
        if members.is_empty() {
            return print_line("no members; invite one with: cmtpd member invite NAME");
        }
        let header = ["NAME", "STATE", "GROUPS", "DID"].map(str::to_owned);
        print_line(table([header].into_iter().chain(members.iter().map(row))).trim_end())
    }
}

impl Remove {
    fn run(self, directory: &Path) -> anyhow::Result<()> {
        let members = fetch(directory)?;
        if let Who::Name(name) = &self.who
            && let Some(id) = user::id(name, &members)
        {
            return user::remove(&self.node, directory, &id);
        }
        let persona = self.who.resolve(&members)?;
        let member = members.iter().find(|it| it.did == persona);
        // The request has only the DID, so that the name is not journalled again.
        let changed =
            self.node.send(directory, binding::TEAM_REMOVE, &messages::Remove { persona })?;
        let name = member.and_then(|it| it.name.as_deref());
        let shown = name.map_or_else(|| persona.to_string(), printable);
        let (kind, text) = match member.map(|it| it.state) {
            Some(MemberState::Invited) => {
                ("invitation", format!("cancelled the invitation of {shown}"))
            }
            None => (
                "persona",
                format!(
                    "blocked {shown}, which was no member; if you meant a member, check `cmtpd member list`"
                ),
            ),
            _ => (
                "persona",
                format!("removed {shown}: sessions and streams have ended, and logins are blocked"),
            ),
        };
        let result = json!({ "name": name, "did": persona.to_string(), "kind": kind, "entry": changed.entry });
        self.node.print(&result, &text)
    }
}

impl NodeArgs {
    fn send(&self, directory: &Path, target: &str, body: &impl Message) -> anyhow::Result<Changed> {
        body.check().map_err(|rule| anyhow!(rule))?;
        let request = Request::new(Fqmn::parse(target)?).body(body.to_bytes()).valid_for(TIMEOUT);
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let operator = Operator::root(directory, &self.root, 1).await?;
            let response = operator.send(request).await;
            operator.close().await;
            Ok(Changed::from_bytes(&response?)?)
        })
    }

    fn print(&self, result: &serde_json::Value, text: &str) -> anyhow::Result<()> {
        if self.output.is_json() { print_line(PrintableJson(result)) } else { print_line(text) }
    }
}

/// Rejects a DID that the team lists under another name, unless `may_replace`. Says what changes.
fn check_known(
    team: &[ListedMember],
    did: PublicKey,
    name: &str,
    may_replace: bool,
) -> anyhow::Result<()> {
    let Some(known) = team.iter().find(|it| it.did == did) else { return Ok(()) };
    let (is_removed, is_same) =
        (known.state == MemberState::Removed, known.name.as_deref() == Some(name));
    let old =
        known.name.as_deref().map_or_else(|| "a persona without a name".to_owned(), printable);
    let state = if is_removed {
        "was removed".to_owned()
    } else {
        format!("is in {}", listed(&known.groups))
    };
    let is_only_blocked = is_removed && known.name.is_none();
    if !(is_same || may_replace || is_only_blocked) {
        bail!(
            "this DID belongs to {old}, who {state}; to make it {}, pass --replace",
            printable(name)
        );
    }
    if is_removed || !is_same {
        note(format_args!("replacing {old}, who {state}"));
    }
    Ok(())
}

fn who(typed: &str) -> anyhow::Result<Who> {
    if user::is_meant(typed) {
        return Ok(Who::Name(text::user(typed)?));
    }
    Who::parse(typed)
}

fn fetch(directory: &Path) -> anyhow::Result<Vec<ListedMember>> {
    team::fetch(directory)?.ok_or_else(|| anyhow!("the node has stopped"))
}

fn row(member: &ListedMember) -> [String; 4] {
    let (state, last) = match (member.state, member.ends) {
        (_, Some(ends)) if ends <= clock::now_seconds() => {
            ("expired", format!("(since {})", time(ends)))
        }
        (_, Some(ends)) => ("invited", format!("(until {})", time(ends))),
        (MemberState::Active, _) => ("active", member.did.to_string()),
        _ => ("removed", member.did.to_string()),
    };
    let name = member.name.as_deref().map_or_else(|| "-".to_owned(), printable);
    let groups = Vec::from_iter(member.groups.iter().map(String::as_str)).join(",");
    [name, state.to_owned(), if groups.is_empty() { "-".to_owned() } else { groups }, last]
}

fn listed(groups: &BTreeSet<String>) -> String {
    match Vec::from_iter(groups.iter().map(String::as_str)).join(", ") {
        none if none.is_empty() => "no group".to_owned(),
        groups => groups,
    }
}

fn name(typed: &str) -> anyhow::Result<String> {
    if user::is_meant(typed) {
        return Ok(text::user(typed)?);
    }
    let name = text::name(typed);
    messages::check_name(&name).map_err(|rule| anyhow!(rule))?;
    Ok(name)
}

fn lifetime(typed: &str) -> Result<u64, text::BadDuration> {
    text::seconds(typed, limits::INVITATION_LIFETIME_MAX)
}

/// Time allowed for the node to make the change durable.
const TIMEOUT: Duration = Duration::from_secs(30);
