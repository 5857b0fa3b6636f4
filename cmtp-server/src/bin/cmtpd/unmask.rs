//! `cmtpd unmask`.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::{Bytes, BytesMut};
use clap::Args;
use cmtp_client::audit::{Journal, Next, RecordKeys};
use cmtp_client::{Existing, text, write_whole};
use cmtp_codec::journal::{MessageReader, Sealers};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Frame, KeyList, Link, Unverified};
use cmtp_server_ops::fleet::FleetKey;
use cmtp_server_store::node_keys::open_box;
use cmtp_spec::EntryType;
use cmtp_view::Masker;
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::root::Root;

/// Save the whole proof of a call whose passwords or tokens the journal has masked.
///
/// Decrypts the masked parts with the root key, and checks that the journal's text differs from them
/// only by its stars. The saved file has the secrets in clear, and `cmtp verify` checks it like the
/// caller's own proof. The node need not be running.
///
///   cmtpd unmask 20 --save order.cmtp
///   cmtpd unmask 20 --save order.cmtp --archive archive --keys archive.keys --fleet-key fleet.key
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Unmask {
    /// Number of any entry of the call, from `cmtp audit search` or from a receipt.
    entry: u64,
    /// File for the proof. This replaces any existing file.
    #[arg(long, value_name = "FILE")]
    save: PathBuf,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    root: Root,
    /// Key file from `cmtpd fleet init`, for a call to a fleet's node.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    fleet_key: Option<PathBuf>,
    /// Read the directory from `cmtp audit export`, instead of the node's journal.
    #[arg(long, value_name = "DIR", requires = "keys")]
    archive: Option<PathBuf>,
    /// Record keys of that archive.
    #[arg(long, value_name = "FILE", requires = "archive")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Unmask {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let (mut message, keys) = self.read()?;
        let frames = message.masked().to_vec();
        let mut originals = Vec::new();
        if let Some(path) = &self.fleet_key {
            let key = owner::as_operator(|| anyhow::Ok(FleetKey::load(&text::path(path)?)?))?;
            originals.extend(frames.iter().map(|it| key.open_box(&it.boxed)));
        } else {
            let key = self.root.key(&self.data.path()?)?;
            originals.extend(frames.iter().map(|it| open_box(&key, &it.boxed)));
        }
        // [WHD-12] The originals must have the layer's hashes, and differ from the texts only by stars.
        let mut masker = Masker::default();
        let mut opened = frames.iter().zip(originals).peekable();
        for (number, link) in (0..).zip(message.links_mut()) {
            let Link::Layer(layer) = link else { continue };
            let mut parts = &[][..];
            if let Some((frame, plain)) = opened.next_if(|(frame, _)| frame.layer == number) {
                let whole = frame.restore(layer, &Bytes::from(plain.context(OTHER_KEY)?));
                *layer = whole.with_context(|| {
                    format!("the box of layer {number} has other content than the call")
                })?;
                parts = &frame.parts;
            }
            ensure!(
                masker.is_faithful(layer, parts),
                "the journal's text of layer {number} differs from the call"
            );
        }
        let mut file = BytesMut::new();
        let seal =
            message.write_proof(keys.as_ref(), &mut file).context("the call has not ended")?;
        Frame::Seal(Box::new(seal)).encode(&mut file);
        let file = file.freeze();
        Unverified::from_stored(file.clone())?.verify(keys.as_ref().map(|it| &it.root))?;
        owner::as_operator(|| write_whole(&self.save, &file, Existing::Replace))
            .with_context(|| format!("can't write {}", self.save.display()))?;
        let json = json!({ "file": self.save, "unmasked_layers": frames.len() });
        self.output.print(&json, format_args!("saved the whole proof as {}", self.save.display()))
    }

    fn open(&self) -> anyhow::Result<Journal> {
        let journal = match self.archive.as_ref().zip(self.keys.clone()) {
            Some((archive, keys)) => Journal::open(
                &archive.join(cmtp_server_core::config::JOURNAL),
                RecordKeys::In(keys),
            )?,
            None => Journal::open(&self.data.journal()?.0, RecordKeys::Beside)?,
        };
        Ok(journal.past_damage())
    }

    /// Returns the call's layers, and the key list at its end.
    fn read(&self) -> anyhow::Result<(MessageReader, Option<KeyList>)> {
        let begin = self.begin()?;
        let mut journal = self.open()?;
        let mut sealers = Sealers::new(journal.node());
        let mut message = MessageReader::new(Vec::new());
        let mut keys = None;
        let mut log = 0;
        loop {
            let commit = match journal.read()? {
                Next::Commit(commit) => commit,
                Next::End => bail!("the call has not ended"),
                _ => continue,
            };
            log = commit.opened_log().unwrap_or(log);
            sealers.take(&commit);
            for (offset, record) in commit.pieces.iter().enumerate() {
                if record.entry.entry_type == EntryType::KEYS {
                    let list = record.hidden.content(&record.entry.seal);
                    keys = list.and_then(|it| KeyList::from_bytes(it).ok()).or(keys);
                } else if record.begin == begin {
                    let receipt = commit.receipt(&log_origin(&journal.node(), log), offset);
                    message.sealed_by(sealers.at(commit.time));
                    message.push(record, receipt.context("the journal lacks a receipt")?)?;
                    if record.entry.ends_message() {
                        return Ok((message, keys));
                    }
                }
            }
        }
    }

    /// Returns the first entry of the call.
    fn begin(&self) -> anyhow::Result<u64> {
        let no_call =
            || anyhow!("entry {} is no call; find its number with `cmtp audit search`", self.entry);
        let mut journal = self.open()?;
        loop {
            match journal.read()? {
                Next::Commit(commit) => {
                    let mut records = (commit.first..).zip(&commit.pieces);
                    if let Some((_, record)) = records.find(|(index, _)| *index == self.entry) {
                        return record
                            .entry
                            .is_of_message()
                            .then_some(record.begin)
                            .ok_or_else(no_call);
                    }
                }
                Next::End => return Err(no_call()),
                _ => {}
            }
        }
    }
}

const OTHER_KEY: &str = "the key does not open this call; pass the node's root key with --root, or a fleet's key with --fleet-key";
