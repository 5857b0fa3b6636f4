//! A `config` or `policy` entry, as text and as JSON.

use anyhow::anyhow;
use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Entry, PolicyFiles};
use cmtp_spec::EntryType;
use cmtp_view::value;
use serde_json::{Map, Value, json};

use crate::exit::{Failure, Outcome};
use crate::terminal::printable;

/// The configuration or the policies that a node has recorded.
pub(super) struct Note {
    index: u64,
    entry: Entry,
    /// The name and the text of each file.
    files: Vec<(String, String)>,
}

impl Note {
    /// Reads the entry `index`. Returns `None` if it has another type.
    pub(super) fn read(index: u64, record: &Record) -> Outcome<Option<Self>> {
        let entry = record.entry;
        if !matches!(entry.entry_type, EntryType::CONFIG | EntryType::POLICY) {
            return Ok(None);
        }
        let damaged = || {
            Failure::invalid(anyhow!(
                "entry {index} can't be read; check that the keys belong to this archive, and run `cmtp audit verify`"
            ))
        };
        let content = record.hidden.content(&entry.seal).filter(|it| Digest::of(it) == entry.seal);
        let content = content.ok_or_else(damaged)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let files = match entry.entry_type {
            EntryType::CONFIG => vec![("cmtpd.toml".to_owned(), text(&content))],
            _ if content.is_empty() => Vec::new(),
            _ => {
                let files = PolicyFiles::from_listing(&content).ok().ok_or_else(damaged)?;
                files.iter().map(|(name, bytes)| (name.to_owned(), text(bytes))).collect()
            }
        };
        Ok(Some(Self { index, entry, files }))
    }

    /// Formats the entry. The text of each file is escaped and indented, so it can't pass for a heading.
    pub(super) fn text(&self) -> String {
        let mut lines = vec![
            format!("entry    {}", self.index),
            format!("time     {}", value::time(self.entry.time)),
            format!("type     {}", self.entry.entry_type),
            "verdict  not verified: only `cmtp audit verify` checks the node's own entries"
                .to_owned(),
        ];
        if self.files.is_empty() {
            lines.push("\nno policies: the scope of a token alone decides".to_owned());
        }
        for (name, text) in &self.files {
            lines.push(format!("\n{}", printable(name)));
            lines.extend(
                text.lines().map(|it| format!("  {}", printable(it)).trim_end().to_owned()),
            );
        }
        lines.join("\n")
    }

    pub(super) fn json(&self) -> Value {
        let files = self.files.iter().map(|(name, text)| (name.clone(), json!(text)));
        json!({
            "index": self.index,
            "time": value::time(self.entry.time),
            "type": self.entry.entry_type.to_string(),
            "files": Map::from_iter(files),
        })
    }
}
