//! Whom or what messages are about.

use std::path::Path;
use std::str::FromStr;

use cmtp_codec::{Body, Fqmn, Link, Message, PublicKey};
use cmtp_server::{Degree, check_journal};
use cmtp_spec::EntryType;
use data_encoding::HEXLOWER;
use memchr::memmem;

/// A person; or a key of State, a channel or a name.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    /// As it was written.
    pub(super) text: String,
    /// What messages call it.
    word: String,
    /// The same within a text in JSON.
    quoted: String,
    pub(super) persona: Option<PublicKey>,
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with("did:") {
            let persona = cmtp_client::text::did(text).map_err(|error| error.to_string())?;
            return Ok(Self::new(text, &persona.multibase(), Some(persona)));
        }
        let wrong = "expected a DID, or a target such as 0xS:0x001:color";
        let target = Fqmn::parse_target(text).map_err(|error| format!("{wrong}: {error}"))?;
        let (_, word) = target.target().split_once(':').ok_or(wrong)?;
        Ok(Self::new(text, word, None))
    }
}

impl Subject {
    fn new(text: &str, word: &str, persona: Option<PublicKey>) -> Self {
        let quoted = serde_json::Value::from(word).to_string();
        let quoted = quoted.trim_matches('"').to_owned();
        Self { text: text.to_owned(), word: word.to_owned(), quoted, persona }
    }

    /// The seals of the messages that tell of it, and are not erased to this degree yet; and whether the node has contracts.
    pub(super) fn messages(
        &self,
        (journal, node): (&Path, &PublicKey),
        degree: Degree,
    ) -> anyhow::Result<(Vec<String>, bool)> {
        let (mut seals, mut has_contracts) = (Vec::new(), false);
        check_journal(journal, node, |entry| {
            has_contracts |= entry.entry.entry_type == EntryType::CHANGES;
            let is_left = entry.erased.is_none_or(|erased| erased < degree);
            if is_left && entry.message.as_ref().is_some_and(|message| self.is_in(message)) {
                seals.push(HEXLOWER.encode(&entry.entry.seal.0));
            }
        })?;
        Ok((seals, has_contracts))
    }

    fn is_in(&self, message: &Message) -> bool {
        let layers = || message.links.iter().filter_map(Link::layer);
        let in_key = |value: &[u8]| self.persona.is_some_and(|persona| persona.0 == value);
        // Parts of a stream may part a word.
        let bodies: Vec<u8> = layers()
            .filter_map(|layer| match &layer.body {
                Body::Present { data, .. } => Some(&data[..]),
                _ => None,
            })
            .collect::<Vec<_>>()
            .concat();
        // Lists and answers to batches name keys in JSON.
        has_word(&bodies, self.word.as_bytes())
            || (self.quoted != self.word && has_word(&bodies, self.quoted.as_bytes()))
            || layers().any(|layer| {
                Some(layer.actor) == self.persona
                    || layer.fields().any(|field| {
                        in_key(&field.value) || has_word(&field.value, self.word.as_bytes())
                    })
            })
    }
}

/// Whether a text has a word that goes on neither before nor behind: `a:b` is not in `a:bc`, and it is in `a:b:c`.
fn has_word(text: &[u8], word: &[u8]) -> bool {
    let goes_on = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.~%".contains(byte);
    memmem::find_iter(text, word).any(|at| {
        let (before, behind) = (&text[..at], &text[at + word.len()..]);
        !before.last().is_some_and(goes_on) && !behind.first().is_some_and(goes_on)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_found_where_it_is_whole() {
        for text in ["a:b", "0xS:a:b", "{\"target\":\"0xS:a:b\"}", "a:bc a:b", "0xS:a:b:c"] {
            assert!(has_word(text.as_bytes(), b"a:b"), "{text}");
        }
        for text in ["", "a:", "a:bc", "0xS:aa:b", "a:b.c", "a:b%20"] {
            assert!(!has_word(text.as_bytes(), b"a:b"), "{text}");
        }
    }
}
