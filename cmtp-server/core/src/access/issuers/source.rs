//! Sources of an issuer's keys: a file that is reread when it changes, or a URL that a dedicated
//! thread polls.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use cmtp_base::files::FileStamp;
use cmtp_base::{HttpClient, HttpError, HttpLimits, HttpRequest, HttpResponse};
use cmtp_server_store::clock;
use cmtp_server_store::proxy::optional_proxy;
use cmtp_server_store::share::bucket::{Rate, TokenBucket};
use cmtp_spec::limits;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::keys::{KeySet, KeySetError};
use crate::config::KeySource;

/// The source of one issuer's keys, with the latest key set.
#[derive(Debug)]
pub(super) enum Source {
    /// A file, checked for changes whenever a token arrives.
    File { issuer: String, path: PathBuf, cache: Mutex<FileKeys> },
    /// A URL, polled by a thread that exits when this is dropped.
    Url { state: Arc<FetchState>, wake: SyncSender<()> },
}

impl Source {
    /// Reads the file, or starts polling the URL.
    pub(super) fn open(
        issuer: &str,
        source: &KeySource,
        schedule: FetchSchedule,
    ) -> Result<Self, KeySetError> {
        match source {
            KeySource::File(path) => {
                let (stamp, keys) = (FileStamp::of(path), Arc::new(read(path)?));
                let cache = Mutex::new(FileKeys { stamp, keys, trouble: None });
                Ok(Self::File { issuer: issuer.to_owned(), path: path.clone(), cache })
            }
            KeySource::Url(url) => {
                let state = Arc::new(FetchState::new(schedule.min_interval));
                let (wake, woken) = mpsc::sync_channel(1);
                let fetcher = Fetcher {
                    issuer: issuer.to_owned(),
                    url: url.clone(),
                    state: Arc::clone(&state),
                    schedule,
                    last_success: Instant::now(),
                };
                let thread = thread::Builder::new().name("cmtpd-issuer".to_owned());
                thread.spawn(move || fetcher.run(&woken)).map_err(KeySetError::Thread)?;
                Ok(Self::Url { state, wake })
            }
        }
    }

    /// Returns the current keys, or `None` without a recent successful fetch. Never waits for the
    /// network.
    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        match self {
            Self::File { issuer, path, cache } => {
                let mut cache = cache.lock();
                cache.refresh(issuer, path);
                Some(Arc::clone(&cache.keys))
            }
            Self::Url { state, .. } => state.keys.lock().clone(),
        }
    }

    /// Returns the error of the last attempt to load the keys, if it failed.
    pub(super) fn trouble(&self) -> Option<String> {
        match self {
            Self::File { issuer, path, cache } => {
                let mut cache = cache.lock();
                cache.refresh(issuer, path);
                cache.trouble.clone()
            }
            Self::Url { state, .. } => state.trouble.lock().clone(),
        }
    }

    /// Triggers a fetch because a token matched no known key, subject to a rate limit.
    pub(super) fn request_fetch(&self) {
        self.fetch_if(|progress| progress.request(clock::monotonic()));
    }

    /// [ISS-28] Triggers a fetch for a reload. Tokens must not be able to delay it, so it has no rate limit.
    pub(super) fn fetch_now(&self) {
        self.fetch_if(FetchProgress::schedule);
    }

    fn fetch_if(&self, schedule: impl FnOnce(&mut FetchProgress) -> bool) {
        if let Self::Url { state, wake } = self
            && state.progress.send_if_modified(schedule)
        {
            // Fails only if a wakeup is already pending or the thread has exited.
            let _woken = wake.try_send(());
        }
    }

    /// Returns the number of completed fetches.
    pub(super) fn fetch_count(&self) -> u64 {
        match self {
            Self::File { .. } => 0,
            Self::Url { state, .. } => state.progress.borrow().completed,
        }
    }

    /// Waits for the fetch that a token triggered, if any.
    pub(super) async fn wait_for_fetch(&self) {
        let Self::Url { state, .. } = self else { return };
        let mut progress = state.progress.subscribe();
        let wanted = progress.borrow().wanted;
        let completed = progress.wait_for(|progress| progress.completed >= wanted);
        // A slower fetch still benefits the next token.
        let _in_time = tokio::time::timeout(LOGIN_TIMEOUT, completed).await;
    }
}

/// The cached contents of a key file.
#[derive(Debug)]
pub(super) struct FileKeys {
    stamp: Option<FileStamp>,
    keys: Arc<KeySet>,
    trouble: Option<String>,
}

