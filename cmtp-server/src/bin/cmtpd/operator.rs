//! Operator requests to a running node, authenticated by its root key or as its own persona.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use cmtp_base::clock;
use cmtp_client::{Answer, Channel, Client, ClientConfig, Connection, Identity, Request, Trust};
use cmtp_codec::{Fqmn, Pattern, Scope};
use cmtp_server::{Grant, NodeKeys};
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::is_in_use;
use cmtp_spec::{binding, limits};

use crate::address_file;
use crate::root::Root;
use crate::terminal::note;

/// A connection to the node on a data directory, with a token signed by the node's own keys.
pub(crate) struct Operator {
    client: Client,
    connection: Connection,
}

impl Operator {
    /// Connects as the node's own persona for status queries, which need no root key.
    ///
    /// The timeout is short, because a node that does not respond is unhealthy.
    async fn monitor(data: &Path) -> anyhow::Result<Self> {
        let keys = NodeKeys::load_or_create(data)?;
        let identity = keys.identity()?;
        let read =
            [binding::NODE_STATUS, binding::NODE_SESSIONS, binding::TEAM_LIST].map(Pattern::parse);
        let scope = Scope::new(read.into_iter().collect::<Result<_, _>>()?, Vec::new())?;
        let connecting = Self::connect(data, &keys, identity, scope, LIFETIME_PER_CALL);
        let connecting = tokio::time::timeout(CONNECT_TIMEOUT, connecting);
        connecting.await.unwrap_or_else(|_elapsed| {
            let (data, seconds) = (data.display(), CONNECT_TIMEOUT.as_secs());
            Err(anyhow!("the node on {data} did not respond within {seconds} s"))
        })
    }

    /// Connects with the node's root key, and a token that lasts for `calls` calls.
    pub(crate) async fn root(data: &Path, root: &Root, calls: usize) -> anyhow::Result<Self> {
        // Fail before prompting for a passphrase if no node is listening.
        address_file::read(data)?;
        let keys = NodeKeys::load_or_create(data)?;
        let [iam, contracts, forget] =
            ["0xI:**", "0xA:**", "0xA:code:forget:*"].map(Pattern::parse);
        let scope = Scope::new(vec![contracts?], vec![iam?, forget?])?;
        let lifetime = LIFETIME_PER_CALL
            .saturating_mul(u32::try_from(calls).unwrap_or(u32::MAX))
            .min(LIFETIME_MAX);
        Self::connect(data, &keys, root.key(data)?.identity()?, scope, lifetime).await
    }

    async fn connect(
        data: &Path,
        keys: &NodeKeys,
        identity: Identity,
        scope: Scope,
        lifetime: Duration,
    ) -> anyhow::Result<Self> {
        let address = address_file::read(data)?;
        let client = client(keys, identity, scope, lifetime)?;
        let connection =
            client.connect(address, "localhost", Trust::Pinned(keys.public())).await.with_context(
                || format!("can't connect to the node on {} at {address}", data.display()),
            )?;
        wait_for_key_list(&connection, keys.list().number, data).await?;
        Ok(Self { client, connection })
    }

    /// Calls `target` and returns the body of a successful response.
    pub(crate) async fn call(&self, target: Fqmn, timeout: Duration) -> anyhow::Result<Bytes> {
        self.send(Request::new(target).valid_for(timeout)).await
    }

    /// Sends a request and returns the body of a successful response.
    pub(crate) async fn send(&self, request: Request) -> anyhow::Result<Bytes> {
        Ok(self.exchange(request).await?.body().unwrap_or_default())
    }

    /// Like [`Self::send`], but returns the whole response.
    pub(crate) async fn exchange(&self, request: Request) -> anyhow::Result<Answer> {
        let response = self.connection.call(request).await?;
        ensure!(response.is_success(), "{}", response.detail().unwrap_or_default());
        Ok(response)
    }

    /// Returns the largest body that the node accepts, in bytes.
    pub(crate) fn body_max(&self) -> u64 {
        self.connection.settings().body_max
    }

    pub(crate) async fn close(self) {
        self.client.close().await;
    }
}

