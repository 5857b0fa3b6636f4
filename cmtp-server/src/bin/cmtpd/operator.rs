//! The operator's requests to a node that runs: as the node itself, by its root key or by what is beside its online keys.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use cmtp_client::{
    Answer, Channel, ChannelError, Client, ClientConfig, Connection, Identity, Request, Trust,
};
use cmtp_codec::{Fqmn, Pattern, Scope};
use cmtp_server::{Grant, JOURNAL, NodeKeys, is_in_use};
use cmtp_spec::{Status, binding, limits};

use crate::address_file;
use crate::root::Root;
use crate::terminal::note;

/// A connection to the node that runs on a data directory, under a token that the node's own keys signed.
pub(crate) struct Operator {
    client: Client,
    connection: Connection,
}

impl Operator {
    /// Connects as the node's own persona, to look how the node is: the root key may be elsewhere.
    ///
    /// A node that does not answer is one that is not well, so that nobody waits for it long.
    async fn watch(data: &Path) -> anyhow::Result<Self> {
        let keys = NodeKeys::load_or_create(data)?;
        let identity = keys.identity()?;
        let read = [binding::NODE_STATUS, binding::NODE_SESSIONS].map(Pattern::parse);
        let scope = Scope::new(read.into_iter().collect::<Result<_, _>>()?, Vec::new())?;
        let connecting =
            tokio::time::timeout(WATCHED, Self::connect(data, &keys, identity, (scope, TOKEN)));
        connecting.await.unwrap_or_else(|_elapsed| {
            let (data, seconds) = (data.display(), WATCHED.as_secs());
            Err(anyhow!("the node that uses {data} has not answered for {seconds} s"))
        })
    }

    /// Connects by the node's root key, for so many calls.
    pub(crate) async fn root(data: &Path, root: &Root, calls: usize) -> anyhow::Result<Self> {
        // Where no node listens nobody is asked for a passphrase.
        address_file::read(data)?;
        let keys = NodeKeys::load_or_create(data)?;
        let [iam, contracts, forget] =
            ["0xI:**", "0xA:**", "0xA:code:forget:*"].map(Pattern::parse);
        let scope = Scope::new(vec![contracts?], vec![iam?, forget?])?;
        let lifetime = TOKEN.saturating_mul(u32::try_from(calls).unwrap_or(u32::MAX)).min(LONGEST);
        Self::connect(data, &keys, root.key(data)?.identity()?, (scope, lifetime)).await
    }

    async fn connect(
        data: &Path,
        keys: &NodeKeys,
        identity: Identity,
        (scope, lifetime): (Scope, Duration),
    ) -> anyhow::Result<Self> {
        let address = address_file::read(data)?;
        let client = client(keys, identity, scope, lifetime)?;
        let connection =
            client
                .connect(address, "localhost", Trust::Pinned(keys.public()))
                .await
                .with_context(|| format!("the node that uses {} on {address}", data.display()))?;
        taken_over(&connection, keys.list().number, data).await?;
        Ok(Self { client, connection })
    }

    /// The body of what the node answers; `patience` is how long that may take.
    pub(crate) async fn call(&self, target: Fqmn, patience: Duration) -> anyhow::Result<Bytes> {
        self.send(Request::new(target).valid_for(patience)).await
    }

    /// Sends a request and returns the body of a successful response.
    pub(crate) async fn send(&self, request: Request) -> anyhow::Result<Bytes> {
        let answer = self.connection.call(request).await?;
        ensure!(answer.is_success(), "{}", answer.detail().unwrap_or_default());
        Ok(answer.body().unwrap_or_default())
    }

    /// The largest body that the node accepts, in bytes.
    pub(crate) fn body_max(&self) -> u64 {
        self.connection.settings().body_max
    }

    pub(crate) async fn close(self) {
        self.client.close().await;
    }
}

/// Who calls the node under a token that its keys sign now.
fn client(
    keys: &NodeKeys,
    identity: Identity,
    scope: Scope,
    lifetime: Duration,
) -> anyhow::Result<Client> {
    let grant = Grant { to: identity.did(), scope, lifetime };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    let token = Some(grant.mint(keys, now.as_secs())?);
    Ok(Client::new(ClientConfig { token, ..ClientConfig::new(Arc::new(identity)) })?)
}

/// The way to the node that uses a data directory, in the name of its own persona, for longer than a token lives.
pub(crate) struct Access {
    data: PathBuf,
    scope: Scope,
    /// With when it was made, by the clock that tokens end by.
    channel: Mutex<(Channel, SystemTime)>,
}

impl Access {
    pub(crate) fn new(data: &Path, scope: Scope) -> anyhow::Result<Self> {
        let channel = Mutex::new((connect(data, &scope)?, SystemTime::now()));
        Ok(Self { data: data.to_owned(), scope, channel })
    }

    /// A channel with a token that holds for some minutes more.
    pub(crate) fn channel(&self) -> Channel {
        let mut current = self.channel.lock().unwrap_or_else(PoisonError::into_inner);
        // Where the node starts just now, the token of before will do.
        if current.1.elapsed().is_ok_and(|it| it > RENEWED)
            && let Ok(channel) = connect(&self.data, &self.scope)
        {
            *current = (channel, SystemTime::now());
        }
        current.0.clone()
    }