impl FileKeys {
    /// Rereads the file if its stamp has changed.
    fn refresh(&mut self, issuer: &str, path: &Path) {
        let now = FileStamp::of(path);
        if now == self.stamp {
            return;
        }
        // The stamp predates the read, so a concurrent write causes another reload.
        self.stamp = now;
        match read(path) {
            Ok(keys) => {
                tracing::info!(issuer, keys = keys.len(), "reloaded issuer keys");
                (self.keys, self.trouble) = (Arc::new(keys), None);
            }
            Err(error) => {
                self.trouble = Some(error.to_string());
                tracing::warn!(issuer, path = %path.display(), %error, "{LOAD_FAILED}");
            }
        }
    }
}

/// The latest results of the fetch thread.
#[derive(Debug)]
pub(super) struct FetchState {
    keys: Mutex<Option<Arc<KeySet>>>,
    trouble: Mutex<Option<String>>,
    progress: watch::Sender<FetchProgress>,
}

impl FetchState {
    fn new(min_interval: Duration) -> Self {
        let progress = FetchProgress {
            started: 0,
            completed: 0,
            wanted: 1,
            bucket: TokenBucket::default(),
            rate: Rate::every(clock::micros(min_interval), FETCH_BURST),
        };
        Self {
            keys: Mutex::default(),
            trouble: Mutex::default(),
            progress: watch::Sender::new(progress),
        }
    }
}

/// Fetch counters, and the rate limit for fetches that tokens trigger.
#[derive(Clone, Copy, Debug)]
struct FetchProgress {
    started: u64,
    completed: u64,
    /// Number of the fetch that logins wait for. It starts after the trigger, so it sees the new
    /// key.
    wanted: u64,
    bucket: TokenBucket,
    rate: Rate,
}

impl FetchProgress {
    /// Requests a fetch, and returns whether a new one was scheduled.
    fn request(&mut self, now: u64) -> bool {
        // A fetch is already scheduled.
        if self.wanted > self.started {
            return false;
        }
        // [ISS-16] Fetches are `jwks-interval-min` apart, except for a small burst.
        if self.bucket.check(self.rate, 1, now).is_err() {
            return false;
        }
        self.bucket.charge(self.rate, 1, now);
        self.schedule()
    }

    /// Schedules a fetch, and returns whether none was scheduled before.
    const fn schedule(&mut self) -> bool {
        let is_new = self.wanted <= self.started;
        self.wanted = self.started + 1;
        is_new
    }
}

/// Timing of key set fetches.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchSchedule {
    /// Maximum interval between regular fetches.
    pub(super) interval: Duration,
    /// Interval after a failed fetch, and between fetches that tokens trigger.
    pub(super) min_interval: Duration,
    /// Timeout of one fetch.
    pub(super) timeout: Duration,
    /// Time after the last successful fetch from which a failed one drops the keys.
    pub(super) age_max: Duration,
}

impl Default for FetchSchedule {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(limits::JWKS_INTERVAL),
            min_interval: Duration::from_secs(limits::JWKS_INTERVAL_MIN),
            timeout: Duration::from_secs(limits::JWKS_TIMEOUT),
            age_max: Duration::from_secs(limits::JWKS_AGE_MAX),
        }
    }
}

/// The thread that polls a URL.
struct Fetcher {
    issuer: String,
    url: String,
    state: Arc<FetchState>,
    schedule: FetchSchedule,
    last_success: Instant,
}

