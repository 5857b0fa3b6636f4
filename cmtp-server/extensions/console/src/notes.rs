//! [LOK-8] The calls that no search can find, although they may match its filters.

use cmtp_client_audit::search::Unsearched;
use cmtp_codec::Entry;
use cmtp_codec::http::Attribution;
use cmtp_server_store::clock;
use cmtp_server_store::journal::Follower;
use cmtp_view::value;

use crate::selection::Selection;
use crate::tab::Tab;
use crate::words::Word;

/// Returns a clause for each kind of such calls.
pub(super) async fn of(
    Selection { tab, filter, caller, trace, words, is_owner, .. }: &Selection,
    journal: &Follower,
) -> Vec<String> {
    let mut notes = Vec::new();
    let time_of =
        async |index| Some(Entry::from_bytes(journal.read(index, 1).await.ok()?.first()?)?.time);
    let mut start = 0;
    // Each restore opens a new log.
    while let Some(end) = journal.log_end(start).filter(|end| *end > start) {
        start = end;
        if let Some((from, to)) = time_of(end - 1).await.zip(time_of(end).await)
            && filter.overlaps(from, to)
        {
            notes.push(format!(
                "the node was restored, so calls between {} and {} may be lost",
                value::time(from),
                value::time(to)
            ));
        }
    }
    // [JRN-8] New calls get the time of the last entry.
    if let Some(last) = time_of(journal.durable().saturating_sub(1)).await
        && clock::is_in_future(last)
    {
        notes.push(format!(
            "the node's clock is behind its journal, so recent calls are listed at {}, whenever they were made",
            value::time(last)
        ));
    }
    if matches!(tab, Tab::Removed(_)) {
        notes.push(format!(
            "the configuration has no API named {tab}, so this tab gets no new calls"
        ));
    }
    if filter.user.as_deref().is_some_and(Attribution::is_identified) {
        notes.push(UNNAMED.to_owned());
    }
    if caller.is_some() {
        notes.push(WITH_USER.to_owned());
    }
    // [LOK-22]
    if words.iter().any(Word::omits_longer_words) {
        notes.push(WHOLE_WORDS.to_owned());
    }
    // [WHD-11]
    if filter.text.is_some() || !words.is_empty() {
        notes.push(Unsearched::MASKED_NOTE.to_owned());
    }
    // [LOK-16]
    if trace.is_some() {
        notes.push(TRACE.to_owned());
    }
    // [LOK-17]
    if tab.api().is_none() && !is_owner {
        notes.push(OWNER_ONLY.to_owned());
    }
    notes
}

const OWNER_ONLY: &str =
    "only the owner sees calls to removed routes here, and calls with a stored credential";
const WHOLE_WORDS: &str = "the search matches whole words, and omits calls that have the text only within a longer word; for a part, add *, as in ORD-30* or *3001";
const WITH_USER: &str = "calls that have a user are listed under that user, and not under a DID";
const TRACE: &str = "callers chose this link with their traceparent, so it proves nothing; a call is missing if that header was not sent, or is withheld";
const UNNAMED: &str = "calls that failed before the API named their user are listed under a credential, or under anonymous";