/// Creates a client with a new token signed by the node's keys.
fn client(
    keys: &NodeKeys,
    identity: Identity,
    scope: Scope,
    lifetime: Duration,
) -> anyhow::Result<Client> {
    let grant = Grant { to: identity.did(), scope, lifetime };
    let token = Some(grant.mint(keys, clock::now_seconds())?);
    Ok(Client::new(ClientConfig { token, ..ClientConfig::new(Arc::new(identity)) })?)
}

/// Returns a channel to the node on `data` as its own persona, with a token of the longest lifetime.
pub(crate) fn channel(data: &Path, scope: &Scope) -> anyhow::Result<Channel> {
    let (address, keys) = (address_file::read(data)?, NodeKeys::load_or_create(data)?);
    let client = client(&keys, keys.identity()?, scope.clone(), LIFETIME_MAX)?;
    let trust = Trust::Pinned(keys.public());
    Ok(Channel::new(client.without_tunnels(), address.ip().to_string(), address.port(), trust))
}

/// Returns whether a node is running on `data`, and prints a note if not.
pub(crate) fn is_running(data: &Path) -> anyhow::Result<bool> {
    let journal = data.join(JOURNAL);
    let is_running = is_in_use(&journal).with_context(|| journal.display().to_string())?;
    if !is_running {
        note(format_args!(
            "no node runs on {}; start one with `cmtpd serve`, or pass its data directory with --data or --config",
            data.display()
        ));
    }
    Ok(is_running)
}

/// Runs a status query on the node of `data`. Prints a note and returns `None` if none is running.
pub(crate) fn query<T>(
    data: &Path,
    request: impl AsyncFnOnce(&Operator) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    if !is_running(data)? {
        return Ok(None);
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let operator = Operator::monitor(data).await?;
        let result = request(&operator).await;
        operator.close().await;
        result.map(Some)
    })
}

/// Exit code of the commands that need a running node and find none.
pub(crate) const NO_NODE: u8 = 3;
/// Timeout of a status query, which waits only for the node to schedule it.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes one call with the root key of the node on `data`, and returns the response body.
pub(crate) async fn call_as_root(
    data: &Path,
    root: &Root,
    target: Fqmn,
    timeout: Duration,
) -> anyhow::Result<Bytes> {
    let operator = Operator::root(data, root, 1).await?;
    let response = operator.call(target, timeout).await;
    operator.close().await;
    response
}

/// Checks that a running node has loaded the keys in `data`, so that it accepts a new token.
pub(crate) async fn check_keys(data: &Path, keys: &NodeKeys) -> anyhow::Result<()> {
    let changed = |file: &str| std::fs::metadata(data.join(file)).and_then(|file| file.modified());
    // Skip the check if no node is running, or if it started after the keys were written.
    let (Ok(started), Ok(created)) = (changed(address_file::FILE), changed(KEYS)) else {
        return Ok(());
    };
    if created <= started {
        return Ok(());
    }
    let address = address_file::read(data)?;
    let client = Client::new(ClientConfig::new(Arc::new(Identity::ephemeral()?)))?;
    let connecting = client.connect(address, "localhost", Trust::Pinned(keys.public()));
    if let Ok(Ok(connection)) = tokio::time::timeout(KEY_RELOAD_TIMEOUT, connecting).await {
        wait_for_key_list(&connection, keys.list().number, data).await?;
    }
    Ok(())
}

/// Waits up to [`KEY_RELOAD_TIMEOUT`] for the node to present key list `number`.
async fn wait_for_key_list(
    connection: &Connection,
    number: u64,
    data: &Path,
) -> anyhow::Result<()> {
    let started = Instant::now();
    while connection.keys().number < number {
        ensure!(
            started.elapsed() < KEY_RELOAD_TIMEOUT,
            "the running node has key list {}, but {} has list {number}, so the node rejects new tokens; \
             check the node's log, and that its user can read the file",
            connection.keys().number,
            data.join(KEYS).display()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Name of the file with the node's online keys.
pub(crate) const KEYS: &str = "online.keys";
/// Time within which a node loads new keys, if it can read them.
const KEY_RELOAD_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a local handshake with a busy node. It is shorter than the client's default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Token lifetime per call. The node checks a token only when a request arrives.
const LIFETIME_PER_CALL: Duration = Duration::from_secs(60);
/// Maximum lifetime of a token.
const LIFETIME_MAX: Duration = Duration::from_secs(limits::TOKEN_LIFETIME_MAX);
