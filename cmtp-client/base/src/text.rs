//! Texts as people have them: files, variables, paths and values that were saved, copied or typed somewhere else.
//!
//! An ordinary one reads as its clean twin does: with a byte-order mark, with the line ends of Windows, in quotes. One of which
//! nobody can say what it means is refused, and the message names what it is and what to do. Nothing here is for the wire,
//! where each text has one form.
//!
//! Start from [`read`] for a file, [`decode`] for bytes that came another way, and [`variable`] for the environment.

mod lines;
mod time;

use std::borrow::Cow;
use std::env::{self, VarError};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cmtp_codec::{DidError, PublicKey};
use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

pub use self::lines::{Line, LineFault, LineReader};
pub use self::time::{BadDuration, BadTime, duration, format_duration, seconds, time};

/// Reads a file of text that has `max` bytes at most; each line ends with a line feed alone.
///
/// # Errors
/// [`TextError`] names the file, what is wrong with it, and the cure.
pub fn read(path: &Path, max: u64) -> Result<String, TextError> {
    let failed = |fault| TextError { path: path.to_owned(), fault };
    let bytes = bytes(path, max).map_err(failed)?;
    let text = decode(&bytes).map_err(|error| failed(TextFault::NotText(error)))?;
    Ok(text.into_owned())
}

fn bytes(path: &Path, max: u64) -> Result<Vec<u8>, TextFault> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(TextFault::Folder);
    }
    let mut bytes = Vec::new();
    file.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max { Err(TextFault::TooLong { max }) } else { Ok(bytes) }
}

/// The text that bytes are: UTF-8, without byte-order marks, each line ended by a line feed alone.
///
/// ```
/// use cmtp_base::text::{NotText, decode};
///
/// assert_eq!(decode(b"\xef\xbb\xbfone\r\ntwo")?, "one\ntwo");
/// assert_eq!(decode(b"\xff\xfeo\0n\0e\0"), Err(NotText::Utf16));
/// assert_eq!(decode(b"one\ncaf\xe9"), Err(NotText::Encoding { line: 2 }));
/// # Ok::<(), NotText>(())
/// ```
///
/// # Errors
/// [`NotText`] says what they are instead.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    if let Some(other) = NotText::recognise(bytes) {
        return Err(other);
    }
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        NotText::Encoding { line: 1 + before.iter().filter(|&&byte| byte == b'\n').count() }
    })?;
    let text = text.strip_prefix(MARK).unwrap_or(text);
    if !text.contains(['\r', MARK]) {
        return Ok(Cow::Borrowed(text));
    }
    // Files that were joined have a mark where each of them begins.
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n");
    Ok(Cow::Owned(text))
}

/// A value without what people copy along with it: white space, quotes or angle brackets around it.
///
/// ```
/// assert_eq!(cmtp_base::text::value(" “did:key:z6Mk” \n"), "did:key:z6Mk");
/// ```
pub fn value(text: &str) -> &str {
    let text = trim(text);
    let inner =
        QUOTES.iter().find_map(|&(open, close)| text.strip_prefix(open)?.strip_suffix(close));
    inner.map_or(text, trim)
}

fn trim(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || INVISIBLE.contains(&it))
}

/// A token without what people copy along with it: quotes, `Bearer`, `NAME=` before it, the breaks of long lines.
///
/// ```
/// assert_eq!(cmtp_base::text::token("export CMTP_TOKEN=\"e30.e3\n0.c2ln\"\n"), "e30.e30.c2ln");
/// ```
pub fn token(text: &str) -> String {
    let mut text = value(text);
    for word in ["export ", "set ", "$env:"] {
        text = text.strip_prefix(word).map_or(text, str::trim_start);
    }
    if let Some((name, token)) = text.split_once('=')
        && !name.is_empty()
        && name.trim_end().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        text = value(token);
    }
    if let Some((_, token)) = text.split_once(':').filter(|(name, _)| is_header(name)) {
        text = value(token);
    }
    if let Some((scheme, token)) = text.split_once(char::is_whitespace)
        && scheme.eq_ignore_ascii_case("bearer")
    {
        text = value(token);
    }
    // A terminal or a letter breaks long lines.
    text.split_whitespace().collect()
}

