//! The parameter `search`: text that was typed or pasted, as words that must all match.

use cmtp_client_audit::search::Filter;
use cmtp_client_audit::summary::bloom::{BloomQuery, Fact};
use cmtp_client_audit::summary::{CallRow, Sender, Start};
use cmtp_codec::http::fold_case;
use cmtp_codec::team::Team;
use cmtp_spec::binding;
use cmtp_view::Extent;
use uuid::Uuid;

/// [LOK-22] A word, or the text between quotes.
#[derive(Clone, PartialEq)]
pub(super) struct Word {
    pub(super) text: String,
    pub(super) extent: Extent,
    /// The filter for the status that it may be.
    pub(super) status: Option<Filter>,
    /// Its [plain](Start::plain) form, if it may be a path, a target, a user's ID or a DID. Any other word would
    /// match all calls of an API by its name.
    plain: Option<String>,
    /// The digits of the message ID that it may be.
    digits: Option<String>,
    /// The DIDs of the team's members of this name.
    members: Vec<String>,
}

impl Word {
    fn new(text: String, extent: Extent) -> Self {
        let is_name = text.contains(['/', '?', ':']) || text.starts_with("z6Mk");
        let status = text.parse().ok().filter(|it| text.len() == 3 && (100..600).contains(it));
        let status = status.map(|status| {
            let mut filter = Filter::default();
            filter.status = Some((status, status));
            filter
        });
        let plain = is_name.then(|| Start::plain(&text));
        Self { digits: id_digits(&text), text, extent, status, plain, members: Vec::new() }
    }

    /// Returns whether a wildcard might find more. A whole message ID is no part of a longer one.
    pub(super) fn omits_longer_words(&self) -> bool {
        self.extent == Extent::Word && Uuid::try_parse(&self.text).is_err()
    }

    /// Returns the word as it applies to `team`, whose current names a list shows.
    pub(super) fn in_team(&self, team: &Team) -> Self {
        let text = fold_case(&self.text);
        let has_text = |name: &str| self.extent.is_in(&text, &fold_case(name));
        let keys =
            team.after(None).map(|(key, _)| key).filter(|it| team.name(it).is_some_and(has_text));
        Self { members: keys.map(ToString::to_string).collect(), ..self.clone() }
    }

    /// Returns whether it is a fact that a list shows of a call: the message ID, sender, method, path, target or status.
    pub(super) fn is_in_row(&self, row: &CallRow) -> bool {
        let Some(start) = &row.start else { return false };
        let is_id = |digits: &String| {
            let id = Uuid::from_bytes(row.id).simple().to_string();
            // The path of a look has the ID of the call that it asked for.
            let may_be_in_path = start.api == binding::CONSOLE_API || digits.len() == id.len();
            id.starts_with(digits)
                || id.ends_with(digits)
                || may_be_in_path && start.path.replace('-', "").contains(digits)
        };
        let status = row.response_status().0;
        let caller = if let Sender::Key(did) = &start.sender { Some(did) } else { None };
        if self.digits.as_ref().is_some_and(is_id)
            || self.text == start.method
            || self.status.as_ref().is_some_and(|it| it.status == Some((status, status)))
            || caller.is_some_and(|did| self.members.contains(did))
        {
            return true;
        }
        let Some(plain) = &self.plain else { return false };
        let has = |text: &str| self.extent.is_in(plain, &Start::plain(text));
        match path_of_url(plain) {
            // The call's host is not in the row, so only a whole path is specific enough.
            Some(whole) => whole.len() > 1 && whole == Start::plain(&start.path),
            None => {
                has(&start.path)
                    || start.path.starts_with('/') && has(&format!("{}{}", start.api, start.path))
                    || row.user().or(caller.map(String::as_str)).is_some_and(has)
            }
        }
    }

    /// Adds to `query` that a call has it, in its content or as [`Self::is_in_row`] finds it.
    pub(super) fn require(&self, query: &mut BloomQuery) {
        let plain = self.plain.as_deref().map(|it| path_of_url(it).unwrap_or(it));
        let digits = self.digits.as_deref();
        let texts = Vec::from_iter([self.text.as_str()].into_iter().chain(plain).chain(digits));
        let mut facts = digits.map(Fact::of_id).unwrap_or_default();
        facts.extend(self.members.iter().map(|did| Fact::Sender(did)));
        query.require(&texts, &facts);
    }
}

