//! The checksum of an entry in a file of API keys.
//!
//! It covers the fields that tell whose key it is, and for how long. It omits the groups, because scripts change
//! those by one bit, as from `tier2` to `tier3`. [DOR-43] A node's journal records such changes.
//!
//! Operators and their scripts may edit entries without updating it. So only a difference of one bit counts as
//! damage. Larger damage hardly ever leaves valid JSON.

use std::collections::BTreeSet;

use cmtp_codec::bit_flip;

use crate::config::api_keys::ApiKey;

impl ApiKey {
    /// Returns whether one bit of the entry has changed since its checksum was written.
    pub(super) fn is_damaged(&self) -> bool {
        self.original().is_some()
    }

    /// Returns whether the entry has this name, or had it before it was damaged. Either may be the right one, because
    /// an edit looks like damage.
    pub(super) fn may_belong_to(&self, name: &str) -> bool {
        let has_name = |original: Vec<u8>| original.starts_with(format!("{name} ").as_bytes());
        self.name == name || self.original().is_some_and(has_name)
    }

    /// Describes the fields of a damaged entry as they were written.
    pub(super) fn original_fields(&self) -> Option<String> {
        let original = self.original()?;
        let text = String::from_utf8_lossy(&original);
        let fields =
            ["name", "created", "since", "sha256"].into_iter().zip(text.split_whitespace());
        let fields = fields.map(|(field, value)| format!("{field} {}", value.escape_debug()));
        Some(Vec::from_iter(fields).join(", "))
    }

    /// Returns the covered bytes of a damaged entry as they were written.
    fn original(&self) -> Option<Vec<u8>> {
        let stored = self.checksum?;
        let mut covered = self.covered(&self.name);
        let difference = stored ^ crc32fast::hash(&covered);
        if difference == 0 {
            return None;
        }
        if let Some(bit) = bit_flip::locate(difference, covered.len()) {
            bit_flip::flip(&mut covered, bit);
            return Some(covered);
        }
        let mut candidates =
            names_before_escape(&self.name).into_iter().map(|it| self.covered(&it));
        candidates.find(|it| crc32fast::hash(it) == stored)
    }

    /// Returns the entry as a file has it. A damaged entry stays damaged.
    pub(super) fn with_checksum(&self) -> Self {
        let stored = self.checksum.filter(|_| self.is_damaged());
        let checksum = stored.unwrap_or_else(|| crc32fast::hash(&self.covered(&self.name)));
        Self { checksum: Some(checksum), ..self.clone() }
    }

    /// Drops the checksum of an entry that is not damaged, so that it cannot become outdated in memory.
    pub(super) fn drop_checksum(&mut self) {
        self.checksum = self.checksum.filter(|_| self.is_damaged());
    }

    /// The numbers are padded, because one flip turns a final 0 into a space, which is valid JSON.
    fn covered(&self, name: &str) -> Vec<u8> {
        let Self { created, since, sha256, .. } = self;
        format!("{name} {created:<20} {:<20} {sha256}", since.unwrap_or(0)).into_bytes()
    }
}

/// Returns the names that a JSON parser reads as `name` once a flip has turned one letter into a backslash.
/// `Travis` becomes `\ravis`, for example, which is a character shorter.
fn names_before_escape(name: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (at, character) in name.char_indices() {
        let before = &name[..at];
        let after = &name[at + character.len_utf8()..];
        for escape in escapes(character) {
            names.extend(NEAR_BACKSLASH.map(|letter| format!("{before}{letter}{escape}{after}")));
        }
    }
    names
}

/// Returns the JSON escapes of `character` that have only letters and digits after the backslash.
fn escapes(character: char) -> BTreeSet<String> {
    let mut escapes = BTreeSet::from(["u".to_owned()]);
    for digit in format!("{:04x}", u32::from(character)).chars() {
        let cases = [digit, digit.to_ascii_uppercase()];
        escapes = escapes.iter().flat_map(|start| cases.map(|it| format!("{start}{it}"))).collect();
    }
    let short = SHORT_ESCAPES.iter().find(|(escaped, _)| *escaped == character);
    escapes.extend(short.map(|(_, letter)| letter.to_string()));
    escapes
}

