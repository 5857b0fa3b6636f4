//! Search for text in the records of a journal.

use std::collections::BTreeMap;

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::{Layer, Link};
use cmtp_view::TextSearch;

/// A search through the fields and bodies of interleaved messages.
///
/// For each open message, it stores about as many bytes as the text has.
#[derive(Debug)]
pub struct RecordSearch<'a> {
    text: &'a [u8],
    /// The searches of the open messages, by their first entry.
    open: BTreeMap<u64, TextSearch>,
}

impl<'a> RecordSearch<'a> {
    /// Starts a search for `text`.
    pub const fn new(text: &'a str) -> Self {
        Self { text: text.as_bytes(), open: BTreeMap::new() }
    }

    /// Searches the next record of a message, which is at `index`. Returns whether the text ends in it.
    pub fn push(&mut self, index: u64, record: &Record) -> bool {
        let text = self.text;
        let mut search = self.open.remove(&record.begin).unwrap_or_else(|| TextSearch::new(text));
        let mut is_found = false;
        for link in record_links(index, record) {
            let mut fields = link.layer().into_iter().flat_map(Layer::fields);
            is_found |= fields.any(|it| it.value.windows(text.len().max(1)).any(|it| it == text));
            is_found |= search.push(&link);
        }
        if record.entry.is_of_message() && !record.entry.ends_message() {
            self.open.insert(record.begin, search);
        }
        is_found && !text.is_empty()
    }
}

/// Returns the layers of the record at `index`, or none if it is unreadable.
pub fn record_links(index: u64, record: &Record) -> Vec<Link> {
    let content = record.hidden.content(&record.entry.seal);
    let number = u32::from(record.begin != index);
    content.and_then(|content| read_links(content, number).ok()).unwrap_or_default()
}
