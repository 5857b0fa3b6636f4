//! The text format of a keyring file.
//!
//! The lines appear in this order:
//!
//! ```text
//! cmtp-identity-v1
//! root HEX                        32 bytes; omitted if there is no root
//! persona NUMBER NAME             a persona derived from the root
//! imported HEX COMMITMENT NAME    a seed and its recovery commitment in hex (`-` if unknown)
//! default NAME
//! ```
//!
//! With a passphrase, the text is wrapped in an armored age file. A version 0 file is the single
//! line `cmtp-identity-v0 HEX`. It is read as one imported persona, and upgraded only when the
//! keyring changes.
//!
//! An exported persona has this format, with the same optional encryption:
//!
//! ```text
//! cmtp-persona-v1
//! imported HEX COMMITMENT NAME
//! ```

use cmtp_codec::{RecoveryCommitment, Root};
use data_encoding::HEXLOWER;
use zeroize::Zeroizing;

use crate::identity::keyring::name::PersonaName;

/// The content of a keyring file.
#[derive(Debug)]
pub(crate) struct KeyringFile {
    pub(crate) root: Option<Root>,
    pub(crate) personas: Vec<(PersonaName, Source)>,
    pub(crate) default: PersonaName,
}

/// The source of a persona's key.
#[derive(Clone)]
pub(crate) enum Source {
    /// Derived from the root with this number.
    Derived(u32),
    /// Imported from another device or from a version 0 file.
    Imported(Imported),
}

/// A persona's secret key without its root.
#[derive(Clone)]
pub(crate) struct Imported {
    pub(crate) seed: Zeroizing<[u8; 32]>,
    pub(crate) commitment: Option<RecoveryCommitment>,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Derived(number) => write!(f, "Derived({number})"),
            Self::Imported(_) => f.write_str("Imported(…)"),
        }
    }
}

impl KeyringFile {
    /// Parses either version. An error message never quotes the file's content.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(seed) = text.strip_prefix(HEADER_V0).and_then(|rest| rest.strip_prefix(' ')) {
            let seed = hex(seed.strip_suffix('\n').unwrap_or(seed));
            let seed = seed.ok_or("expected 64 hexadecimal digits after the header")?;
            let name = PersonaName::of_old_file();
            let source = Source::Imported(Imported { seed, commitment: None });
            return Ok(Self { root: None, personas: vec![(name.clone(), source)], default: name });
        }
        // Ignore trailing white space, which is invisible in an editor.
        let mut lines = text.lines().map(str::trim_end).zip(1..);
        let first = lines.next().map(|(line, _)| line);
        if first != Some(HEADER) {
            return Err(format!("the first line is not {HEADER}"));
        }
        let (mut root, mut personas, mut default) = (None, Vec::new(), None);
        for (line, number) in lines {
            let mut words = line.split(' ');
            let read = match words.next().unwrap_or_default() {
                // No line may follow `default`.
                _ if default.is_some() => None,
                "root" if root.is_none() && personas.is_empty() => read_root(words).map(|read| {
                    root = Some(read);
                }),
                "persona" if root.is_some() => read_persona(words).map(|it| personas.push(it)),
                "imported" => read_imported(words).map(|it| personas.push(it)),
                "default" => read_name(words).map(|name| default = Some(name)),
                _ => None,
            };
            read.ok_or_else(|| format!("line {number} is not valid in the format {HEADER}"))?;
        }
        let default = default.ok_or("the last line, `default NAME`, is missing")?;
        Ok(Self { root, personas, default })
    }

    pub(crate) fn to_text(&self) -> Zeroizing<String> {
        let capacity = HEADER.len() + LINE_MAX * (self.personas.len() + 2);
        // Reserve up front, because a reallocation would leave a copy of the secrets in memory.
        let mut text = Zeroizing::new(String::with_capacity(capacity));
        text.push_str(HEADER);
        text.push('\n');
        if let Some(root) = &self.root {
            push(&mut text, &["root", &Zeroizing::new(HEXLOWER.encode(root.bytes()))]);
        }
        for (name, source) in &self.personas {
            match source {
                Source::Derived(number) => {
                    push(&mut text, &["persona", &number.to_string(), name.as_str()]);
                }
                Source::Imported(imported) => push_imported(&mut text, name, imported),
            }
        }
        push(&mut text, &["default", self.default.as_str()]);
        text
    }
}

