//! redb alone, inside the load generator: no network, no evidence.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use anyhow::Context;
use bytes::Bytes;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use tokio::sync::oneshot;

use crate::cell::KEYS;
use crate::load::Call;

/// A get or put for each call. Concurrent puts share a durable commit.
#[derive(Clone)]
pub(crate) struct Table {
    database: Arc<Database>,
    turn: Arc<AtomicU64>,
    puts: Option<mpsc::Sender<(u64, Bytes, oneshot::Sender<usize>)>>,
}

impl Table {
    /// Creates a table with `value` under every key.
    pub(crate) fn make(value: &[u8], is_written: bool) -> anyhow::Result<Self> {
        let database = Arc::new(Database::create(tempfile::NamedTempFile::new()?)?);
        commit(&database, (0..KEYS).map(|key| (key, value)))?;
        let (puts, waiting) = mpsc::channel();
        let table = Self {
            database: Arc::clone(&database),
            turn: Arc::default(),
            puts: is_written.then_some(puts),
        };
        std::thread::spawn(move || {
            while let Ok(first) = waiting.recv() {
                let batch: Vec<_> = [first].into_iter().chain(waiting.try_iter()).collect();
                commit(&database, batch.iter().map(|(key, value, _)| (*key, &value[..])))?;
                for (_, value, done) in batch {
                    let _gone = done.send(value.len());
                }
            }
            anyhow::Ok(())
        });
        Ok(table)
    }
}

impl Call for Table {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        let key = self.turn.fetch_add(1, Ordering::Relaxed) % KEYS;
        let Some(puts) = &self.puts else {
            let values = self.database.begin_read()?.open_table(VALUES)?;
            return Ok(values.get(key)?.context("each key has a value")?.value().len());
        };
        let (done, is_done) = oneshot::channel();
        puts.send((key, body, done))?;
        Ok(is_done.await?)
    }
}

fn commit<'a>(
    database: &Database,
    rows: impl Iterator<Item = (u64, &'a [u8])>,
) -> anyhow::Result<()> {
    let transaction = database.begin_write()?;
    let mut values = transaction.open_table(VALUES)?;
    for (key, value) in rows {
        values.insert(key, value)?;
    }
    drop(values);
    Ok(transaction.commit()?)
}

const VALUES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("values");
