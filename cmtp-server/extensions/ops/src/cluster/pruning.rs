//! [PRU-10] Each member prunes its own journal, by the cluster's settings and its own clock.

use std::io;
use std::sync::Arc;

use cmtp_codec::Digest;
use cmtp_server_builtin::evidence::retention::{PruneRules, keep_pruned};
use cmtp_server_core::config::{Config, with_shared};
use cmtp_server_node::archive::repair_part;
use cmtp_server_node::recovery::NodeNotes;
use cmtp_server_node::warnings::WarningSubject;
use cmtp_spec::EntryType;
use parking_lot::Mutex;

use crate::cluster::member::MemberState;

impl MemberState {
    /// Never returns.
    pub(super) async fn keep_pruned(&self) {
        let replica = Arc::clone(&self.standby.replica);
        // A member without settings prunes nothing.
        let known = Mutex::new((None, PruneRules::of(&Config::default())));
        let rules = || async {
            let seal = known.lock().0;
            if let Ok(Some(changed)) = self.prune_rules(seal).await {
                *known.lock() = changed;
            }
            known.lock().1.clone()
        };
        let warn = |warning| self.standby.set_warning(WarningSubject::Pruning, warning);
        // Only the leader writes to the archive.
        let repair = |part| {
            if let Some(it) = &*self.leadership.borrow() {
                repair_part(&it.node, part);
            }
        };
        let storage = move || replica.to_prune();
        let data = &self.standby.local.data;
        keep_pruned(self.standby.replica.journal(), data, rules, storage, warn, repair).await;
    }

    /// Returns the digest and the rules of the newest `config` entry, unless its digest is `known`.
    async fn prune_rules(
        &self,
        known: Option<Digest>,
    ) -> io::Result<Option<(Option<Digest>, PruneRules)>> {
        let read = self.standby.replica.blocking(move |replica| {
            let seal = NodeNotes::read(replica.index())?.config;
            Ok(if seal == known {
                None
            } else {
                replica.note(EntryType::CONFIG)?.map(|it| (seal, it))
            })
        });
        let Some((seal, note)) = read.await? else { return Ok(None) };
        let config = with_shared(&self.standby.local, &String::from_utf8_lossy(&note));
        Ok(Some((seal, PruneRules::of(&config.map_err(io::Error::other)?))))
    }
}
