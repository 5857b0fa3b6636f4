//! A door's directory: its key, its API keys, its session and its proofs.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use clap::Args;
use cmtp_client::{Existing, Identity, entropy, text, write_whole};
use cmtp_codec::Digest;
use cmtp_codec::http::ApiName;
use cmtp_server::Config;
use cmtp_server_store::api_keys::ApiKeyFile;
use data_encoding::HEXLOWER;

use crate::owner;
use crate::terminal::note;

/// The flags that select a door.
#[derive(Args)]
pub(super) struct StateArgs {
    /// Name of the node's API, such as orders [default: the only one in --state]
    #[arg(long = "for", value_name = "API")]
    pub(super) api: Option<ApiName>,
    /// Directory with a subdirectory for each door [default: ~/.local/share/cmtpd-door, or $CMTPD_DATA/../cmtpd-door]
    #[arg(long, value_name = "DIR", env = "CMTPD_DOOR_STATE")]
    state: Option<PathBuf>,
}

/// An opened door directory.
pub(super) struct State {
    pub(super) api: ApiName,
    pub(super) directory: PathBuf,
    pub(super) identity: Arc<Identity>,
    pub(super) proof_secret: [u8; 32],
}

impl StateArgs {
    /// Opens the door's directory, and creates it and the door's key if they are missing.
    pub(super) fn open(&self) -> anyhow::Result<State> {
        let (parent, api) = self.locate()?;
        let directory = parent.join(api.as_str());
        if !directory.exists() {
            note(format_args!("creating a door for the API {api} in {}", directory.display()));
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        created.with_context(|| {
            format!("can't create {}; choose a directory with --state", directory.display())
        })?;
        let seed = load_or_create_seed(&directory.join("door.key"))?;
        // A new directory is durable only once its parent is.
        fs::File::open(&parent)?.sync_all()?;
        let proof_secret = Digest::of(&[&b"cmtp door proof names"[..], &seed].concat()).0;
        Ok(State { api, directory, identity: Arc::new(Identity::from_seed(&seed)?), proof_secret })
    }

    /// Like [`StateArgs::open`], but creates no door beside others, because its name may be mistyped.
    pub(super) fn open_known(&self) -> anyhow::Result<State> {
        let (parent, api) = self.locate()?;
        let doors = doors_in(&parent);
        let names = doors.iter().map(ApiName::as_str).collect::<Vec<_>>().join(", ");
        ensure!(
            doors.is_empty() || doors.contains(&api),
            "there is no door for {api}, only for {names}; to create one, start it, or run: cmtpd door policy --for {api}"
        );
        self.open()
    }

    /// Like [`StateArgs::open`], but fails if there is no such door.
    pub(super) fn open_existing(&self) -> anyhow::Result<State> {
        let (parent, api) = self.locate()?;
        let exists = parent.join(api.as_str()).try_exists();
        ensure!(
            exists.with_context(|| format!("can't read {}", parent.display()))?,
            "there is no door for {api} in {}; pass its directory with --state",
            parent.display()
        );
        self.open()
    }

    /// Opens the existing door in --for, or else all doors.
    pub(super) fn open_all(&self) -> anyhow::Result<Vec<State>> {
        if self.api.is_some() || self.doors()?.len() < 2 {
            return Ok(vec![self.open_existing()?]);
        }
        self.open_every()
    }

    /// Opens all doors, whatever --for says.
    pub(super) fn open_every(&self) -> anyhow::Result<Vec<State>> {
        let mut doors = self.doors()?;
        doors.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        let open = |api| Self { api: Some(api), state: self.state.clone() }.open_existing();
        doors.into_iter().map(open).collect()
    }

    /// Returns whether the user has named the directory.
    pub(super) const fn is_given(&self) -> bool {
        self.state.is_some()
    }

    /// Lists the APIs that have a door.
    pub(super) fn doors(&self) -> anyhow::Result<Vec<ApiName>> {
        Ok(doors_in(&self.parent()?))
    }

    fn parent(&self) -> anyhow::Result<PathBuf> {
        match &self.state {
            Some(path) => text::path(path).context("--state"),
            None => Ok(Config::default().data.with_file_name("cmtpd-door")),
        }
    }

    fn locate(&self) -> anyhow::Result<(PathBuf, ApiName)> {
        let parent = self.parent()?;
        owner::assume(&parent)?;
        let api = match (&self.api, &doors_in(&parent)[..]) {
            (Some(api), _) | (None, [api]) => api.clone(),
            _ => bail!("name the API with --for, such as --for orders"),
        };
        owner::assume(&parent.join(api.as_str()))?;
        Ok((parent, api))
    }
}

/// Lists the APIs that have a door in `parent`.
fn doors_in(parent: &Path) -> Vec<ApiName> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let doors = entries.filter(|entry| entry.path().join("door.key").exists());
    doors.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

impl State {
    pub(super) fn keys(&self) -> ApiKeyFile {
        ApiKeyFile::new(self.directory.join(ApiKeyFile::NAME))
    }
}

fn load_or_create_seed(path: &Path) -> anyhow::Result<[u8; 32]> {
    if !path.exists() {
        let mut seed = [0; 32];
        entropy::fill(&mut seed)?;
        match write_whole(path, (HEXLOWER.encode(&seed) + "\n").as_bytes(), Existing::Keep) {
            // Another command was faster.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            written => written.with_context(|| format!("can't write {}", path.display()))?,
        }
    }
    let seed = HEXLOWER.decode(text::read(path, 1024)?.trim().as_bytes()).ok();
    seed.and_then(|seed| seed.try_into().ok())
        .with_context(|| format!("{}: invalid key; restore it from a backup", path.display()))
}