/// What may have been typed where a file was sealed under this passphrase, the likeliest first. It is sealed under the first.
///
/// The letters count, and not how a keyboard or a file spells them: `é` is one character (Unicode's form NFC) or two, and secrets
/// from files have a line end behind them. Releases of before took the text as it came.
///
/// ```
/// let spellings = cmtp_base::text::spellings("cafe\u{301}\n");
/// assert_eq!(*spellings[0], "caf\u{e9}");
/// ```
pub fn spellings(passphrase: &str) -> Vec<Zeroizing<String>> {
    let line = passphrase.strip_suffix('\n').unwrap_or(passphrase);
    let line = line.strip_suffix('\r').unwrap_or(line);
    let forms =
        [line.nfc().collect(), line.to_owned(), line.nfd().collect(), passphrase.to_owned()];
    let mut spellings: Vec<Zeroizing<String>> = Vec::new();
    for form in forms.map(Zeroizing::new) {
        if !spellings.contains(&form) {
            spellings.push(form);
        }
    }
    spellings
}

/// An environment variable; `None` where it is not set, or empty.
///
/// # Errors
/// [`BadVariable`] where it is set and no UTF-8: it is never taken for one that is not set.
pub fn variable(name: &'static str) -> Result<Option<String>, BadVariable> {
    match env::var(name) {
        Ok(value) => Ok(Some(value).filter(|value| !value.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(BadVariable { name }),
    }
}

/// A path that no shell read: `~` and `$HOME` at its beginning are the home directory.
///
/// What is there already under the name as it stands is meant: releases of before made folders that are called `~`.
///
/// # Errors
/// [`BadPath`] where it begins with another's home, or another variable.
pub fn path(typed: &Path) -> Result<PathBuf, BadPath> {
    let mut parts = typed.iter();
    let first = parts.next().and_then(OsStr::to_str).unwrap_or_default();
    if !first.starts_with(['~', '$']) || typed.exists() {
        return Ok(typed.to_owned());
    }
    let bad = |fault| BadPath { path: typed.to_owned(), fault };
    if !["~", "$HOME", "${HOME}"].contains(&first) {
        return Err(bad(if first.starts_with('~') {
            PathFault::User
        } else {
            PathFault::Variable
        }));
    }
    let home = env::var_os("HOME").filter(|home| !home.is_empty());
    Ok(PathBuf::from(home.ok_or_else(|| bad(PathFault::NoHome))?).join(parts.as_path()))
}

/// A DID as it is typed or copied.
///
/// # Errors
/// [`BadDid`], where it was shortened, too.
pub fn did(text: &str) -> Result<PublicKey, BadDid> {
    let text = value(text);
    let is_short = text.contains('…') || text.contains("..");
    text.parse().map_err(|error| if is_short { BadDid::Shortened } else { BadDid::Other(error) })
}

/// A whole number as it is typed.
///
/// # Errors
/// [`BadNumber`] for anything but digits: what a point or a comma means depends on who wrote it.
pub fn number(text: &str) -> Result<u64, BadNumber> {
    let digits = value(text);
    // `parse` would take a sign.
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse().ok().filter(|_| is_plain);
    number.ok_or_else(|| BadNumber { text: text.to_owned() })
}

fn is_header(name: &str) -> bool {
    name.trim_end().eq_ignore_ascii_case("authorization")
}

/// Why a file can't be read as text.
#[derive(Debug, thiserror::Error)]
#[error("{}{}: {fault}", if matches!(fault, TextFault::Io(_)) { "can't read " } else { "" }, path.display())]
pub struct TextError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub fault: TextFault,
}

impl TextError {
    /// Whether there is no such file.
    pub fn is_missing(&self) -> bool {
        matches!(&self.fault, TextFault::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// What is wrong with a file of text.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TextFault {
    /// The system can't read it.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A folder.
    #[error("it is a folder; name a file in it")]
    Folder,
    /// More than is ever needed.
    #[error("it has more than {max} bytes; is it the file that you mean?")]
    TooLong {
        /// How many it may have.
        max: u64,
    },
    /// Other bytes.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// What bytes are that are no text in UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotText {
    /// UTF-16, or UTF-32.
    #[error("it is text in UTF-16, which Windows calls Unicode; save it as UTF-8")]
    Utf16,
    /// Another encoding.
    #[error(
        "line {line}: it is not UTF-8; if it is text (in Latin-1 or Windows-1252, say), save it as UTF-8"
    )]
    Encoding {
        /// Where, counted from 1.
        line: usize,
    },
    /// A file of a word processor, a browser and the like.
    #[error("it is {what}; save it as plain text (UTF-8)")]
    Document {
        /// What it is, with its article.
        what: &'static str,
    },
}

impl NotText {
    fn recognise(bytes: &[u8]) -> Option<Self> {
        let begins = |with: &[u8]| bytes.starts_with(with);
        // Without a mark every other byte of plain letters is 0.
        let is_wide = matches!(bytes, [0, 1..=255, 0, 1..=255, ..] | [1..=255, 0, 1..=255, 0, ..]);
        if is_wide || begins(b"\xff\xfe") || begins(b"\xfe\xff") || begins(b"\0\0\xfe\xff") {
            return Some(Self::Utf16);
        }
        if bytes.windows(COLOUR.len()).any(|it| it == COLOUR) {
            return Some(Self::Document { what: "copied from a terminal, with its colours" });
        }
        let document = DOCUMENTS.iter().find(|(beginning, _)| begins(beginning));
        document.map(|&(_, what)| Self::Document { what })
    }
}

/// A variable that is set, and that nobody can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name} is set, and is not UTF-8: set it again from a terminal or a file in UTF-8, or unset it"
)]
pub struct BadVariable {
    /// Its name.
    pub name: &'static str,
}

