//! The log of requests that the door or the node rejected.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use cmtp_base::clock::Instant;

use cmtp_codec::display::printable;
use cmtp_codec::http::link_secrets;

/// A log with a rate limit, so that a client in a retry loop cannot fill the disk.
#[derive(Debug)]
pub struct ErrorLog {
    write: fn(&str),
    window: Mutex<Window>,
}

#[derive(Debug)]
struct Window {
    start: Instant,
    /// Errors since `start`, including those that were not logged.
    count: u64,
}

impl ErrorLog {
    /// Creates a log whose lines go to `write`.
    pub fn new(write: fn(&str)) -> Self {
        Self { write, window: Mutex::new(Window { start: Instant::now(), count: 0 }) }
    }

    /// Logs a line, unless there are too many.
    pub fn log(&self, message: impl FnOnce() -> String) {
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        if window.start.elapsed() >= WINDOW {
            if window.count > LINES_MAX {
                (self.write)(&format!("further errors not logged: {}", window.count - LINES_MAX));
            }
            *window = Window { start: Instant::now(), count: 0 };
        }
        window.count += 1;
        if window.count <= LINES_MAX {
            (self.write)(&printable(&without_keys(&message())));
        }
    }
}

/// Removes the digits of each API key, the secret of each proof link, and the claims and signature of
/// each JWT. The key may be that of another door, or be mistyped.
pub fn without_keys(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut start = 0;
    for secret in link_secrets(text.as_bytes()) {
        kept.push_str(&text[start..secret.start]);
        start = secret.end;
    }
    let text = without_tokens(kept + &text[start..]);
    let mut parts = text.split(KEY_PREFIX);
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |text, part| {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_hexdigit());
        let is_key = part.len() - rest.len() >= KEY_DIGITS_MIN;
        if is_key { text + KEY_PREFIX + "…" + rest } else { text + KEY_PREFIX + part }
    })
}

fn without_tokens(text: String) -> String {
    let text = with_decoded_token(&text).unwrap_or(text);
    let Some((start, rest)) = text.split_once(CLAIMS_START) else { return text };
    let is_in_token = |it: char| it.is_ascii_alphanumeric() || "-_.…".contains(it);
    rest.split(CLAIMS_START).fold(start.to_owned(), |text, part| {
        text + CLAIMS_START + "…" + part.trim_start_matches(is_in_token)
    })
}

/// Decodes the percent-encoded characters that a token can have, if the result has a token.
fn with_decoded_token(text: &str) -> Option<String> {
    let decoded = |part: &str| {
        let character = char::from(u8::from_str_radix(part.get(..2)?, 16).ok()?);
        (character.is_ascii_alphanumeric() || "-_.%".contains(character)).then_some(character)
    };
    let mut text = text.contains('%').then(|| text.to_owned())?;
    for _ in 0..ENCODINGS_MAX {
        let mut parts = text.split('%');
        let start = parts.next().unwrap_or_default().to_owned();
        text = parts.fold(start, |mut text, part| {
            let character = decoded(part);
            text.push(character.unwrap_or('%'));
            text + if character.is_some() { &part[2..] } else { part }
        });
    }
    text.contains(CLAIMS_START).then_some(text)
}

/// The end of a JWT's header, and `{"` in Base64.
const CLAIMS_START: &str = ".eyJ";
/// The layers of percent-encoding in which a token is found.
const ENCODINGS_MAX: usize = 3;
const KEY_PREFIX: &str = "cmtp_";
const KEY_DIGITS_MIN: usize = 16;
/// At most `LINES_MAX` lines are logged in each `WINDOW`.
const WINDOW: Duration = Duration::from_secs(10);
const LINES_MAX: u64 = 50;
