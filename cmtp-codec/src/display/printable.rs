//! Text that is safe for a terminal.

use std::{fmt, io};

use serde::Serialize;

/// Escapes control and invisible characters, so that a peer can't manipulate the user's terminal.
///
/// Combining marks stay, because many scripts can't be written without them.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut classifier = Classifier::default();
    for character in text.chars() {
        if classifier.is_safe(character) {
            shown.push(character)
        } else {
            shown.extend(character.escape_debug())
        }
    }
    shown
}

/// The decision for each character of a text, in order.
#[derive(Default)]
struct Classifier {
    /// The last character, unless it was escaped: a combining mark needs one to attach to.
    base: Option<char>,
}

impl Classifier {
    /// Returns whether a terminal may get the next character unescaped.
    fn is_safe(&mut self, character: char) -> bool {
        let base = self.base;
        let is_safe = match character {
            ' '..='~' => true,
            // Selects the text or emoji form of a symbol. After anything else it only hides data.
            '\u{fe0e}' | '\u{fe0f}' => base.is_some_and(|it| !it.is_ascii() && is_visible(it)),
            // The other combining marks that are invisible.
            '\u{34f}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}' => false,
            '\u{fe00}'..='\u{fe0d}' | '\u{e0100}'..='\u{e01ef}' => false,
            // `str::escape_debug` escapes a combining mark only at the start of a string.
            _ => {
                is_visible(character)
                    || base.is_some() && format!("a{character}").escape_debug().count() == 2
            }
        };
        self.base = is_safe.then_some(character);
        is_safe
    }
}

/// Whether a character is printable by itself.
fn is_visible(character: char) -> bool {
    character.escape_debug().len() == 1
}

/// JSON that is safe to print on a terminal. `{:#}` indents it.
///
/// Every character that [`printable`] escapes is written as `\uXXXX`, so a JSON parser reads the
/// same value.
#[derive(Clone, Copy, Debug)]
pub struct PrintableJson<'a>(pub &'a serde_json::Value);

impl PrintableJson<'_> {
    /// Formats any value in this way. It passes the text on in pieces, and never holds all of it.
    ///
    /// # Errors
    /// The error of `f`, or `value` has no JSON form.
    pub fn format(value: &impl Serialize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_indented = f.alternate();
        let out = JsonEscaper { out: f, classifier: Classifier::default() };
        let written = match is_indented {
            true => serde_json::to_writer_pretty(out, value),
            false => serde_json::to_writer(out, value),
        };
        written.map_err(|_without_detail| fmt::Error)
    }
}

impl fmt::Display for PrintableJson<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Self::format(self.0, f)
    }
}

/// The output of `serde_json`, which writes only whole characters.
struct JsonEscaper<W> {
    out: W,
    classifier: Classifier,
}

impl<W: fmt::Write> JsonEscaper<W> {
    /// `serde_json` escapes the controls below 0x20. Characters above `~` occur only inside strings.
    fn escape(&mut self, text: &str) -> fmt::Result {
        // Base64 is ASCII, in which only the last character affects what follows.
        let is_plain = text.is_ascii() && !text.contains('\u{7f}');
        let checked = if is_plain { text.len().saturating_sub(1) } else { 0 };
        let mut written = 0;
        for (at, character) in text[checked..].char_indices() {
            if self.classifier.is_safe(character) || character <= '~' {
                continue;
            }
            self.out.write_str(&text[written..checked + at])?;
            written = checked + at + character.len_utf8();
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(self.out, "\\u{unit:04x}")?;
            }
        }
        self.out.write_str(&text[written..])
    }
}

impl<W: fmt::Write> io::Write for JsonEscaper<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = str::from_utf8(bytes).map_err(io::Error::other)?;
        self.escape(text).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn visible_combining_marks_are_not_escaped() {
        for text in ["नमस्ते", "สวัสดี", "e\u{301}", "I \u{2764}\u{fe0f} it", "שָׁלוֹם"]
        {
            assert_eq!(printable(text), text);
            assert_eq!(PrintableJson(&json!(text)).to_string(), format!("\"{text}\""));
        }
        for (text, shown) in [
            ("\u{301}a", "\\u{301}a"),
            ("\n\u{301}", "\\n\\u{301}"),
            ("echo\u{fe0f}", "echo\\u{fe0f}"),
            ("é\u{34f}\u{e0100}\u{200c}", "é\\u{34f}\\u{e0100}\\u{200c}"),
            ("\u{2764}\u{fe0f}\u{fe0f}", "\u{2764}\u{fe0f}\\u{fe0f}"),
        ] {
            assert_eq!(printable(text), shown);
        }
    }
}
