//! Deletion, also on storages that lack `DeleteObjects`.

use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStore;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey};
use object_store::path::Path;

use crate::archive::bucket::Bucket;
use crate::archive::error::{ArchiveError, Request, innermost, is_outage};
use crate::archive::variables;

impl Bucket {
    /// Deletes objects, which need not exist.
    pub fn delete(&self, names: impl IntoIterator<Item = String>) -> Result<(), ArchiveError> {
        let paths = Vec::from_iter(names.into_iter().map(|name| self.path(&name)));
        if let Some(store) = self.client.single_deletes.get() {
            return self.run(Request::Delete, "", delete_each(store, paths));
        }
        let at_once = self.client.store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
        match self.wait_for(at_once.map_ok(drop).try_collect::<()>())? {
            Ok(()) => return Ok(()),
            Err(error) if is_outage(&error) => {
                return Err(ArchiveError::of(&self.url, Request::Delete, &error));
            }
            // Storages reject an unknown request in many ways.
            Err(_rejected) => {}
        }
        let settings = self.client.settings.clone();
        let settings = settings.with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
        let store = variables::build(settings, &self.url.to_string())?;
        self.run(Request::Delete, "", delete_each(&store, paths))?;
        self.client.single_deletes.get_or_init(|| store);
        Ok(())
    }
}

async fn delete_each(store: &AmazonS3, paths: Vec<Path>) -> object_store::Result<()> {
    let deleted = store.delete_stream(stream::iter(paths).map(Ok).boxed());
    let unless_gone = |deleted: object_store::Result<Path>| match deleted {
        // S3 responds 204 for a missing object, and some others do not.
        Err(error) if innermost(&error).contains("<Code>NoSuchKey<") => Ok(()),
        deleted => deleted.map(drop),
    };
    deleted.map(unless_gone).try_collect().await
}
