//! The `--data` and `--config` flags, which locate a node's data directory.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::Args;
use cmtp_server::cluster::{ClusterError, is_joining};
use cmtp_server::{Config, NodeKeys};

use crate::owner;
use crate::terminal::note;

/// The data directory, given directly or by a configuration file.
#[derive(Args)]
pub(crate) struct Data {
    /// Data directory of the node [default: ~/.local/share/cmtpd]
    #[arg(long, value_name = "DIR", env = "CMTPD_DATA")]
    data: Option<PathBuf>,
    /// Configuration file to read the data directory from; --data and CMTPD_DATA take precedence.
    #[arg(long, value_name = "FILE", env = "CMTPD_CONFIG")]
    config: Option<PathBuf>,
}

impl Data {
    /// Loads the node's keys. If there are none, creates them as `serve` does and prints a note.
    pub(crate) fn keys(&self) -> anyhow::Result<NodeKeys> {
        let directory = self.directory()?;
        let exists = NodeKeys::is_in(&directory);
        let keys = NodeKeys::load_or_create(&directory)?;
        if !exists {
            note(format_args!(
                "found no node in {}, so new keys were created; to use an existing node, pass --data or --config",
                directory.display()
            ));
        }
        Ok(keys)
    }

    /// Loads the node's keys, and fails if there are none.
    pub(crate) fn existing_keys(&self) -> anyhow::Result<NodeKeys> {
        let directory = self.directory()?;
        ensure!(
            NodeKeys::is_in(&directory),
            "there is no node in {}; pass the node's data directory with --data or --config",
            directory.display()
        );
        Ok(NodeKeys::load_or_create(&directory)?)
    }

    /// Returns the journal's directory and the node's keys, and fails if either is missing.
    pub(crate) fn journal(&self) -> anyhow::Result<(PathBuf, NodeKeys)> {
        let directory = self.directory()?;
        let journal = directory.join(cmtp_server_core::config::JOURNAL);
        ensure!(
            journal.is_dir() && NodeKeys::is_in(&directory),
            "there is no journal in {}; pass the node's data directory with --data or --config",
            directory.display()
        );
        Ok((journal, NodeKeys::load_or_create(&directory)?))
    }

    /// Returns the directory of the node's policies.
    pub(crate) fn policies(&self) -> anyhow::Result<PathBuf> {
        Ok(self.config()?.policy_folder())
    }

    /// Returns the configuration of `--config`, or else the default one, with this data directory.
    pub(crate) fn config(&self) -> anyhow::Result<Config> {
        let mut config = self.foreign_config()?;
        owner::assume(&config.data)?;
        config.data = owner::reach(&config.data);
        Ok(config)
    }

    /// Like [`Data::config`], for a command that has another directory, and so keeps its user.
    pub(crate) fn foreign_config(&self) -> anyhow::Result<Config> {
        let mut config = self.read_config()?;
        if let Some(data) = &self.data {
            config.data = cmtp_client::text::path(data)?;
        }
        check_not_joining(&config.data).map(|()| config)
    }

    /// Returns the content of the configuration file, if it can be read.
    pub(crate) fn config_bytes(&self) -> Option<Vec<u8>> {
        owner::as_operator(|| std::fs::read(self.config.as_ref()?).ok())
    }

    /// Returns whether the command line names a node. The variables may be set for other commands.
    pub(crate) fn is_named_by_flag(&self) -> bool {
        let is_flag = |value: &Option<PathBuf>, variable| {
            value
                .as_ref()
                .is_some_and(|value| std::env::var_os(variable).is_none_or(|it| it != *value))
        };
        is_flag(&self.config, "CMTPD_CONFIG") || is_flag(&self.data, "CMTPD_DATA")
    }

    pub(crate) const fn has_config(&self) -> bool {
        self.config.is_some()
    }

    /// Returns the data directory. Root becomes its owner.
    pub(crate) fn directory(&self) -> anyhow::Result<PathBuf> {
        let directory = self.path()?;
        owner::assume(&directory).map(|()| owner::reach(&directory))
    }

    /// Like [`Data::directory`], but keeps the user.
    pub(crate) fn path(&self) -> anyhow::Result<PathBuf> {
        let directory = match &self.data {
            Some(data) => cmtp_client::text::path(data)?,
            None => self.read_config()?.data,
        };
        check_not_joining(&directory).map(|()| directory)
    }

    fn read_config(&self) -> anyhow::Result<Config> {
        let read = |file| owner::read_config(file, self.data.is_none());
        self.config.as_deref().map_or_else(|| Ok(Config::default()), read)
    }
}

/// A command that created keys now would keep the machine from joining.
fn check_not_joining(directory: &Path) -> anyhow::Result<()> {
    ensure!(!is_joining(directory), ClusterError::Joining(directory.to_owned()));
    Ok(())
}
