//! The miner's channels to the node, and the renewal of their tokens.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cmtp_client_core::{Answer, Channel, ChannelError, Request};
use cmtp_codec::Scope;
use cmtp_spec::{Status, limits};
use parking_lot::Mutex;

/// A function that returns a channel to the node on a data directory, with a new token for a scope.
///
/// The token must have the longest lifetime, [`limits::TOKEN_LIFETIME_MAX`].
pub type Connect = fn(&Path, &Scope) -> anyhow::Result<Channel>;

/// A channel to the node on a data directory, as the node's own persona. It renews its token.
pub(super) struct Access {
    connect: Connect,
    data: PathBuf,
    scope: Scope,
    /// The channel and its creation time, by the wall clock that tokens expire by.
    channel: Mutex<(Channel, SystemTime)>,
}

impl Access {
    pub(super) fn new(connect: Connect, data: &Path, scope: Scope) -> anyhow::Result<Self> {
        let channel = Mutex::new((connect(data, &scope)?, SystemTime::now()));
        Ok(Self { connect, data: data.to_owned(), scope, channel })
    }

    /// Returns a channel whose token is valid for several more minutes.
    pub(super) fn channel(&self) -> Channel {
        let mut current = self.channel.lock();
        // Renewal fails while the node restarts. The previous token is still valid then.
        if current.1.elapsed().is_ok_and(|it| it > RENEW_AFTER)
            && let Ok(channel) = (self.connect)(&self.data, &self.scope)
        {
            *current = (channel, SystemTime::now());
        }
        current.0.clone()
    }

    /// Sends a request, and retries briefly if the node rejects the token.
    pub(super) async fn call(&self, request: Request) -> Result<Answer, ChannelError> {
        let mut token_retry = TokenRetry::default();
        loop {
            let response = self.channel().call(request.clone()).await?;
            if !token_retry.should_retry(self, response.status()).await {
                return Ok(response);
            }
        }
    }
}

/// Retry state for rejected tokens: the times of the first and the latest rejection.
///
/// A rejection may be temporary. The node may not have loaded the latest keys yet. The token may
/// also have expired during a request or handshake, as after a clock change or a suspend.
#[derive(Default)]
pub(super) struct TokenRetry(Option<(Instant, Instant)>);

impl TokenRetry {
    /// Returns whether to retry after `status`. If so, the next call gets a new channel and token.
    pub(super) async fn should_retry(&mut self, access: &Access, status: Status) -> bool {
        if status != Status::TOKEN_INVALID {
            return false;
        }
        let now = Instant::now();
        // A rejection after a quiet period starts a new retry window.
        let ongoing = self.0.filter(|(_, last)| now - *last < RETRY_WINDOW);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        if now - first > RETRY_WINDOW {
            return false;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        access.channel.lock().1 = UNIX_EPOCH;
        true
    }
}

/// Time for which a rejected token is retried. A node loads new keys within it, if it can read them.
const RETRY_WINDOW: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Age at which [`Access`] replaces its token.
const RENEW_AFTER: Duration = Duration::from_secs(limits::TOKEN_LIFETIME_MAX / 3 * 2);