/// Splits `typed` at spaces, except within double quotes. It drops the punctuation around a word, because that comes
/// from a sentence, or from JSON that a page formats differently from the body.
pub(super) fn split(typed: &str) -> Result<Vec<Word>, String> {
    let mut words = Vec::<Word>::new();
    let mut rest = typed;
    loop {
        rest = rest.trim_start_matches(|it: char| it.is_whitespace() || OPENING.contains(it));
        if rest.is_empty() {
            break;
        }
        let is_open_before = rest.starts_with(WILDCARDS);
        rest = rest.trim_start_matches(WILDCARDS);
        let text;
        let is_open_after;
        if let Some((inner, after)) = quoted(rest) {
            text = inner;
            is_open_after = after.starts_with(WILDCARDS);
            rest = after.trim_start_matches(WILDCARDS);
        } else {
            // A quote without a second one is no part of a word.
            rest = rest.strip_prefix(QUOTES).unwrap_or(rest);
            let end = rest.find(|it: char| it.is_whitespace() || QUOTES.contains(&it));
            let word;
            (word, rest) = rest.split_at(end.unwrap_or(rest.len()));
            let word = word.trim_end_matches(|it| CLOSING.contains(it));
            is_open_after = word.ends_with(WILDCARDS);
            text = word.trim_end_matches(WILDCARDS).to_owned();
        }
        let extent = match (is_open_before, is_open_after) {
            (false, false) => Extent::Word,
            (false, true) => Extent::WordStart,
            (true, false) => Extent::WordEnd,
            (true, true) => Extent::Anywhere,
        };
        let word = Word::new(text, extent);
        if !fold_case(&word.text).is_empty() && !words.contains(&word) {
            words.push(word);
        }
    }
    match words.len() {
        0 => Err("expected a word, or text in double quotes".to_owned()),
        1..=WORDS_MAX => Ok(words),
        _ => Err(format!("expected at most {WORDS_MAX} words; put a sentence in double quotes")),
    }
}

/// Splits off the text between the quotes at the start of `text`, without the escapes of JSON.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    if let Some(Ok(string)) = strings.next() {
        return Some((string, &text[strings.byte_offset()..]));
    }
    let (inner, after) = text.strip_prefix(QUOTES)?.split_once(QUOTES)?;
    Some((inner.to_owned(), after))
}

/// Returns the path of a URL, which may be empty. Returns `None` for any other text.
fn path_of_url(text: &str) -> Option<&str> {
    let url = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    Some(url.find('/').map_or("", |at| &url[at..]))
}

/// Returns the digits of a message ID, or of a part of one that is too long to match by chance.
fn id_digits(word: &str) -> Option<String> {
    let digits = word.replace('-', "").to_ascii_lowercase();
    let is_hexadecimal = digits.bytes().all(|it| it.is_ascii_hexdigit());
    (is_hexadecimal && (Fact::ID_DIGITS..=32).contains(&digits.len())).then_some(digits)
}

/// The punctuation of sentences, of JSON and of a headline.
const OPENING: &str = "{}[]()<>,:;'`‘’«»→·#¿¡「（";
const CLOSING: &str = "{}[]()<>,:;'`‘’«»→·.!?」）。、，";
/// A page marks the text that it has cut with the second.
const WILDCARDS: [char; 2] = ['*', '…'];
/// Phones and word processors replace the first.
const QUOTES: [char; 4] = ['"', '“', '”', '„'];
const WORDS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use cmtp_view::Extent;

    use super::{Word, split};

    fn shown(word: &Word) -> String {
        let text = &word.text;
        match word.extent {
            Extent::WordStart => format!("{text}…"),
            Extent::WordEnd => format!("…{text}"),
            Extent::Anywhere => format!("…{text}…"),
            _ => text.clone(),
        }
    }

    #[test]
    fn text_is_split_as_a_page_shows_it() {
        for (typed, expected) in [
            (" Zoë\tMüller  ORD-7 Zoë", &["Zoë", "Müller", "ORD-7"][..]),
            (r#""state": "refunded","#, &["state", "refunded"]),
            (
                r#"{"name":"Zo\u00eb \"Z\" M","qty":2,"tags":["a"]}"#,
                &["name", "Zoë \"Z\" M", "qty", "2", "tags", "a"],
            ),
            ("“Zoë Müller” tea", &["Zoë Müller", "tea"]),
            (r#""C:\dir" 5" disk"#, &[r"C:\dir", "5", "disk"]),
            ("x-request-id: a:b,c", &["x-request-id", "a:b,c"]),
            ("GET /a?b[]=1… →", &["GET", "/a?b[]=1…"]),
            (
                "<zoe@globex.test>; #ORD-1 (ORD-2) ORD-3. 'ORD-4'?",
                &["zoe@globex.test", "ORD-1", "ORD-2", "ORD-3", "ORD-4"],
            ),
            (
                r#"(ORD-3*) *.pdf *ann* *"a b"* "a*" a*b C#"#,
                &["ORD-3…", "….pdf", "…ann…", "…a b…", "a*", "a*b", "C#"],
            ),
        ] {
            assert_eq!(
                Vec::from_iter(split(typed).unwrap_or_default().iter().map(shown)),
                expected,
                "{typed}"
            );
        }
        for typed in [
            " ",
            "\u{307}",
            "\"\"",
            "\"",
            "{},",
            "* ** .",
            &String::from_iter((0..33).map(|it| format!("{it} "))),
        ] {
            assert!(split(typed).is_err(), "{typed}");
        }
    }
}
