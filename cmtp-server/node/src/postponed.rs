//! [JRN-6] The work of a start that a full disk has postponed. The node retries it once there is space.
//!
//! Open writes, policies and peers have retries of their own.

use std::mem;
use std::time::Duration;

use cmtp_codec::session::GrantName;
use cmtp_server_store::journal::Pending;
use cmtp_server_store::ledger::RebuildError;
use cmtp_spec::EntryType;
use futures::future::join_all;
use tokio::time::sleep;

use crate::Node;
use crate::error::{is_shortage, unless_full};
use crate::recovery::NodeNotes;
use crate::reload::digest;

/// One piece of postponed work.
pub(super) enum Postponed {
    /// Closing the message with these entries. It has no write ID, so no caller's retry closes it.
    Closing(Vec<u64>),
    /// Destroying the keys of erased messages.
    Erasures(Vec<Pending>),
    /// Journalling the configuration in force.
    Config,
    /// Revoking the sessions of retired keys.
    Retirement,
    /// Journalling the end of these sessions, which would otherwise return with their identity provider.
    Revocations(Vec<GrantName>),
}

impl Node {
    /// Retries postponed work once a second, unless the disk is still full. Never returns.
    pub(super) async fn keep_postponed(&self) {
        loop {
            sleep(INTERVAL).await;
            if self.pipeline.ledger.journal.condition().shortage().is_some() {
                continue;
            }
            let all = mem::take(&mut *self.postponed.lock());
            let results = join_all(all.into_iter().map(|work| self.attempt(work))).await;
            for error in results.into_iter().filter_map(Result::err) {
                tracing::error!(%error, "cannot finish postponed work; restart the node");
            }
        }
    }

    /// Closes the messages that a crash or a failover left open. Forwarded writes are queued to be
    /// resumed instead.
    pub(super) async fn close_unfinished(
        &self,
        unfinished: Vec<Vec<u64>>,
    ) -> Result<(), RebuildError> {
        self.await_members(&unfinished)?;
        let ledger = &self.pipeline.ledger;
        let others = unfinished.into_iter().filter(|it| !ledger.reopen_forward(it));
        // Concurrently, so that they share commits.
        join_all(others.map(|it| self.attempt(Postponed::Closing(it)))).await.into_iter().collect()
    }

    /// Does `work` now, or queues it if the disk is full.
    pub(super) async fn attempt(&self, work: Postponed) -> Result<(), RebuildError> {
        let ledger = &self.pipeline.ledger;
        let result = match &work {
            Postponed::Closing(pieces) => ledger.close_message(pieces).await.map(drop),
            Postponed::Erasures(erased) => {
                if self.backends.local.shared.eraser.finish_interrupted(erased).await {
                    self.postponed.lock().push(work);
                }
                return Ok(());
            }
            Postponed::Config => self.journal_config().await,
            Postponed::Retirement => {
                let iam = &self.pipeline.iam;
                iam.sessions.retire(&iam.keys.get()).await.map_err(RebuildError::from)
            }
            Postponed::Revocations(names) => {
                self.pipeline.iam.sessions.revoke_all(names).await.map_err(RebuildError::from)
            }
        };
        if result.as_ref().is_err_and(is_shortage) {
            match work {
                // A caller's retry closes a write too, so only the holder of its claim may do that.
                Postponed::Closing(pieces) if ledger.reopen_write(&pieces) => {}
                work => self.postponed.lock().push(work),
            }
        }
        result.or_else(unless_full)
    }

    /// Journals the pending notes, and the configuration in force if it has changed.
    async fn journal_config(&self) -> Result<(), RebuildError> {
        let mut noted = self.changing.lock().await;
        let ledger = &self.pipeline.ledger;
        let live = self.pipeline.live();
        let current = Some(digest(&live.config));
        ledger.journal.noted().await?;
        if NodeNotes::read(ledger.writes.index())?.config != current {
            ledger.note(EntryType::CONFIG, live.config.to_toml().as_bytes()).await?;
        }
        *noted = current;
        Ok(())
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
