use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::cluster::raft::RaftStorage;
use crate::cluster::raft::convert::Types;
use crate::cluster::raft::log_store::{LogStore, Stored};
use crate::cluster::raft::state_machine::StateMachine;
use crate::cluster::simulation::journal::SimulatedJournal;
use crate::cluster::{BootClock, Directory, Lane, Peer, Platform, Transport};

struct Files;

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Files {
    async fn build(&self) -> Stored<(TempDir, LogStore, StateMachine)> {
        let directory = TempDir::new().unwrap();
        let disk = Arc::new(Directory::create(directory.path().join("raft")).unwrap());
        let platform = Platform {
            disk,
            transport: Arc::new(Self),
            journal: Arc::new(SimulatedJournal::default()),
            clock: Arc::new(BootClock),
        };
        let storage = Arc::new(RaftStorage::open(platform, 256, 1, Default::default()).unwrap());
        Ok((
            directory,
            LogStore { id: 1, storage: Arc::clone(&storage), awaits_mark: false },
            StateMachine(storage),
        ))
    }
}

impl Transport for Files {
    fn call(
        &self,
        _to: &Peer,
        _lane: Lane,
        _request: Bytes,
    ) -> BoxFuture<'static, std::io::Result<Bytes>> {
        Box::pin(async { Err(std::io::ErrorKind::NotConnected.into()) })
    }
}

#[test]
fn the_files_pass_the_storage_suite_of_openraft() {
    Suite::test_all(Files).unwrap();
}
