//! [MCP-15] The place of the table of MCP tasks in a fleet's archive.

use std::io;

use bytes::Bytes;
use cmtp_client_audit::archive::{Archive, ArchiveError, Bucket};
use cmtp_server_store::task_creators::SharedObjects;

/// The objects of the table.
pub(super) struct TaskObjects(Bucket);

impl TaskObjects {
    pub(super) fn new(archive: &Archive) -> Self {
        // A node may write only below `nodes`.
        Self(archive.keys.below(&format!("{}/tasks", Archive::NODES)))
    }
}

impl SharedObjects for TaskObjects {
    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(name).map_err(io::Error::other)?.map(|it| it.bytes))
    }

    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.0.put(name, bytes).map(drop).map_err(io::Error::other)
    }

    fn create(&self, name: &str, bytes: Vec<u8>) -> io::Result<bool> {
        match self.0.replace(name, bytes, None) {
            Ok(_tag) => Ok(true),
            Err(ArchiveError::Conflict { .. }) => Ok(false),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.delete([name.to_owned()]).map_err(io::Error::other)
    }
}