/// Parses an exported persona, or a version 0 keyring, which also holds one persona.
pub(crate) fn parse_exported(text: &str) -> Result<(PersonaName, Imported), String> {
    if text.starts_with(HEADER_V0) {
        let one = KeyringFile::parse(text)?.personas.pop();
        let (name, source) = one.ok_or("no persona found")?;
        return match source {
            Source::Imported(imported) => Ok((name, imported)),
            Source::Derived(_) => Err("no persona found".to_owned()),
        };
    }
    let mut lines = text.lines().map(str::trim_end);
    if lines.next() != Some(HEADER_EXPORTED) {
        return Err(format!("the first line is not {HEADER_EXPORTED}"));
    }
    let mut words = lines.next().unwrap_or_default().split(' ');
    let read = if words.next() == Some("imported") { read_imported(words) } else { None };
    match (read, lines.next()) {
        (Some((name, Source::Imported(imported))), None) => Ok((name, imported)),
        _ => Err(format!("line 2 is not valid in the format {HEADER_EXPORTED}")),
    }
}

/// Formats an exported persona.
pub(crate) fn exported(name: &PersonaName, imported: &Imported) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(HEADER_EXPORTED.len() + LINE_MAX));
    text.push_str(HEADER_EXPORTED);
    text.push('\n');
    push_imported(&mut text, name, imported);
    text
}

fn push_imported(text: &mut String, name: &PersonaName, imported: &Imported) {
    let seed = Zeroizing::new(HEXLOWER.encode(&*imported.seed));
    let commitment = imported.commitment.map(|it| HEXLOWER.encode(&it.0));
    push(text, &["imported", &seed, commitment.as_deref().unwrap_or("-"), name.as_str()]);
}

pub(crate) fn push(text: &mut String, words: &[&str]) {
    for (at, word) in words.iter().enumerate() {
        text.push_str(if at == 0 { "" } else { " " });
        text.push_str(word);
    }
    text.push('\n');
}

fn read_root<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<Root> {
    let root = hex(words.next()?)?;
    words.next().is_none().then(|| Root::new(*root))
}

fn read_persona<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<(PersonaName, Source)> {
    let text = words.next()?;
    let number: u32 = text.parse().ok()?;
    // Accept only the canonical form, without a sign or leading zeros.
    (number.to_string() == text).then_some(())?;
    Some((read_name(words)?, Source::Derived(number)))
}

fn read_imported<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<(PersonaName, Source)> {
    let seed = hex(words.next()?)?;
    let commitment = match words.next()? {
        "-" => None,
        text => Some(RecoveryCommitment(*hex(text)?)),
    };
    Some((read_name(words)?, Source::Imported(Imported { seed, commitment })))
}

fn read_name<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<PersonaName> {
    let name = words.next()?.parse().ok()?;
    words.next().is_none().then_some(name)
}

pub(crate) fn hex(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let mut bytes = Zeroizing::new([0; 32]);
    let fits = HEXLOWER.decode_len(text.len()) == Ok(bytes.len());
    fits.then(|| HEXLOWER.decode_mut(text.as_bytes(), &mut *bytes).ok())??;
    Some(bytes)
}

