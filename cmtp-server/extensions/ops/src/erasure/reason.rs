//! The reason of an erasure, which stays in the journal.

use percent_encoding::percent_decode_str;

use crate::erasure::error::OptionsError;

/// Fails if `reason` repeats one of `texts`, or the last element of one of `names` as a word. A name is
/// a user, a DID or a target.
pub(super) fn check(reason: &str, texts: &[&str], names: &[&str]) -> Result<(), OptionsError> {
    let reason = folded(reason);
    let has_end = |name: &&str| {
        let last = name.rsplit(['/', ':']).find(|it| !it.trim_matches('*').is_empty());
        last.is_some_and(|last| has_word(&reason, &folded(last)))
    };
    if texts.iter().any(|text| reason.contains(&folded(text))) || names.iter().any(has_end) {
        return Err(OptionsError::ReasonRepeatsText);
    }
    Ok(())
}

fn folded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().to_lowercase()
}

/// Order 7 is not in `ticket 4711`.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    })
}
