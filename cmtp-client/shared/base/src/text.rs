//! Parsing of user input: text files, environment variables, paths and typed values.
//!
//! Harmless variations are accepted, such as a byte-order mark, Windows line endings or surrounding
//! quotes. Ambiguous input is rejected with a message that gives the cause and the fix. Do not use
//! this module for wire data, where each text has exactly one form.
//!
//! Use [`read`] for a file, [`decode`] for other bytes, and [`variable`] for the environment.

mod call;
mod encoding;
mod lines;
mod pattern;
mod retention;
mod time;
mod web_did;

use std::env::{self, VarError};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cmtp_codec::http::{DoorUser, UserIdError};
use cmtp_codec::{DidError, PublicKey};
use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

pub use self::call::{BadCallValue, PROOF_LINK, id_digits, method, status_class, status_range};
pub use self::encoding::{LineFault, NotText, decode};
pub use self::lines::{Line, LineReader};
pub use self::pattern::{BadPattern, pattern, subtree};
pub use self::retention::{age, size};
pub use self::time::{BadDuration, BadTime, duration, format_duration, period, seconds, time};
pub use self::web_did::WebDid;

/// Reads a file of at most `max` bytes, and [decodes](decode) it.
///
/// # Errors
/// [`TextError`] if the file is unreadable, too long or not text.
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

/// Strips surrounding whitespace, quotes or angle brackets from a pasted value.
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

/// Normalizes a typed name to NFC and trims invisible characters, so that equal-looking names match.
///
/// ```
/// assert_eq!(cmtp_base::text::name("\u{feff}Zoe\u{308} "), "Zo\u{eb}");
/// ```
pub fn name(text: &str) -> String {
    trim(text).nfc().collect()
}

fn trim(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || INVISIBLE.contains(&it))
}

/// Returns the forms of a passphrase to try when opening a file, most likely first. New files are
/// sealed with the first.
///
/// The same passphrase can have different bytes: `é` is one code point (NFC) or two, and a secret
/// read from a file ends with a newline. Older versions used the text without normalizing it.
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

