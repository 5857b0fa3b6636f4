//! The timestamps of the node's checkpoints. See `cmtp-spec/spec/36-timestamps.md`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_client_core::evidence::{TsaPriority, TsaQueue};
use cmtp_codec::Digest;
use cmtp_pki::Timestamp;
use cmtp_server_core::config::TimestampSettings;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::Node;
use crate::warnings::WarningSubject;

impl Node {
    /// Has the configured authority stamp the newest checkpoint, at its interval. Never returns.
    pub async fn keep_timestamps(&self) {
        let mut last: Option<(TimestampSettings, Instant)> = None;
        loop {
            // [TSP-8] A node MUST NOT contact an authority that its operator has not named.
            let settings = self.pipeline.live().config.timestamp.clone();
            last.take_if(|(before, _)| Some(&*before) != settings.as_ref());
            let is_due = last.as_ref().is_none_or(|(_, next)| *next <= Instant::now());
            match settings {
                None => self.set_warning(WarningSubject::Timestamps, None),
                Some(settings) => {
                    let started = Instant::now();
                    let queue = self.route_services().proofs.queue(&settings);
                    let result = self.stamp(is_due.then_some(&*queue)).await;
                    if !matches!(result, Ok(None)) {
                        let wait = if result.is_ok() {
                            settings.interval
                        } else {
                            RETRY.min(settings.interval)
                        };
                        last = Some((settings, started + wait));
                        let warning = match result {
                            Ok(timestamp) => {
                                timestamp.and_then(|it| queue.tsa().clock_warning(&it))
                            }
                            Err(error) => {
                                Some(format!("the log has no current timestamp: {error}"))
                            }
                        };
                        self.set_warning(WarningSubject::Timestamps, warning);
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Notes the oldest entry without a timestamp. With `queue`, then stamps the newest checkpoint if it
    /// has such an entry, and returns that timestamp.
    async fn stamp(&self, queue: Option<&TsaQueue>) -> io::Result<Option<Timestamp>> {
        let (log, journal) =
            (Arc::clone(&self.pipeline.log), self.pipeline.ledger.journal.follow());
        let (number, tree) = (journal.log(), log.checkpoint());
        let reading = spawn_blocking(move || {
            let stamped = log.stamps.latest(number)?;
            Ok::<_, io::Error>((stamped, journal.stated_time(stamped)?))
        });
        let (stamped, oldest) = reading.await??;
        self.monitor.oldest_unstamped.store(oldest.unwrap_or(0), Ordering::Relaxed);
        let Some(queue) = queue.filter(|_| tree.size > stamped) else { return Ok(None) };
        // [TSP-11] A checkpoint covers every call, so it goes before the exports.
        let imprint = Digest::of(tree.note.as_bytes());
        let stamping = queue.stamp(imprint, TsaPriority::Urgent, Instant::now() + PATIENCE);
        let (reply, timestamp) = stamping.await.map_err(io::Error::other)?;
        let log = Arc::clone(&self.pipeline.log);
        spawn_blocking(move || log.stamps.add(number, &tree, &reply))
            .await?
            .map(|()| Some(timestamp))
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(10);
/// Two of the widest gaps that a queue chooses, and some more. A reload of the authority waits for it.
const PATIENCE: Duration = Duration::from_secs(40);
