//! The place of an API's keys: a door's directory, a node's data directory, or a cluster.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use cmtp_codec::http::ApiName;
use cmtp_server::cluster::{self, Admin};
use cmtp_server_store::api_keys::{ApiKey, ApiKeyError, ApiKeyFault, ApiKeyFile};
use cmtp_spec::binding;

use crate::data::Data;
use crate::door::state::{State, StateArgs};
use crate::terminal::note;

/// The flags that select the keys of a door, or of the node's gateway.
#[derive(Args)]
pub(super) struct KeyStoreArgs {
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    data: Data,
    /// Use this file instead, for a fleet. It is named after its API, as in orders.json.
    #[arg(long, value_name = "API.json")]
    file: Option<PathBuf>,
}

/// The keys of one API.
pub(crate) struct KeyStore {
    pub(super) api: ApiName,
    place: Place,
    /// The data directory, if the keys are a node's.
    node: Option<PathBuf>,
}

enum Place {
    File(ApiKeyFile),
    /// The file of a door that no flag has chosen. The operator may have meant a node's.
    DefaultDoor(ApiKeyFile),
    /// The data directory of a running member.
    Cluster(PathBuf),
}

impl KeyStoreArgs {
    /// Finds the keys of one API, to change those of the user `name`. `open_door` opens a door's directory,
    /// if they are not the node's.
    pub(super) fn open(
        &self,
        name: &str,
        open_door: fn(&StateArgs) -> anyhow::Result<State>,
    ) -> anyhow::Result<KeyStore> {
        let mut stores = self.find(|| Ok(vec![open_door(&self.state)?]))?;
        // A key for the console shows every call, so it needs --for. So does a name that may mean such a key.
        let console = stores.iter().position(|it| it.api.as_str() == binding::CONSOLE_API);
        let is_local =
            |at: usize| matches!(&stores[at].place, Place::File(file) if file.is_local());
        if let Some(at) =
            console.filter(|at| stores.len() > 1 || self.state.api.is_none() && is_local(*at))
            && !stores[at].list()?.iter().any(|key| key.name == name)
        {
            stores.remove(at);
            ensure!(
                !stores.is_empty(),
                "the node serves no API over HTTPS; start it with --https first, or pass --for console"
            );
        }
        let names = stores.iter().map(|it| it.api.as_str()).collect::<Vec<_>>().join(", ");
        let only = stores.pop().filter(|_| stores.is_empty());
        only.with_context(|| format!("name the API with --for; the node has served {names}"))
    }

    /// Finds the keys of the API in --for, or else of all APIs.
    pub(super) fn open_all(&self) -> anyhow::Result<Vec<KeyStore>> {
        self.find(|| self.state.open_all())
    }

    /// Returns the other APIs of the same node, door directory or fleet for which `name` has a valid key.
    pub(super) fn other_apis_of(
        &self,
        name: &str,
        store: &KeyStore,
    ) -> anyhow::Result<Vec<String>> {
        let has_key =
            |keys: &[ApiKey]| keys.iter().any(|key| key.name == name && !key.is_expired());
        let all = self.keys_beside(store)?.into_iter();
        let others = all.filter(|(api, keys)| api != store.api.as_str() && has_key(keys));
        Ok(others.map(|(api, _)| api).collect())
    }

    /// [DOR-49] Returns whether some API has removed the user `name`, who now has no key for any API.
    pub(super) fn was_removed_elsewhere(&self, name: &str, store: &KeyStore) -> bool {
        // A damaged file of one API must not stop the keys of the others.
        let all = self.keys_beside(store).unwrap_or_default();
        all.iter().any(|(_, keys)| ApiKey::was_removed(keys, name))
            && !all.iter().flat_map(|(_, keys)| keys).any(|key| key.name == name)
    }

    /// Returns whether some API has a key for the user `name`, or has removed that user.
    pub(super) fn knows_user(&self, name: &str, store: &KeyStore) -> bool {
        let all = self.keys_beside(store).unwrap_or_default();
        all.iter().any(|(_, keys)| ApiKey::is_known(keys, name))
    }