    /// Calls the node, again for a while where it does not accept the token.
    pub(crate) async fn call(&self, request: Request) -> Result<Answer, ChannelError> {
        let mut refused = Refused::default();
        loop {
            let answer = self.channel().call(request.clone()).await?;
            if !refused.again(self, answer.status()).await {
                return Ok(answer);
            }
        }
    }
}

/// When a node did not accept a token: at first, and the last time. That may pass: it has not taken over the newest keys yet, or the
/// token was over, a clock was set, or the machine slept, while a request or a handshake was on its way.
#[derive(Default)]
pub(crate) struct Refused(Option<(Instant, Instant)>);

impl Refused {
    /// Whether to ask again what was answered so: on a new channel, with another token.
    pub(crate) async fn again(&mut self, access: &Access, status: Status) -> bool {
        if status != Status::TOKEN_INVALID {
            return false;
        }
        let now = Instant::now();
        // Where it accepted one for a while the count begins anew.
        let lasts = self.0.filter(|(_, last)| now - *last < TAKEN_OVER);
        let first = lasts.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        if now - first > TAKEN_OVER {
            return false;
        }
        tokio::time::sleep(LOOK).await;
        access.channel.lock().unwrap_or_else(PoisonError::into_inner).1 = UNIX_EPOCH;
        true
    }
}

fn connect(data: &Path, scope: &Scope) -> anyhow::Result<Channel> {
    let (address, keys) = (address_file::read(data)?, NodeKeys::load_or_create(data)?);
    let client = client(&keys, keys.identity()?, scope.clone(), LONGEST)?;
    let trust = Trust::Pinned(keys.public());
    Ok(Channel::new(client, address.ip().to_string(), address.port(), trust))
}

/// Whether a node runs on `data`; where none does that is said.
pub(crate) fn is_running(data: &Path) -> anyhow::Result<bool> {
    let journal = data.join(JOURNAL);
    let is_running = is_in_use(&journal).with_context(|| journal.display().to_string())?;
    if !is_running {
        note(format_args!(
            "no node runs on {}; start it (cmtpd serve), or say where the node's data is: --data or --config",
            data.display()
        ));
    }
    Ok(is_running)
}

/// Asks the node that runs on `data` how it is; `None` where none runs, which is said.
pub(crate) fn look<T>(
    data: &Path,
    ask: impl AsyncFnOnce(&Operator) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    if !is_running(data)? {
        return Ok(None);
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let operator = Operator::watch(data).await?;
        let said = ask(&operator).await;
        operator.close().await;
        said.map(Some)
    })
}

/// What commands exit with that look at a node, where none runs.
pub(crate) const NO_NODE: u8 = 3;
/// For one answer to them: nothing is waited for but the node's turn.
pub(crate) const TURN: Duration = Duration::from_secs(5);

/// Calls a write of the node that uses `data`, and gives back the answer's body; `patience` is how long that may take.
pub(crate) async fn ask(
    data: &Path,
    root: &Root,
    target: Fqmn,
    patience: Duration,
) -> anyhow::Result<Bytes> {
    let operator = Operator::root(data, root, 1).await?;
    let answer = operator.call(target, patience).await;
    operator.close().await;
    answer
}

/// Says where the node that runs would refuse a token that was just made: it does not have the keys of the data directory.
pub(crate) async fn check_keys(data: &Path, keys: &NodeKeys) -> anyhow::Result<()> {
    let changed = |file: &str| std::fs::metadata(data.join(file)).and_then(|file| file.modified());
    // A node that started after they were made has them; where none runs none refuses.
    let (Ok(started), Ok(made)) = (changed(address_file::FILE), changed(KEYS)) else {
        return Ok(());
    };
    if made <= started {
        return Ok(());
    }
    let address = address_file::read(data)?;
    let client = Client::new(ClientConfig::new(Arc::new(Identity::ephemeral()?)))?;
    let connecting = client.connect(address, "localhost", Trust::Pinned(keys.public()));
    if let Ok(Ok(connection)) = tokio::time::timeout(TAKEN_OVER, connecting).await {
        taken_over(&connection, keys.list().number, data).await?;
    }
    Ok(())
}

/// Waits until the node shows the key list with this number; for as long as it may need.
async fn taken_over(connection: &Connection, number: u64, data: &Path) -> anyhow::Result<()> {
    let begun = Instant::now();
    while connection.keys().number < number {
        ensure!(
            begun.elapsed() < TAKEN_OVER,
            "the node that runs has key list {}, and {} has list {number}: it could not take that over, and refuses its tokens; \
             its log says why. Can its user read the file?",
            connection.keys().number,
            data.join(KEYS).display()
        );
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}

/// The file with the node's keys.
pub(crate) const KEYS: &str = "online.keys";
/// A node that can read new keys has them by then.
const TAKEN_OVER: Duration = Duration::from_secs(3);
/// For a handshake on this machine, and a node that is busy; less than the client would wait.
const WATCHED: Duration = Duration::from_secs(4);
const LOOK: Duration = Duration::from_millis(20);
/// A token is checked when the request comes, which is at once.
const TOKEN: Duration = Duration::from_secs(60);
/// As long as a token may live.
const LONGEST: Duration = Duration::from_secs(limits::TOKEN_LIFETIME_MAX);
/// After which time another is made.
const RENEWED: Duration = Duration::from_secs(limits::TOKEN_LIFETIME_MAX / 3 * 2);