/// A path that only a shell could read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}: {fault} (what has that very name is ./{0})", path.display())]
pub struct BadPath {
    /// As it was typed.
    pub path: PathBuf,
    /// What is wrong with it.
    pub fault: PathFault,
}

/// Why a path can't be read without a shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PathFault {
    /// `~name`.
    #[error("only ~/ is known here, and no other's home; write the path out")]
    User,
    /// `$NAME`.
    #[error("no variable but $HOME is known here; write the path out")]
    Variable,
    /// `HOME` is not set.
    #[error("HOME is not set; write the path out")]
    NoHome,
}

/// A text that is no DID.
///
/// Exhaustive, because the client maps each variant to an error of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadDid {
    /// Dots stand for a part of it.
    #[error("it was shortened; a DID is taken whole, as `cmtp id show` and `cmtpd did` print it")]
    Shortened,
    /// Something else.
    #[error(transparent)]
    Other(#[from] DidError),
}

/// A text that is no whole number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?}: expected a whole number in digits alone, such as 1000, without unit, point or comma"
)]
pub struct BadNumber {
    /// What stands there.
    pub text: String,
}

/// The byte-order mark.
const MARK: char = '\u{feff}';
/// What is no white space by its class, and can't be seen either.
const INVISIBLE: [char; 4] = [MARK, '\u{200b}', '\u{200e}', '\u{2060}'];
const QUOTES: [(char, char); 8] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('<', '>'),
    ('“', '”'),
    ('„', '“'),
    ('‘', '’'),
    ('«', '»'),
];
/// How a terminal's colours begin.
const COLOUR: &[u8] = b"\x1b[";
/// How files begin that people take for text.
const DOCUMENTS: [(&[u8], &str); 7] = [
    (b"{\\rtf", "a rich-text file"),
    (b"PK\x03\x04", "a document or an archive (.docx, .odt, .zip)"),
    (b"\xd0\xcf\x11\xe0", "a document of Word (.doc)"),
    (b"%PDF-", "a PDF"),
    (b"\x1f\x8b", "a compressed file (.gz)"),
    (b"<!DOCTYPE html", "a web page, and not the file that it shows"),
    (b"<html", "a web page, and not the file that it shows"),
];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::log::Policy;

    use super::*;

    #[test]
    fn an_ordinary_text_reads_as_its_clean_twin() {
        for (bytes, text) in [
            ("a\nb\n", "a\nb\n"),
            ("\u{feff}a\nb\n", "a\nb\n"),
            ("a\r\nb\r\n", "a\nb\n"),
            ("a\rb\r", "a\nb\n"),
            ("\u{feff}a\r\n\u{feff}b", "a\nb"),
            ("a\u{feff}b", "a\u{feff}b"),
            ("", ""),
        ] {
            assert_eq!(decode(bytes.as_bytes()).unwrap(), text, "{bytes:?}");
        }
        // What the codec alone refuses.
        let policy = "# mine\r\nquorum none\r\n";
        assert!(policy.parse::<Policy>().is_err());
        assert!(decode(policy.as_bytes()).unwrap().parse::<Policy>().is_ok());
    }

    #[test]
    fn what_is_no_text_is_named() {
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        for (bytes, says) in [
            (wide("\u{feff}a = 1"), "UTF-16"),
            (wide("a = 1"), "UTF-16"),
            (wide("a = 1").into_iter().skip(1).collect(), "UTF-16"),
            (b"a\nb\ncaf\xe9".to_vec(), "line 3: it is not UTF-8"),
            (b"{\\rtf1 a}".to_vec(), "a rich-text file"),
            (b"PK\x03\x04..".to_vec(), ".docx"),
            (b"<!DOCTYPE html>".to_vec(), "a web page"),
            (b"\x1b[32mquorum\x1b[0m none".to_vec(), "with its colours"),
        ] {
            let said = decode(&bytes).unwrap_err().to_string();
            assert!(said.contains(says) && said.contains("save it as"), "{said}");
        }
        let folder = tempfile::tempdir().unwrap();
        let said = read(folder.path(), 9).unwrap_err().to_string();
        assert!(said.contains("it is a folder"), "{said}");
        let missing = read(&folder.path().join("x"), 9).unwrap_err();
        assert!(missing.is_missing() && missing.to_string().starts_with("can't read /"));
        std::fs::write(folder.path().join("x"), "0123456789").unwrap();
        let said = read(&folder.path().join("x"), 9).unwrap_err().to_string();
        assert!(said.contains("/x: it has more than 9 bytes"), "{said}");
    }

    #[test]
    fn a_value_is_what_stands_in_the_quotes() {
        for typed in ["a b", " a b\r\n", "\"a b\"", "'a b' ", "<a b>", "“a b”", "\u{200b}a b\u{a0}"]
        {
            assert_eq!(value(typed), "a b", "{typed:?}");
        }
        for kept in ["\"a", "a\"b", "\""] {
            assert_eq!(value(kept), kept);
        }
    }

    #[test]
    fn a_did_and_a_number_are_taken_whole_or_not_at_all() {
        let key = cmtp_codec::SigningKey::from_seed(&[1; 32]).unwrap().public();
        assert_eq!(did(&format!(" <{key}>\n")), Ok(key));
        let long = key.to_string();
        for short in [format!("{}…", &long[..20]), format!("{}...{}", &long[..14], &long[50..])] {
            assert_eq!(did(&short), Err(BadDid::Shortened));
        }
        assert!(matches!(did("alice"), Err(BadDid::Other(_))));
        for (typed, expected) in [("7", Some(7)), (" \"7\" ", Some(7)), ("0", Some(0))] {
            assert_eq!(number(typed).ok(), expected);
        }
        for typed in ["1,000", "1.000", "1 000", "+1", "-1", "7s", "", "99999999999999999999"] {
            assert!(number(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn a_path_that_no_shell_read_is_the_same_or_refused() {
        let home = PathBuf::from(env::var_os("HOME").unwrap());
        for typed in ["~/a/b", "$HOME/a/b", "${HOME}/a/b"] {
            assert_eq!(path(Path::new(typed)).unwrap(), home.join("a/b"), "{typed}");
        }
        assert_eq!(path(Path::new("~")).unwrap(), home);
        for typed in ["a/~/b", "/a/$HOME", "./~/b", "", "a"] {
            assert_eq!(path(Path::new(typed)).unwrap(), Path::new(typed));
        }
        for (typed, says) in [("~ann/b", "no other's home"), ("$DATA/b", "no variable but $HOME")] {
            let said = path(Path::new(typed)).unwrap_err().to_string();
            assert!(said.contains(typed) && said.contains(says), "{said}");
        }
        assert!(
            BadPath { path: "~/a".into(), fault: PathFault::NoHome }.to_string().contains("HOME")
        );
    }
}