    /// Returns the entries of each API of the same node, door directory or fleet.
    fn keys_beside(&self, store: &KeyStore) -> anyhow::Result<Vec<(String, Vec<ApiKey>)>> {
        Ok(match (&store.place, &store.node) {
            (Place::Cluster(data), _) => {
                Vec::from_iter(with_admin(data, async |admin| Ok(admin.api_keys().await?))?)
            }
            (_, Some(data)) => Vec::from_iter(ApiKeyFile::all_in_node(data)?),
            (Place::File(file), None) if self.file.is_some() => files_beside(file.path())?,
            (_, None) => {
                let read = |door: State| Ok((door.api.to_string(), door.keys().entries()?));
                self.state.open_every()?.into_iter().map(read).collect::<anyhow::Result<_>>()?
            }
        })
    }

    fn find(
        &self,
        open_doors: impl Fn() -> anyhow::Result<Vec<State>>,
    ) -> anyhow::Result<Vec<KeyStore>> {
        if let Some(path) = &self.file {
            let path = cmtp_client::text::path(path)?;
            let api = crate::fleet::api_of_file(&path)?;
            ensure!(
                self.state.api.as_ref().is_none_or(|it| *it == api),
                "--file has the keys of {api}; omit --for"
            );
            if !path.exists() {
                crate::terminal::note(format_args!("there is no file {} yet", path.display()));
            }
            return Ok(vec![KeyStore {
                api,
                place: Place::File(ApiKeyFile::new(path)),
                node: None,
            }]);
        }
        let of_door = || {
            let place = if self.state.is_given() { Place::File } else { Place::DefaultDoor };
            let store =
                |door: State| KeyStore { place: place(door.keys()), api: door.api, node: None };
            Ok(open_doors()?.into_iter().map(store).collect())
        };
        let wanted = |apis: &[ApiName]| {
            self.state.api.as_ref().map_or(!apis.is_empty(), |api| apis.contains(api))
        };
        let names_node = self.data.is_named_by_flag();
        let shared = self
            .data
            .has_config()
            .then(|| self.data.foreign_config().ok()?.fleet?.api_keys)
            .flatten();
        if let Some(directory) = shared.filter(|_| !self.state.is_given()) {
            bail!(
                "the fleet's keys are in {}; change the original of such a file with --file",
                directory.display()
            );
        }
        if self.state.is_given() && !names_node {
            return of_door();
        }
        let (has_door, path) = (!names_node && wanted(&self.state.doors()?), self.data.path());
        let is_member = path.as_ref().is_ok_and(|path| cluster::is_member(path));
        let public = match &path {
            Ok(path) if is_member => match public_in_cluster(path) {
                // A door on a member's machine works while that member is down.
                Err(_) if has_door => Vec::new(),
                public => public?,
            },
            Ok(path) => {
                let mut apis = ApiKeyFile::apis_in_node(path);
                // Beside a door, only --for means a console that has no gateway.
                if has_door && self.state.api.is_none() {
                    apis.retain(|api| !ApiKeyFile::in_node(path, api).is_local());
                }
                apis
            }
            Err(_) => Vec::new(),
        };
        if !names_node && (public.is_empty() || has_door && !wanted(&public)) {
            return of_door();
        }
        ensure!(
            !has_door,
            "both the node and a door have API keys; choose the node with --data, or the door with --state"
        );
        let names = public.iter().map(ApiName::as_str).collect::<Vec<_>>().join(", ");
        let apis = match (&self.state.api, &public[..]) {
            (_, []) => bail!(
                "the node in {} serves no API over HTTPS; start it with --https first",
                path?.display()
            ),
            (Some(api), _) if !public.contains(api) => {
                bail!("the node does not serve {api} over HTTPS, only {names}")
            }
            (Some(api), _) => vec![api.clone()],
            (None, all) => all.to_vec(),
        };
        let data = self.data.directory()?;
        Ok(apis.into_iter().map(|api| KeyStore::of_node(data.clone(), api)).collect())
    }
}

impl KeyStore {
    /// Returns the keys of the gateway of the node in `data`.
    pub(crate) fn of_node(data: PathBuf, api: ApiName) -> Self {
        let place = match cluster::is_member(&data) {
            true => Place::Cluster(data.clone()),
            false => Place::File(ApiKeyFile::in_node(&data, &api)),
        };
        Self { api, place, node: Some(data) }
    }

