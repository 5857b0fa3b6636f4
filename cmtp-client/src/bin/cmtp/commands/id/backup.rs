//! `cmtp id backup` and `cmtp id restore`.

use std::io::{self, BufRead, IsTerminal, Read};

use anyhow::{Context, bail, ensure};
use bip39::Language;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use cmtp_client::{Home, Keyring, text};
use serde_json::json;

use crate::commands::id::{self, CreateOptions};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;

/// Print the 24 words that restore your root and its personas.
///
/// Write them on paper. Anyone who has them can act as you, without a passphrase. They do not
/// restore persona names or imported personas.
///
///   cmtp id backup
///   cmtp id backup --plain | age -p > words.age
///
/// Exit codes: 0 success, 2 the identity has no root, such as one that predates personas.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Backup {
    /// Print the words on one line, without numbers.
    #[arg(long, conflicts_with = "json")]
    plain: bool,
    #[command(flatten)]
    format: Format,
}

/// Restore an identity from the 24 words of `cmtp id backup`.
///
/// Reads the words from standard input, on any number of lines. If they are numbered, the numbers
/// give their order. The personas are named main, persona-1, persona-2 and so on. Their DIDs are
/// unchanged, and are printed.
///
///   cmtp id restore --personas 3
///   age -d words.age | cmtp id restore --no-passphrase
///
/// Exit codes: 0 success, 2 invalid words, an identity already exists, or CMTP_HOME is not
/// writable.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Restore {
    /// Number of personas to restore, 1 to 1000; `cmtp id persona add` derives more later.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = RangedU64ValueParser::<u32>::new().range(1..=1000))]
    personas: u32,
    #[command(flatten)]
    options: CreateOptions,
}

impl Backup {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let words = id::load(home)?.words().map_err(Failure::usage)?;
        eprintln!("Anyone who has these words can act as you. Do not share or photograph them.");
        let list: Vec<_> = words.split(' ').collect();
        let lines: Vec<_> =
            list.iter().zip(1..).map(|(word, n)| format!("{n:2}. {word}")).collect();
        let text = if self.plain { list.join(" ") } else { lines.join("\n") };
        self.format.print(&text, &json!({ "words": list }))?;
        Ok(Exit::Success)
    }
}

impl Restore {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        self.options.check(home)?;
        let words = read_words()?;
        let restored = Keyring::restore(&words, self.personas).map_err(Failure::usage)?;
        self.options.store(restored, home)?;
        Ok(Exit::Success)
    }
}

/// Reads the words from standard input: to its end, or on a terminal until there are enough.
fn read_words() -> anyhow::Result<String> {
    let mut typed = Vec::new();
    let mut input = io::stdin().lock().take(WORDS_MAX);
    if io::stdin().is_terminal() {
        eprintln!("Type the 24 words, on one or more lines:");
        while input.read_until(b'\n', &mut typed).context("standard input")? > 0 {
            if numbered(&String::from_utf8_lossy(&typed)).len() >= WORDS {
                break;
            }
        }
    } else {
        input.read_to_end(&mut typed).context("standard input")?;
    }
    let text = text::decode(&typed).context("standard input")?;
    ensure!(
        !text.starts_with(AGE_HEADER),
        "standard input is encrypted; decrypt it first: age -d words.age | cmtp id restore"
    );
    in_order(numbered(&text))
}

/// Splits text into words with optional numbers: `1. word`, `1) word`, `1:word`, `#1 word`,
/// `word,`.
fn numbered(text: &str) -> Vec<(Option<usize>, String)> {
    let (mut words, mut number) = (Vec::new(), None);
    for piece in text.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty()) {
        let word = piece.trim_start_matches(|it: char| it.is_ascii_digit());
        let digits = &piece[..piece.len() - word.len()];
        number = digits.parse().ok().or(number);
        if !word.is_empty() {
            words.push((number.take(), word.to_owned()));
        }
    }
    words
}

/// Sorts the words by their numbers, if they have any. Users often write them in two columns.
fn in_order(mut words: Vec<(Option<usize>, String)>) -> anyhow::Result<String> {
    if words.len() == WORDS && words.iter().any(|(number, _)| number.is_some()) {
        words.sort_by_key(|(number, _)| *number);
        let wrong = (1..).zip(&words).find(|(position, (number, _))| *number != Some(*position));
        if let Some((position, _)) = wrong {
            bail!(
                "exactly one word must have number {position}; fix the numbers, or omit them all"
            );
        }
    }
    let words: Vec<_> = words.into_iter().map(|(_, word)| complete_word(word)).collect();
    Ok(words.join(" "))
}

/// Expands a four-letter prefix, as used on steel backup plates. Such prefixes are unique.
fn complete_word(word: String) -> String {
    if word.chars().count() != 4 {
        return word;
    }
    let prefix = word.to_lowercase();
    let found = Language::English.words_by_prefix_iter(&prefix).next().map(str::to_owned);
    found.unwrap_or(word)
}

/// Enough bytes for 24 numbered words of 8 letters, with plenty of whitespace.
const WORDS_MAX: u64 = 4096;
const WORDS: usize = 24;
/// The start of an armored `age` file.
const AGE_HEADER: &str = "-----BEGIN AGE";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn words_are_read_in_the_order_of_their_numbers() {
        let words: Vec<_> = ('a'..='x').map(String::from).collect();
        let clean = words.join(" ");
        let read = |text: &str| in_order(numbered(text));
        let lines = |form: fn(usize, &String) -> String| {
            let lines: Vec<_> =
                (1..).zip(&words).map(|(number, word)| form(number, word)).collect();
            lines.join("\n")
        };
        for text in [
            clean.clone(),
            clean.replace(' ', ", "),
            lines(|number, word| format!("{number:2}. {word}")),
            lines(|number, word| format!("{number}) {word}")),
            lines(|number, word| format!("{number}: {word}")),
            lines(|number, word| format!("{number}.{word}")),
            lines(|number, word| format!("#{number}\t{word} ")),
            lines(|number, word| format!("({number}) {word}")),
            lines(|number, word| format!("{number}{word}")),
        ] {
            assert_eq!(read(&text).unwrap(), clean, "{text}");
        }
        let columns: Vec<_> = (0..12)
            .map(|row| format!("{}. {}\t{}. {}", row + 1, words[row], row + 13, words[row + 12]))
            .collect();
        assert_eq!(read(&columns.join("\n")).unwrap(), clean);
        let short =
            [(None, "ABAN".to_owned()), (None, "able".to_owned()), (None, "abou".to_owned())];
        assert_eq!(in_order(short.to_vec()).unwrap(), "abandon able about");
        let twice = lines(|number, word| format!("{}. {word}", number.min(23)));
        assert!(read(&twice).unwrap_err().to_string().contains("number 24"));
    }
}
