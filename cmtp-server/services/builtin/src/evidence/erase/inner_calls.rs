//! The descendants of the messages to erase: `cmtp-spec/spec/43-inner-calls.md`.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;

use cmtp_client_audit::{record_links, shown_dispatch_hash};
use cmtp_codec::inner_calls::{Children, Parents, is_interrupted};
use cmtp_codec::{Digest, Entry, Link};
use cmtp_server_store::journal::{FoundMessage, Journal};
use cmtp_spec::{Opcode, SECOND, binding};

/// A message that may have inner calls.
struct Candidate {
    last: u64,
    /// The first entry that it lists, or else its own.
    earliest: u64,
}

/// [INR-34] Returns the first entries of each message's readable descendants, by the message's first entry.
///
/// A list has no calls below a read without an entry, and a crash leaves none. So this reads all calls
/// that began while such a message ran. Blocks on the disk.
pub(super) fn find<'a>(
    journal: &Journal,
    messages: impl Iterator<Item = &'a FoundMessage>,
) -> io::Result<BTreeMap<u64, Vec<u64>>> {
    let calls = messages.filter(|it| may_call_api(&it.last));
    let candidates =
        candidates(journal, calls.filter_map(|it| it.pieces.last().copied()).collect())?;
    let mut parents = HashMap::<Digest, u64>::new();
    let mut spans = Vec::new();
    journal.each_piece(&Vec::from_iter(candidates.keys().copied()), |first, record| {
        let links = record_links(first, &record);
        let on_nats = |link: &&Link| {
            link.http_subject().is_some()
                && link.layer().is_some_and(|it| it.literal(binding::NATS_SUBJECT).is_some())
        };
        let Some(dispatch) = links.iter().find(on_nats) else { return };
        parents.extend(shown_dispatch_hash(&links).map(|hash| (hash, first)));
        spans.extend(candidates.get(&first).map(|it| (dispatch.time(), it.earliest..it.last)));
    })?;
    let follower = journal.follow();
    let mut ranges = Vec::new();
    for (time, range) in spans {
        // The inner calls of a read precede its first entry.
        let before = follower.last_until(time.saturating_sub(SECOND))?.map_or(0, |it| it.index);
        ranges.push(before.min(range.start)..range.end);
    }
    let mut descendants = BTreeMap::<u64, Vec<u64>>::new();
    for range in merged(ranges) {
        let mut entries = Vec::new();
        journal.each_entry(range, |index, entry| {
            entries.extend(may_call_api(&entry).then_some(index));
        })?;
        journal.each_piece(&entries, |index, record| {
            let named = (record.begin == index).then(|| Parents::of(&record_links(index, &record)));
            let Some(Some(Ok(Parents(named)))) = named else { return };
            for parent in named.iter().filter_map(|it| parents.get(&it.dispatch)) {
                descendants.entry(*parent).or_default().push(index);
            }
        })?;
    }
    Ok(descendants)
}

/// Returns those of the messages with these last entries that list inner calls or were interrupted, by their
/// first entry.
fn candidates(journal: &Journal, mut lasts: Vec<u64>) -> io::Result<BTreeMap<u64, Candidate>> {
    lasts.sort_unstable();
    lasts.dedup();
    let mut candidates = BTreeMap::new();
    journal.each_piece(&lasts, |last, record| {
        let children = record_links(last, &record).iter().rev().find_map(Children::in_last_layer);
        let earliest = match children {
            Some(Ok(children)) => children.0.first().map(|it| it.index.min(record.begin)),
            Some(Err(_)) => Some(record.begin),
            None => is_interrupted(&record.entry).then_some(record.begin),
        };
        candidates.extend(earliest.map(|earliest| (record.begin, Candidate { last, earliest })));
    })?;
    Ok(candidates)
}

const fn may_call_api(entry: &Entry) -> bool {
    entry.is_of_message() && matches!(entry.opcode, Opcode::S | Opcode::SW)
}

fn merged(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|it| it.start);
    let mut merged = Vec::<Range<u64>>::new();
    for range in ranges {
        match merged.last_mut().filter(|last| range.start <= last.end) {
            Some(last) => last.end = last.end.max(range.end),
            None => merged.push(range),
        }
    }
    merged
}