/// The first line of the file, which identifies the format version.
const HEADER: &str = "cmtp-identity-v1";
const HEADER_V0: &str = "cmtp-identity-v0";
pub(crate) const HEADER_EXPORTED: &str = "cmtp-persona-v1";
/// Maximum line length: a keyword, a seed, a commitment, a 64-character name, spaces and a newline.
pub(crate) const LINE_MAX: usize = 8 + 3 * 65 + 2;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn valid_files_round_trip_and_others_are_rejected() {
        let (seed, other) = ("11".repeat(32), "22".repeat(32));
        let root = format!("root {seed}\n");
        let imported = format!("imported {other} {seed} phone\nimported {seed} - old\n");
        let head = "cmtp-identity-v1\n";
        let table = [
            (format!("{head}{root}persona 0 main\ndefault main\n"), true),
            (
                format!("{head}{root}persona 0 main\npersona 7 a.b_c-1\n{imported}default old\n"),
                true,
            ),
            (format!("{head}{imported}default phone\n"), true),
            (format!("{head}{root}persona 0 main\n"), false),
            (format!("{head}persona 0 main\ndefault main\n"), false),
            (format!("{head}{root}{root}persona 0 main\ndefault main\n"), false),
            (format!("{head}persona 0 main\n{root}default main\n"), false),
            (format!("{head}{root}persona 00 main\ndefault main\n"), false),
            (format!("{head}{root}persona +1 main\ndefault main\n"), false),
            (format!("{head}{root}persona 4294967296 main\ndefault main\n"), false),
            (format!("{head}{root}persona 0 Main\ndefault main\n"), false),
            (format!("{head}{root}persona 0 main more\ndefault main\n"), false),
            (format!("{head}{root}persona  0 main\ndefault main\n"), false),
            (format!("{head}{root}persona 0 main\ndefault main\ndefault main\n"), false),
            (format!("{head}{root}persona 0 main\n\ndefault main\n"), false),
            (format!("{head}root {}\npersona 0 main\ndefault main\n", &seed[1..]), false),
            (format!("{head}imported {seed} main\ndefault main\n"), false),
            (format!("cmtp-identity-v2\n{root}persona 0 main\ndefault main\n"), false),
            (String::new(), false),
        ];
        for (text, good) in table {
            let read = KeyringFile::parse(&text);
            assert_eq!(read.is_ok(), good, "{text}");
            match read {
                Ok(form) => assert_eq!(*form.to_text(), text),
                Err(what) => assert!(!what.contains(&seed[..8]), "{what}"),
            }
        }
    }

    #[test]
    fn an_old_file_is_one_imported_persona() {
        let seed = "11".repeat(32);
        let table = [
            (format!("cmtp-identity-v0 {seed}\n"), true),
            (format!("cmtp-identity-v0 {seed}"), true),
            (format!("cmtp-identity-v0 {seed}11\n"), false),
            (format!("cmtp-identity-v0 {}\n", &seed[2..]), false),
            (format!("cmtp-identity-v0 {seed}\n\n"), false),
        ];
        for (text, good) in table {
            assert_eq!(KeyringFile::parse(&text).is_ok(), good, "{text}");
            assert_eq!(parse_exported(&text).is_ok(), good, "{text}");
        }
        let form = KeyringFile::parse(&format!("cmtp-identity-v0 {seed}\n")).unwrap();
        let written = format!("cmtp-identity-v1\nimported {seed} - default\ndefault default\n");
        assert_eq!(*form.to_text(), written);
    }

    #[test]
    fn exported_persona_round_trips() {
        let seed = "11".repeat(32);
        for commitment in ["-", &"22".repeat(32)] {
            let text = format!("cmtp-persona-v1\nimported {seed} {commitment} work\n");
            let (name, imported) = parse_exported(&text).unwrap();
            assert_eq!(*exported(&name, &imported), text);
            assert!(parse_exported(&format!("{text}{text}")).is_err());
        }
        assert!(parse_exported("cmtp-persona-v1\n").is_err());
        assert!(parse_exported(&format!("cmtp-persona-v1\nroot {seed}\n")).is_err());
    }
}
