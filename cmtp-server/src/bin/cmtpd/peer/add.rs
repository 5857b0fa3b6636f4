//! `cmtpd peer add` and `cmtpd peer set`.

use anyhow::{bail, ensure};
use clap::Args;
use cmtp_client::{NodeUrl, text};
use cmtp_codec::mesh::{PeerList, PeerSettings};
use cmtp_codec::team::check_group;
use cmtp_codec::{Pattern, PublicKey};
use cmtp_server_node::peer_files::{read_peers, remove_peer, write_peer};
use cmtp_spec::limits;
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::peer::apply::LocalNode;
use crate::peer::{advice, policies};
use crate::terminal::note;

/// Add a peer that this node calls, that calls this node, or both.
///
/// To call a peer, give its URL with its DID, and list the --callers that may use it. The command
/// also writes a policy for them, peer-NAME.cedar in the node's policy directory.
///
///   cmtpd peer add bank cmtp://did:key:z6MkB…@bank.example --callers buyers --vouch buyers
///
/// To serve a peer, give its DID and the targets that its callers may use. The command also writes
/// the peer's own policy, DATA/peers/NAME/permit.cedar. None of the node's other `permit` policies
/// apply to forwarded calls, but all `forbid` policies do. A route needs `peers = true`.
///
///   cmtpd peer add shop did:key:z6MkA… --read 'rates/**' --write 'pay/**' --group buyers
///
/// Every option that takes a group, a name or a pattern may be repeated.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Add {
    /// Local name of the peer: lower-case letters, digits and hyphens. Callers write @NAME/.
    #[arg(value_parser = super::name)]
    name: String,
    /// The peer's DID, or `cmtp://DID@HOST[:PORT]` to call it. For a cluster, list hosts with commas.
    #[arg(value_name = "DID|URL", value_parser = Location::parse)]
    peer: Location,
    #[command(flatten)]
    options: Options,
    /// Replace the settings of the peer with this name or DID. Policy files that you added remain.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// The settings of a peer.
#[derive(Args)]
struct Options {
    /// Group or DID that may call the peer through this node.
    #[arg(long, value_name = "GROUP|DID", value_delimiter = ',', value_parser = caller)]
    callers: Vec<String>,
    /// Group whose membership this node attests to the peer [default: none]
    #[arg(long, value_name = "GROUP", value_delimiter = ',', value_parser = group)]
    vouch: Vec<String>,
    /// Attribute of a caller whose value this node attests to the peer [default: none]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = word)]
    vouch_attribute: Vec<String>,
    /// Targets that the peer's callers may read here.
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    read: Vec<String>,
    /// Targets that the peer's callers may write here, such as pay/v1/** or, with the read opcode, 0xS:pay:**.
    #[arg(long, value_name = "PATTERN", value_parser = pattern)]
    write: Vec<String>,
    /// Serve only callers for whom the peer attests this group [default: all of its callers]
    #[arg(long, value_name = "GROUP", value_delimiter = ',', value_parser = group)]
    group: Vec<String>,
    /// Bytes that the peer may add to the journal in a day, such as 10GB [default:
    /// limits.address-journal-max]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    journal_max: Option<u64>,
}