/// Reads an environment variable. Returns `None` if it is unset or empty.
///
/// # Errors
/// [`BadVariable`] if the value is not UTF-8. Such a variable is never treated as unset.
pub fn variable(name: &'static str) -> Result<Option<String>, BadVariable> {
    match env::var(name) {
        Ok(value) => Ok(Some(value).filter(|value| !value.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(BadVariable { name }),
    }
}

/// Expands a leading `~` or `$HOME` in a path that did not pass through a shell.
///
/// A path that exists as written is not expanded, because older versions created directories named
/// `~`.
///
/// # Errors
/// [`BadPath`] if the path starts with `~user` or another variable, or if `HOME` is needed and
/// unset.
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

/// Parses a typed or pasted DID.
///
/// # Errors
/// [`BadDid`] if the DID is invalid or abbreviated.
pub fn did(text: &str) -> Result<PublicKey, BadDid> {
    let text = value(text);
    let is_short = text.contains('…') || text.contains("..");
    text.parse().map_err(|error| if is_short { BadDid::Shortened } else { BadDid::Other(error) })
}

/// Parses a typed or pasted user, such as `corp/ada`, with [`DoorUser::parse_id`].
///
/// # Errors
/// [`UserIdError`] if no user can have this ID.
pub fn user(text: &str) -> Result<String, UserIdError> {
    DoorUser::parse_id(value(text))
}

/// Parses a non-negative integer.
///
/// # Errors
/// [`BadNumber`] for anything but digits. The meaning of a point or a comma depends on the locale.
pub fn number(text: &str) -> Result<u64, BadNumber> {
    let digits = value(text);
    // `parse` would accept a sign.
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse().ok().filter(|_| is_plain);
    number.ok_or_else(|| BadNumber { text: text.to_owned() })
}

/// An error reading a text file.
#[derive(Debug, thiserror::Error)]
#[error("{}{}: {fault}", if matches!(fault, TextFault::Io(_)) { "can't read " } else { "" }, path.display())]
pub struct TextError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub fault: TextFault,
}

impl TextError {
    /// Whether the file does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(&self.fault, TextFault::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// The cause of a [`TextError`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TextFault {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The path is a directory.
    #[error("it is a directory; specify a file")]
    Folder,
    /// The file exceeds the size limit.
    #[error("it has more than {max} bytes; check that this is the right file")]
    TooLong {
        /// The limit, in bytes.
        max: u64,
    },
    /// The file is not text.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// An environment variable whose value is not UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is not valid UTF-8; set it to a UTF-8 value, or unset it")]
pub struct BadVariable {
    /// The name of the variable.
    pub name: &'static str,
}

/// A path that needs shell expansion.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}: {fault} (for a file with this literal name, use ./{0})", path.display())]
pub struct BadPath {
    /// The path as given.
    pub path: PathBuf,
    /// The cause.
    pub fault: PathFault,
}

/// The cause of a [`BadPath`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PathFault {
    /// The path starts with `~name`.
    #[error("~user is not expanded, only ~/; use the full path")]
    User,
    /// The path starts with a variable other than `$HOME`.
    #[error("only $HOME is expanded, not other variables; use the full path")]
    Variable,
    /// `HOME` is not set.
    #[error("HOME is not set; use the full path")]
    NoHome,
}

/// An invalid DID.
///
/// Exhaustive, because the client maps each variant to an error of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadDid {
    /// Part of the DID was replaced by an ellipsis.
    #[error("the DID is shortened; use the full DID, as printed by `cmtp id show` or `cmtpd did`")]
    Shortened,
    /// Any other syntax error.
    #[error(transparent)]
    Other(#[from] DidError),
}

/// An invalid integer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: expected a whole number such as 1000, without a unit, point or comma")]
pub struct BadNumber {
    /// The input.
    pub text: String,
}

/// Invisible characters that Unicode does not classify as whitespace.
const INVISIBLE: [char; 4] = ['\u{feff}', '\u{200b}', '\u{200e}', '\u{2060}'];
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

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_file_and_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let message = read(dir.path(), 9).unwrap_err().to_string();
        assert!(message.contains("it is a directory"), "{message}");
        let missing = read(&dir.path().join("x"), 9).unwrap_err();
        assert!(missing.is_missing() && missing.to_string().starts_with("can't read /"));
        std::fs::write(dir.path().join("x"), "0123456789").unwrap();
        let message = read(&dir.path().join("x"), 9).unwrap_err().to_string();
        assert!(message.contains("/x: it has more than 9 bytes"), "{message}");
    }

    #[test]
    fn quotes_and_whitespace_are_stripped() {
        for typed in ["a b", " a b\r\n", "\"a b\"", "'a b' ", "<a b>", "“a b”", "\u{200b}a b\u{a0}"]
        {
            assert_eq!(value(typed), "a b", "{typed:?}");
        }
        for unchanged in ["\"a", "a\"b", "\""] {
            assert_eq!(value(unchanged), unchanged);
        }
    }

    #[test]
    fn shortened_dids_and_formatted_numbers_are_rejected() {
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
    fn only_the_home_directory_is_expanded() {
        let home = PathBuf::from(env::var_os("HOME").unwrap());
        for typed in ["~/a/b", "$HOME/a/b", "${HOME}/a/b"] {
            assert_eq!(path(Path::new(typed)).unwrap(), home.join("a/b"), "{typed}");
        }
        assert_eq!(path(Path::new("~")).unwrap(), home);
        for typed in ["a/~/b", "/a/$HOME", "./~/b", "", "a"] {
            assert_eq!(path(Path::new(typed)).unwrap(), Path::new(typed));
        }
        for (typed, expected) in [("~ann/b", "~user is not expanded"), ("$DATA/b", "only $HOME")] {
            let message = path(Path::new(typed)).unwrap_err().to_string();
            assert!(message.contains(typed) && message.contains(expected), "{message}");
        }
        assert!(
            BadPath { path: "~/a".into(), fault: PathFault::NoHome }.to_string().contains("HOME")
        );
    }
}
