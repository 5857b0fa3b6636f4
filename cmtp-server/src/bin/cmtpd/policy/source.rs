//! The source of the policies: a directory, or the journal of a cluster.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::Args;
use cmtp_client::policy::{IS_BUILT_IN, Policies, passed_over};
use cmtp_codec::mesh::PeerList;
use cmtp_server::cluster::AccessSettings;
use cmtp_server_node::peer_files::{PEERS, read_peers};

use crate::data::Data;
use crate::owner;
use crate::terminal::note;

/// The location of the policies.
#[derive(Args)]
pub(super) struct PolicySource {
    /// Directory of policies [default: the node's policy directory, or a cluster's policies in force]
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(super) data: Data,
}

/// The policies that a command examines.
pub(super) struct Loaded {
    pub(super) policies: Policies,
    /// The peers in force, if the policies are a cluster's.
    pub(super) peers: Option<PeerList>,
    /// The error in a member's own policy files, which are not in force.
    pub(super) file_error: Option<anyhow::Error>,
}

impl PolicySource {
    /// [CLU-49] Loads the policies. On a member, prints a note if its files are not those in force.
    pub(super) fn load(&self) -> anyhow::Result<Loaded> {
        ensure!(
            IS_BUILT_IN,
            "this cmtpd was built without policies; rebuild it with the feature `cedar`"
        );
        let (directory, in_force) = match &self.directory {
            Some(directory) => (directory.clone(), None),
            None => (self.data.policies()?, AccessSettings::read(&self.data.directory()?)?),
        };
        let Some(AccessSettings { policies, peers, is_from_leader, .. }) = in_force else {
            let read = || read(&directory);
            let policies = match &self.directory {
                Some(directory) => owner::as_owner_of(directory, read)?,
                None => owner::in_policy_folder(&self.data.config()?, read)?,
            };
            return Ok(Loaded { policies, peers: None, file_error: None });
        };
        if !is_from_leader {
            note(
                "warning: no leader was reached, so these are the policies in this member's journal, which may be behind",
            );
        }
        // Joining does not create the directory.
        let files = directory.exists().then(|| read(&directory));
        if files
            .as_ref()
            .is_some_and(|it| !it.as_ref().is_ok_and(|it| it.note() == policies.note()))
        {
            note(format_args!(
                "warning: the files in {} differ from the cluster's policies in force, which are used here; to examine \
                 the files, pass that directory; to put them in force, run `cmtpd cluster apply`",
                directory.display()
            ));
        }
        Ok(Loaded { policies, peers: Some(peers), file_error: files.and_then(Result::err) })
    }

    /// Returns a cluster's peers `in_force`, or else those in the data directory.
    pub(super) fn peers(&self, in_force: Option<PeerList>) -> anyhow::Result<PeerList> {
        let data = self.data.directory()?;
        let files = read_peers(&data);
        let Some(in_force) = in_force else { return Ok(files?) };
        let directory = data.join(PEERS);
        if directory.exists() && !files.is_ok_and(|it| it.to_note() == in_force.to_note()) {
            note(format_args!(
                "warning: the files in {} differ from the cluster's peers in force, which are used here; to put the \
                 files in force, run `cmtpd cluster apply`",
                directory.display()
            ));
        }
        Ok(in_force)
    }
}

fn read(directory: &Path) -> anyhow::Result<Policies> {
    ensure!(
        directory.is_dir(),
        "there is no directory {}; start the node once to create it, or pass one: cmtpd policy … DIR",
        directory.display()
    );
    for file in passed_over(directory)? {
        note(format_args!("{file} is skipped: the name of a policy file must end in .cedar"));
    }
    let policies = Policies::load(directory)?;
    policies.check(&Policies::none()).map_err(|error| error.in_folder(directory))?;
    Ok(policies)
}