/// Change some settings of a peer, and keep the others.
///
/// An option replaces its whole list. To empty a list, use `cmtpd peer add --replace`.
///
///   cmtpd peer set bank --address bank.example:4500
///   cmtpd peer set shop --write 'pay/**' --write 'refunds/**'
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Set {
    /// Name of the peer.
    #[arg(value_parser = super::name)]
    name: String,
    /// Address at which to call the peer. For a cluster, list hosts with commas.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = NodeUrl::of_node)]
    address: Option<NodeUrl>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// A peer's identity, and its address if this node calls it.
#[derive(Clone)]
struct Location {
    did: PublicKey,
    address: Option<String>,
}

impl Set {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let Self { name, address, mut options, data, output } = self;
        let peers = read_peers(&data.directory()?)?;
        let old = super::find(&peers, &name)?;
        ensure!(
            address
                .as_ref()
                .is_none_or(|url| url.did.is_none_or(|did| did == old.did) && url.path.is_empty()),
            "--address takes only hosts and ports; for another DID, use `cmtpd peer add --replace`"
        );
        let keep = |list: &mut Vec<String>, old: Vec<&String>| {
            if list.is_empty() {
                list.extend(old.into_iter().cloned());
            }
        };
        keep(&mut options.callers, old.callers.iter().collect());
        keep(&mut options.vouch, old.vouch.iter().collect());
        keep(&mut options.vouch_attribute, old.vouch_attributes.iter().collect());
        keep(&mut options.read, old.read.iter().collect());
        keep(&mut options.write, old.write.iter().collect());
        options.journal_max = options.journal_max.or(old.journal_max);
        let address = address.map(|url| url.authority()).or_else(|| old.address.clone());
        let calls = [&options.callers, &options.vouch, &options.vouch_attribute];
        ensure!(
            address.is_some() || calls.iter().all(|list| list.is_empty()),
            "this node does not call {name} yet; also pass --address"
        );
        let keeps_permit =
            options.group.is_empty() && !(old.read.is_empty() && old.write.is_empty());
        Add { name, peer: Location { did: old.did, address }, options, replace: true, data, output }
            .apply(keeps_permit)
    }
}

impl Add {
    pub(super) fn run(self) -> anyhow::Result<()> {
        self.apply(false)
    }

    /// Writes the settings. With `keeps_permit`, the peer's own policy stays as it is.
    fn apply(self, keeps_permit: bool) -> anyhow::Result<()> {
        self.check_roles()?;
        let own = self.data.keys()?.public();
        ensure!(
            self.peer.did != own,
            "{own} is this node's own DID; get the peer's DID from its operator, who prints it with `cmtpd did`"
        );
        let node = LocalNode::open(&self.data)?;
        let peers = read_peers(&node.data)?;
        let old = self.replaced(&peers)?;
        let mut peer = self.settings(old);
        if let Some(old) = old.filter(|_| keeps_permit) {
            peer.policies.clone_from(&old.policies);
        }

        // Validate everything before the first file changes.
        let others = peers.peers().iter().filter(|other| Some(*other) != old);
        PeerList::new(others.chain([&peer]).cloned().collect())?;
        policies::check(&peer.policy_files()?)?;
        let callers_file = policies::CallersFile::prepare(&node, &peer)?;

        let renamed = old.map(|old| old.name.as_str()).filter(|name| *name != peer.name);
        if let Some(name) = renamed {
            owner::in_policy_folder(&node.config, || {
                policies::remove_callers_file(&node.config.policy_folder(), name)
            })?;
            remove_peer(&node.data, name)?;
        }
        write_peer(&node.data, &peer)?;
        owner::in_policy_folder(&node.config, || callers_file.write())?;
        let names: Vec<_> = renamed.into_iter().chain([peer.name.as_str()]).collect();
        let effect = node.apply(&names)?;

        let warnings = advice::warnings(&peer, &node);
        let PeerSettings { name, did, address, .. } = &peer;
        let result = json!({
            "name": name, "did": did.to_string(), "address": address, "replaced": old.is_some(),
            "applied": effect.is_applied(), "warnings": warnings,
        });
        let verb = if old.is_some() { "replaced" } else { "added" };
        self.output.print(&result, format_args!("{verb} {name}; {effect}"))?;
        warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
        advice::note(&peer, &peers).into_iter().for_each(note);
        Ok(())
    }

    /// Rejects options that would have no effect.
    fn check_roles(&self) -> anyhow::Result<()> {
        for pattern in &self.options.write {
            let read_form = text::value(pattern).replacen("W:", ":", 1);
            ensure!(
                Pattern::parse(text::value(pattern)).is_ok() || Pattern::parse(&read_form).is_err(),
                "a pattern has the read opcode, also for writes; use --write '{read_form}'"
            );
        }
        let calls = [&self.options.callers, &self.options.vouch, &self.options.vouch_attribute];
        ensure!(
            self.peer.address.is_some() || calls.iter().all(|list| list.is_empty()),
            "--callers, --vouch and --vouch-attribute are for a peer that this node calls; give its URL: cmtp://{}@HOST",
            self.peer.did
        );
        ensure!(
            self.is_served()
                || (self.options.group.is_empty() && self.options.journal_max.is_none()),
            "--group and --journal-max are for a peer that calls this node; add --read or --write"
        );
        Ok(())
    }