    /// Warns if a new key would not work, because the API checks its own credentials.
    pub(super) fn warn_if_ignored(&self) {
        if let Place::File(file) = &self.place
            && file.is_ignored()
        {
            note(format_args!(
                "warning: the node rejects this key while {} has auth = \"api\"; callers send the API's own credentials",
                self.api
            ));
        }
    }

    /// Returns all entries, and warns about the invalid ones.
    pub(crate) fn list(&self) -> anyhow::Result<Vec<ApiKey>> {
        match &self.place {
            Place::File(file) | Place::DefaultDoor(file) => {
                let keys = match file.entries() {
                    // The keys of other APIs are still listed.
                    Err(error @ ApiKeyError::Missing(_)) => {
                        note(format_args!("warning: {error}"));
                        Vec::new()
                    }
                    keys => keys?,
                };
                warn_of_faults(&keys, file.path().display());
                Ok(keys)
            }
            Place::Cluster(data) => {
                let mut keys = with_admin(data, async |admin| Ok(admin.api_keys().await?))?;
                let keys = keys.remove(self.api.as_str()).unwrap_or_default();
                warn_of_faults(&keys, format!("the cluster's API keys for {}", self.api));
                Ok(keys)
            }
        }
    }

    /// Like [`Self::change`], but replaces a lost file with a new one.
    pub(super) fn change_or_create<T>(
        &self,
        change: impl Fn(&mut Vec<ApiKey>) -> Result<T, ApiKeyError>,
    ) -> anyhow::Result<T> {
        match &self.place {
            Place::File(file) | Place::DefaultDoor(file) if file.is_lost() => {
                let changed = file.change_or_create(change)?;
                note(format_args!(
                    "warning: {} was missing; the new file has only this key, so all earlier keys count as removed",
                    file.path().display()
                ));
                Ok(changed)
            }
            _ => self.change(change),
        }
    }

    /// Applies `change`, and returns once the result is durable and in force.
    pub(super) fn change<T>(
        &self,
        change: impl Fn(&mut Vec<ApiKey>) -> Result<T, ApiKeyError>,
    ) -> anyhow::Result<T> {
        match &self.place {
            Place::File(file) => Ok(file.change(change)?),
            Place::DefaultDoor(file) => {
                let changed = file.change(change)?;
                note(format_args!(
                    "changed {}, which only `cmtpd door` uses; for `cmtpd serve --https`, start the node and pass its \
                     --data or --config",
                    file.path().display()
                ));
                Ok(changed)
            }
            Place::Cluster(data) => with_admin(data, async |admin| {
                admin
                    .change_api_keys(|keys| {
                        Ok(change(keys.entry(self.api.to_string()).or_default())?)
                    })
                    .await
            }),
        }
    }
}

/// Prints a warning for each invalid entry. `place` names the list.
pub(crate) fn warn_of_faults(keys: &[ApiKey], place: impl Display) {
    for fault in ApiKeyFault::find(keys).values() {
        note(format_args!("warning: {place}: {fault}"));
    }
}

/// Returns the keys in each file of the directory that has `path`.
fn files_beside(path: &Path) -> anyhow::Result<Vec<(String, Vec<ApiKey>)>> {
    let directory = std::path::absolute(path)?.with_file_name("");
    let mut all = Vec::new();
    for entry in directory.read_dir()? {
        let path = entry?.path();
        // The directory may also have files that are not lists of keys.
        if let Ok(api) = crate::fleet::api_of_file(&path)
            && let Ok(keys) = ApiKeyFile::new(path).entries()
        {
            all.push((api.to_string(), keys));
        }
    }
    all.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(all)
}

fn public_in_cluster(data: &Path) -> anyhow::Result<Vec<ApiName>> {
    let keys = with_admin(data, async |admin| Ok(admin.api_keys().await?))?;
    Ok(keys.keys().filter_map(|api| api.parse().ok()).collect())
}

fn with_admin<T>(
    data: &Path,
    call: impl AsyncFnOnce(&Admin) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("can't start the runtime")?.block_on(async {
        let admin = Admin::open(data)?;
        let result = call(&admin).await;
        admin.close().await;
        result
    })
}
