//! Receipts as JSON lines, for comparison with the node's journal.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use cmtp_client::Answer;
use cmtp_codec::Digest;
use cmtp_spec::FieldIndex;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use serde_json::{Value, json};

/// An append-only file of receipts.
#[derive(Debug)]
pub(crate) struct Receipts {
    path: PathBuf,
    file: Mutex<File>,
}

impl Receipts {
    /// Opens a file to append to.
    pub(crate) fn append(path: &Path) -> anyhow::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let file = file.with_context(|| path.display().to_string())?;
        Ok(Self { path: path.to_owned(), file: Mutex::new(file) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a response's receipt. The write is unbuffered, so it survives a crash of this
    /// process.
    pub(crate) fn add(&self, response: &Answer, target: &str) -> io::Result<()> {
        let line = format!("{}\n", line(response, target));
        let mut file = self.file.lock();
        file.write_all(line.as_bytes())
    }

    /// Makes all lines durable.
    pub(crate) fn finish(&self) -> anyhow::Result<()> {
        let file = self.file.lock();
        file.sync_all().with_context(|| self.path.display().to_string())
    }
}

fn line(response: &Answer, target: &str) -> Value {
    let message = &response.replay().message;
    let receipt = message.seal.receipt.as_ref();
    let id = message.origin().and_then(|origin| origin.value(FieldIndex::MESSAGE_ID));
    let Digest(seal) = message.seal.hash;
    json!({
        "index": receipt.and_then(cmtp_codec::Receipt::index),
        "message_id": id.map(|id| HEXLOWER.encode(id)),
        "seal": HEXLOWER.encode(&seal),
        "status": response.status().0,
        "recorded": response.is_recorded(),
        "target": target,
        // A rejection before a token was accepted has no receipt.
        "mode": receipt.map_or("unlogged".to_owned(), |receipt| receipt.statement.mode.to_string()),
    })
}
