//! The parameter `search`: text that was typed or pasted, as words that must all match.

use cmtp_client::audit::summary::bloom::{BloomQuery, Fact};
use cmtp_client::audit::summary::{CallRow, Start};
use cmtp_codec::http::fold_case;
use uuid::Uuid;

/// Splits `typed` at spaces, except within double quotes. It drops the punctuation between the values of JSON,
/// because a page formats that differently from the body.
pub(super) fn split(typed: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::<String>::new();
    let mut rest = typed;
    loop {
        rest = rest.trim_start_matches(|it: char| it.is_whitespace() || PUNCTUATION.contains(it));
        if rest.is_empty() {
            break;
        }
        let word;
        (word, rest) = quoted(rest).unwrap_or_else(|| {
            let end = rest.find(|it: char| it.is_whitespace() || QUOTES.contains(&it));
            let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
            let word = word.trim_end_matches(|it| PUNCTUATION.contains(it));
            // A quote without a second one is no part of a word.
            (
                word.to_owned(),
                if word.is_empty() { after.trim_start_matches(QUOTES) } else { after },
            )
        });
        if !fold_case(&word).is_empty() && !words.contains(&word) {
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

/// Returns whether `word` is a fact that the page shows of a call, and that is not in its content: its message ID,
/// its method, or its path with the API's name or the query.
pub(super) fn is_in_row(word: &str, row: &CallRow, is_only_word: bool) -> bool {
    let id = || Uuid::from_bytes(row.id).simple().to_string();
    if id_digits(word).is_some_and(|digits| id().starts_with(&digits) || id().ends_with(&digits)) {
        return true;
    }
    let Some(start) = &row.start else { return false };
    // The path of a look has the ID of the call that it asked for.
    if id_digits(word).is_some_and(|digits| start.path.replace('-', "").contains(&digits)) {
        return true;
    }
    if !word.contains(['/', '?']) {
        return word == start.method && !is_only_word;
    }
    let path = Start::plain(&start.path);
    let word = Start::plain(word);
    match path_of_url(&word) {
        // The call's host is not in the row, so only a whole path is specific enough.
        Some(whole) => whole == path && path.len() > 1,
        None => path.contains(&word) || format!("{}{path}", start.api).starts_with(&word),
    }
}

/// Adds to `query` that a call has `word`, in its content or as [`is_in_row`] finds it.
pub(super) fn require(word: &str, query: &mut BloomQuery) {
    let plain = Start::plain(word);
    let digits = id_digits(word);
    let path = word.contains(['/', '?']).then(|| path_of_url(&plain).unwrap_or(&plain));
    let texts = Vec::from_iter([word].into_iter().chain(path).chain(digits.as_deref()));
    query.require(&texts, &digits.as_deref().map(Fact::of_id).unwrap_or_default());
}

/// Returns the path of a URL, which may be empty. Returns `None` for any other text.
fn path_of_url(text: &str) -> Option<&str> {
    let url = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    Some(url.find('/').map_or("", |at| &url[at..]))
}

/// Returns the digits of a message ID, or of a part of one that is too long to match by chance.
pub(super) fn id_digits(word: &str) -> Option<String> {
    let digits = word.replace('-', "").to_ascii_lowercase();
    let is_hexadecimal = digits.bytes().all(|it| it.is_ascii_hexdigit());
    (is_hexadecimal && (Fact::ID_DIGITS..=32).contains(&digits.len())).then_some(digits)
}

/// That of JSON, of a headline, and of text that a page has cut.
const PUNCTUATION: &str = "{}[],:→·…";
/// Phones and word processors replace the first.
const QUOTES: [char; 4] = ['"', '“', '”', '„'];
const WORDS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::split;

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
            ("GET /a?b[]=1… →", &["GET", "/a?b[]=1"]),
        ] {
            assert_eq!(split(typed).unwrap_or_default(), expected, "{typed}");
        }
        for typed in [
            " ",
            "\u{307}",
            "\"\"",
            "\"",
            "{},",
            &String::from_iter((0..33).map(|it| format!("{it} "))),
        ] {
            assert!(split(typed).is_err(), "{typed}");
        }
    }
}