    const fn is_served(&self) -> bool {
        !self.options.read.is_empty() || !self.options.write.is_empty()
    }

    /// Returns the existing peer with the same name or DID, if it may be replaced.
    fn replaced<'a>(&self, peers: &'a PeerList) -> anyhow::Result<Option<&'a PeerSettings>> {
        let mut same =
            peers.peers().iter().filter(|it| it.name == self.name || it.did == self.peer.did);
        match (same.next(), same.next()) {
            (Some(first), Some(second)) => bail!(
                "the name belongs to one peer and the DID to another ({} and {}); remove one with `cmtpd peer remove`",
                first.name,
                second.name
            ),
            (Some(PeerSettings { name, did, .. }), None) if !self.replace => bail!(
                "{name} is already a peer, with the DID {did}; to change some settings, use `cmtpd peer set`; to replace all, pass --replace"
            ),
            (old, _) => Ok(old),
        }
    }

    fn settings(&self, old: Option<&PeerSettings>) -> PeerSettings {
        let mut peer = PeerSettings::new(&self.name, self.peer.did);
        let patterns = |list: &[String]| list.iter().map(|it| text::value(it).to_owned()).collect();
        peer.address.clone_from(&self.peer.address);
        peer.callers = self.options.callers.iter().cloned().collect();
        peer.vouch = self.options.vouch.iter().cloned().collect();
        peer.vouch_attributes = self.options.vouch_attribute.iter().cloned().collect();
        (peer.read, peer.write) = (patterns(&self.options.read), patterns(&self.options.write));
        peer.journal_max = self.options.journal_max;
        if let Some(old) = old {
            // Dropping an operator's `forbid` would widen the peer's rights.
            peer.policies.clone_from(&old.policies);
            peer.keys = old.keys.clone().filter(|_| old.did == peer.did);
        }
        peer.policies.remove(policies::PERMIT_FILE);
        if self.is_served() {
            peer.policies
                .insert(policies::PERMIT_FILE.to_owned(), policies::permit(&self.options.group));
        }
        peer
    }
}

impl Location {
    fn parse(typed: &str) -> anyhow::Result<Self> {
        if !typed.contains(['@', '/']) && typed.contains("did:") {
            return Ok(Self { did: text::did(typed)?, address: None });
        }
        let url = NodeUrl::of_node(typed)?;
        let Some(did) = url.did.filter(|_| !url.is_fleet) else {
            bail!("expected the peer's DID, alone or in a URL such as cmtp://did:key:z6Mk…@HOST");
        };
        ensure!(url.path.is_empty(), "a peer's URL has no target; remove /{}", url.path);
        Ok(Self { did, address: Some(url.authority()) })
    }
}

fn caller(typed: &str) -> anyhow::Result<String> {
    if typed.contains("did:") { Ok(text::did(typed)?.to_string()) } else { group(typed) }
}

/// Parses the name of a team's group, or of an identity provider's, which contains a slash.
fn group(typed: &str) -> anyhow::Result<String> {
    let group = word(typed)?;
    if !group.contains('/') {
        check_group(&group).map_err(anyhow::Error::msg)?;
    }
    Ok(group)
}

fn word(typed: &str) -> anyhow::Result<String> {
    let word = text::value(typed);
    ensure!(
        (1..=limits::ATTRIBUTE_MAX).contains(&(word.len() as u64))
            && !word.contains(char::is_control),
        "expected a name of 1 to {} bytes",
        limits::ATTRIBUTE_MAX
    );
    Ok(word.to_owned())
}

fn size(typed: &str) -> Result<u64, &'static str> {
    text::number(typed).ok().filter(|bytes| *bytes > 0).map_or_else(|| text::size(typed), Ok)
}

fn pattern(typed: &str) -> Result<String, text::BadPattern> {
    text::pattern(text::value(typed)).map(Into::into)
}
