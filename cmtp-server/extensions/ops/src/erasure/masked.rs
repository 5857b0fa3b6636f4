//! [WHD-11] The calls in which a mask may cover the text to erase.
//!
//! A selection opens no box. Otherwise, anyone who names the text to erase could test a guess of a
//! password, because callers and the console's viewers see which calls are erased. A dry run, a stopped
//! node and a fleet's nodes also lack the key.

use cmtp_view::value::count;

/// Returns a warning of one line about the calls at `entries`, unless there are none. `selector` says how
/// to erase one of them.
pub(crate) fn masked_warning(entries: &[impl ToString], selector: &str) -> Option<String> {
    if entries.is_empty() {
        return None;
    }
    let calls = count(entries.len(), "kept call", "kept calls");
    let noun = if entries.len() == 1 { "entry" } else { "entries" };
    let shown = Vec::from_iter(entries.iter().take(ENTRIES_SHOWN).map(ToString::to_string));
    let more = if entries.len() > ENTRIES_SHOWN { ", …; --dry-run --json lists all" } else { "" };
    Some(format!(
        "the masked parts of {calls} were not searched ({noun} {}{more}); read such a call with \
         `cmtpd unmask`, and erase it {selector} if it has the text",
        shown.join(", ")
    ))
}

/// Every login has a mask, so even a dry run lists only a few.
const ENTRIES_SHOWN: usize = 10;