impl Fetcher {
    /// Fetches at startup, periodically and when woken. Returns when the sender is dropped.
    fn run(mut self, woken: &Receiver<()>) {
        loop {
            self.state.progress.send_modify(|progress| progress.started += 1);
            let wait = self.fetch_once().max(self.schedule.min_interval);
            self.state.progress.send_modify(|progress| progress.completed = progress.started);
            match woken.recv_timeout(wait) {
                Ok(()) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Returns the time for which the result is fresh.
    fn fetch_once(&mut self) -> Duration {
        let fetched = fetch(&self.url, self.schedule.timeout);
        let (issuer, url) = (&self.issuer, &self.url);
        match fetched {
            Ok(Fetched { keys, max_age }) => {
                let had_failed = self.state.trouble.lock().take().is_some();
                if self.state.keys.lock().is_none() || had_failed {
                    tracing::info!(issuer, keys = keys.len(), "fetched issuer keys");
                }
                *self.state.keys.lock() = Some(Arc::new(keys));
                self.last_success = Instant::now();
                max_age.min(self.schedule.interval)
            }
            Err(error) => {
                let trouble = error.to_string();
                // Log a repeated error only once.
                if self.state.trouble.lock().replace(trouble.clone()) != Some(trouble) {
                    tracing::warn!(issuer, url, %error, "cannot load issuer keys; any previous keys remain in use for up to a day");
                }
                // [ISS-32] The provider may have withdrawn a key in the meantime.
                if self.last_success.elapsed() >= self.schedule.age_max
                    && self.state.keys.lock().take().is_some()
                {
                    tracing::warn!(
                        issuer,
                        url,
                        "dropped outdated issuer keys; its tokens fail until a fetch succeeds"
                    );
                }
                Duration::ZERO
            }
        }
    }
}

/// A key set from a URL.
struct Fetched {
    keys: KeySet,
    max_age: Duration,
}

/// Loads the current keys, blocking until done.
pub(super) fn load(source: &KeySource) -> Result<KeySet, KeySetError> {
    match source {
        KeySource::File(path) => read(path),
        KeySource::Url(url) => Ok(fetch(url, FetchSchedule::default().timeout)?.keys),
    }
}

/// Returns the `issuer` of the discovery document that names the key set. Only its host is asked.
pub(super) fn discovered_issuer(source: &KeySource, iss: &str) -> Option<String> {
    let KeySource::Url(url) = source else { return None };
    let client = client();
    let limits =
        HttpLimits { timeout: FetchSchedule::default().timeout, body_max: limits::JWKS_MAX };
    let parents: Vec<_> = url
        .rmatch_indices('/')
        .map(|(at, _)| &url[..at])
        .filter(|it| it.contains("://") && !it.ends_with('/'))
        .collect();
    let own = Some(iss.trim_end_matches('/'))
        .filter(|it| parents.last().is_some_and(|origin| it.starts_with(&format!("{origin}/"))));
    own.into_iter().chain(parents).find_map(|base| {
        let request = HttpRequest::get(format!("{base}/.well-known/openid-configuration"));
        let body = client.send_blocking(request, limits).ok()?.into_body().ok()?;
        let document: serde_json::Value = serde_json::from_slice(&body).ok()?;
        // The document for all tenants of Entra ID has a placeholder.
        let issuer = document["issuer"].as_str().filter(|it| !it.contains('{'))?;
        (document["jwks_uri"] == **url).then(|| issuer.to_owned())
    })
}

fn read(path: &Path) -> Result<KeySet, KeySetError> {
    let io = |source| KeySetError::Io { path: path.to_owned(), source };
    let file = File::open(path).map_err(io)?;
    // Reading anything but a regular file could block or never finish.
    if !file.metadata().map_err(io)?.is_file() {
        return Err(io(io::Error::other("not a regular file")));
    }
    let mut bytes = Vec::new();
    // [ISS-8] A node MUST reject a key set of more than `jwks-max` bytes.
    file.take(limits::JWKS_MAX + 1).read_to_end(&mut bytes).map_err(io)?;
    let text = cmtp_base::text::decode(&bytes)
        .map_err(|error| io(io::Error::other(format!("{error}; expected a JWK Set"))))?;
    KeySet::parse(text.as_bytes())
}

/// Returns a client for a provider. [ISS-9] It follows no redirect, and verifies the server's certificate.
pub(super) fn client() -> HttpClient {
    HttpClient::new("cmtpd", optional_proxy())
}

fn fetch(url: &str, timeout: Duration) -> Result<Fetched, KeySetError> {
    let limits = HttpLimits { timeout, body_max: limits::JWKS_MAX };
    let response = client().send_blocking(HttpRequest::get(url), limits)?;
    let status = response.status().as_u16();
    if status != 200 {
        return Err(KeySetError::Status { status });
    }
    let max_age = max_age(&response);
    match response.into_body() {
        Ok(bytes) => Ok(Fetched { keys: KeySet::parse(&bytes)?, max_age }),
        Err(HttpError::TooLong { .. }) => Err(KeySetError::TooLong),
        Err(error) => Err(error.into()),
    }
}

/// [ISS-28] Returns the time for which a response may be cached, which is unlimited if it does not say.
fn max_age(response: &HttpResponse) -> Duration {
    let lines = response.headers().get_all("cache-control").iter();
    let directives = lines.filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','));
    let seconds = |directive: &str| match directive.trim().to_ascii_lowercase().as_str() {
        "no-cache" | "no-store" => Some(0),
        other => other.strip_prefix("max-age=")?.trim_matches('"').parse::<u64>().ok(),
    };
    directives.filter_map(seconds).min().map_or(Duration::MAX, Duration::from_secs)
}

/// Burst size of fetches that tokens trigger. A key rotation is picked up immediately, but a flood
/// of tokens with unknown keys soon causes only one fetch per `jwks-interval-min`.
const FETCH_BURST: u64 = 5;
/// Maximum time that a login waits for an issuer's new keys.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
const LOAD_FAILED: &str = "cannot load issuer keys; any previous keys remain in use";
