//! A `config` or `policy` entry, as text and as JSON.

use anyhow::anyhow;
use cmtp_codec::journal::RecordedSetting;
use cmtp_codec::{Entry, PolicyFiles};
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
    /// Converts the entry `index`, which has `setting`.
    pub(super) fn new(index: u64, entry: Entry, setting: RecordedSetting) -> Outcome<Self> {
        let damaged = || {
            Failure::invalid(anyhow!(
                "entry {index} can't be read; check that the keys belong to this archive, and run `cmtp audit verify`"
            ))
        };
        let content = setting.content.ok_or_else(damaged)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let files = match setting.kind {
            EntryType::CONFIG => vec![("cmtpd.toml".to_owned(), text(&content))],
            _ if content.is_empty() => Vec::new(),
            _ => {
                let files = PolicyFiles::from_listing(&content).ok().ok_or_else(damaged)?;
                files.iter().map(|(name, bytes)| (name.to_owned(), text(bytes))).collect()
            }
        };
        Ok(Self { index, entry, files })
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