/// The characters of a valid name that differ from a backslash by one bit.
const NEAR_BACKSLASH: [char; 3] = ['L', 'T', 'X'];
const SHORT_ESCAPES: [(char, char); 5] =
    [('\x08', 'b'), ('\x0c', 'f'), ('\n', 'n'), ('\r', 'r'), ('\t', 't')];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;

    use super::*;
    use crate::config::api_keys::{ApiKeyError, ApiKeyFile};

    /// Returns a file with one key, that key and the file's text.
    fn written(dir: &tempfile::TempDir) -> (ApiKeyFile, ApiKey, String) {
        let file = ApiKeyFile::new(dir.path().join(ApiKeyFile::NAME));
        let groups = BTreeSet::from(["tier2".to_owned()]);
        let (mut key, _) =
            ApiKey::add_until(&mut Vec::new(), "ada", groups, Some(4_000_000_000)).unwrap();
        key.created = 1_798_765_430;
        key.since = Some(1_798_765_430_123_450);
        fs::write(file.path(), ApiKeyFile::encode(std::slice::from_ref(&key)).unwrap()).unwrap();
        let text = fs::read_to_string(file.path()).unwrap();
        (file, key, text)
    }

    #[test]
    fn no_flipped_bit_admits_another_user_or_extends_a_key() {
        let dir = tempfile::tempdir().unwrap();
        let (file, key, text) = written(&dir);
        assert_eq!(file.list().unwrap(), std::slice::from_ref(&key));
        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bit_flip::flip(&mut bytes, bit);
            fs::write(file.path(), &bytes).unwrap();
            for admitted in file.list().unwrap_or_default() {
                assert_eq!(admitted.name, key.name, "bit {bit}");
                assert_eq!(admitted.sha256, key.sha256, "bit {bit}");
                assert!(admitted.since() >= key.since(), "bit {bit}");
            }
        }
    }

    #[test]
    fn no_flipped_bit_in_a_name_hides_an_entry_from_its_removal() {
        for name in ["Travis", "Ltd", "Xf.Xb.Xn", "Xu1990", "Xu0041", "my.LuCafe", "a-1_@z"] {
            let mut keys = Vec::new();
            ApiKey::add(&mut keys, name, BTreeSet::new()).unwrap();
            let good = ApiKeyFile::encode(&keys).unwrap();
            let start = str::from_utf8(&good).unwrap().find(name).unwrap();
            for bit in start * 8..(start + name.len()) * 8 {
                let mut bytes = good.clone();
                bit_flip::flip(&mut bytes, bit);
                let Ok(mut keys) = serde_json::from_slice::<Vec<ApiKey>>(&bytes) else { continue };
                ApiKey::remove(&mut keys, name, false).unwrap();
                assert_eq!(keys, [], "{name}, bit {bit}");
            }
        }
    }

    #[test]
    fn either_user_of_a_damaged_entry_can_only_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _, text) = written(&dir);
        for name in ["ada", "adc"] {
            fs::write(file.path(), &text).unwrap();
            file.change(|keys| ApiKey::add_next_until(keys, "ada", None)).unwrap();
            file.change(|keys| ApiKey::add(keys, "adc", BTreeSet::new())).unwrap();
            let good = fs::read_to_string(file.path()).unwrap();
            fs::write(file.path(), good.replacen("\"ada\"", "\"adc\"", 1)).unwrap();
            let keys = &mut file.entries().unwrap();
            for error in [
                ApiKey::add(keys, name, BTreeSet::new()).unwrap_err(),
                ApiKey::add_next_until(keys, name, None).unwrap_err(),
                ApiKey::set_groups(keys, name, &BTreeSet::new()).unwrap_err(),
                ApiKey::remove(keys, name, true).unwrap_err(),
            ] {
                assert!(matches!(error, ApiKeyError::Damaged(_)), "{name}: {error}");
            }
            ApiKey::remove(keys, name, false).unwrap();
            assert!(matches!(&keys[..], [other] if other.name != name && !other.is_damaged()));
        }
    }

    #[test]
    fn an_edit_counts_and_damage_outlasts_other_changes() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _, text) = written(&dir);
        let names = || Vec::from_iter(file.list().unwrap().into_iter().map(|it| it.name));
        let add_bob = || file.change(|keys| ApiKey::add(keys, "bob", BTreeSet::new())).unwrap();

        fs::write(file.path(), text.replace("\"ada\"", "\"eve\"")).unwrap();
        add_bob();
        assert_eq!(names(), ["eve", "bob"]);
        let edited = fs::read_to_string(file.path()).unwrap();
        fs::write(file.path(), edited.replace("\"eve\"", "\"eva\"")).unwrap();
        assert_eq!(names(), ["bob"]);

        fs::write(file.path(), text.replace("\"ada\"", "\"adA\"")).unwrap();
        add_bob();
        assert!(
            file.entries().unwrap()[0].original_fields().unwrap().starts_with("name ada, created ")
        );
        file.change(|keys| ApiKey::set_groups(keys, "adA", &BTreeSet::new())).unwrap_err();
        file.change(|keys| ApiKey::add_next_until(keys, "adA", None)).unwrap_err();
        assert_eq!(names(), ["bob"]);

        fs::write(file.path(), text.replace("tier2", "tier3")).unwrap();
        assert_eq!(names(), ["ada"]);
    }
}
