//! Reads the notes that a node wrote to its own journal.

use cmtp_client::audit::{Next, open_journal};
use cmtp_spec::EntryType;
use std::collections::BTreeMap;

use crate::Node;

/// The contents of all entries of this type, in their order.
///
/// # Panics
/// If the journal can't be read.
pub fn notes(node: &Node, entry_type: EntryType) -> Vec<String> {
    let all = notes_by_index(node, entry_type).into_values();
    all.map(|content| String::from_utf8(content).expect("text")).collect()
}

/// Like [`notes`], for any content.
///
/// # Panics
/// If the journal can't be read.
pub fn notes_by_index(node: &Node, entry_type: EntryType) -> BTreeMap<u64, Vec<u8>> {
    let (mut journal, mut pieces) =
        (open_journal(node.data(), None).expect("a journal"), Vec::new());
    loop {
        match journal.read().expect("its files") {
            Next::Commit(commit) => pieces.extend((commit.first..).zip(commit.pieces)),
            Next::FileEnd => {}
            Next::End => break,
            broken => panic!("{broken:?}"),
        }
    }
    let own = pieces.iter().filter(|(_, piece)| piece.entry.entry_type == entry_type);
    let contents = own.map(|(index, piece)| {
        (*index, piece.hidden.content(&piece.entry.seal).expect("a content").to_vec())
    });
    contents.collect()
}

/// Returns the rejection count for each reason, across all summaries.
///
/// # Panics
/// If a summary is malformed.
pub fn refusals(node: &Node) -> BTreeMap<String, u64> {
    let mut counted = BTreeMap::new();
    for line in notes(node, EntryType::SUMMARY).iter().flat_map(|text| text.lines()) {
        let (reason, count) = line.split_once(' ').expect("a reason and a count");
        *counted.entry(reason.to_owned()).or_default() += count.parse::<u64>().expect("a number");
    }
    counted
}
