//! Text that is safe for a terminal.

/// Escapes control and invisible characters, so that a peer can't manipulate the user's terminal.
///
/// Combining marks stay, because many scripts can't be written without them.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for (character, is_safe) in classified(text) {
        if is_safe { shown.push(character) } else { shown.extend(character.escape_debug()) }
    }
    shown
}

/// Each character of `text`, and whether a terminal may get it unescaped.
fn classified(text: &str) -> impl Iterator<Item = (char, bool)> {
    // The last character, unless it was escaped: a combining mark needs one to attach to.
    let mut base = None::<char>;
    text.chars().map(move |character| {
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
        base = is_safe.then_some(character);
        (character, is_safe)
    })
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

impl std::fmt::Display for PrintableJson<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = if f.alternate() { format!("{:#}", self.0) } else { self.0.to_string() };
        // `serde_json` escapes the controls below 0x20. Characters above `~` occur only inside
        // strings.
        classified(&text).try_for_each(|(character, is_safe)| {
            if character <= '~' || is_safe {
                return write!(f, "{character}");
            }
            character
                .encode_utf16(&mut [0; 2])
                .iter()
                .try_for_each(|unit| write!(f, "\\u{unit:04x}"))
        })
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
