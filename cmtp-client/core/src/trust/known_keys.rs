//! The latest key list of each known node, used to detect replaced keys.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use cmtp_codec::{KeyList, PublicKey, Verified};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use crate::home::{Home, storage};

/// The latest key list of each node.
///
/// The lists are stored in the `known_keys` file of the home directory, one per line in
/// hexadecimal. An older list stays if it marks a stolen key and the latest does not. A saved
/// exchange is verified against all lists of its node (`[RCP-17]`).
#[derive(Clone, Debug)]
pub struct KnownKeys(Home);

impl KnownKeys {
    /// Opens the key lists in `home`.
    pub fn in_home(home: &Home) -> Self {
        Self(home.clone())
    }

    /// Returns the latest list of the node with this root key.
    ///
    /// # Errors
    /// Any I/O error. Invalid lines are skipped.
    pub fn latest(&self, root: &PublicKey) -> io::Result<Option<Arc<Verified<KeyList>>>> {
        Ok(self.all()?.into_iter().filter(|list| list.root == *root).max_by_key(|list| list.number))
    }

    /// Stores a list, unless a stored one covers it. It replaces the lists that it covers.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn keep(&self, keys: &Verified<KeyList>) -> io::Result<()> {
        let is_new = |known: &[Arc<Verified<KeyList>>]| !known.iter().any(|it| covers(it, keys));
        // Most calls change nothing, and then need no write access.
        if !is_new(&self.all()?) {
            return Ok(());
        }
        let _lock = self.0.lock()?;
        let mut known = self.all()?;
        if !is_new(&known) {
            return Ok(());
        }
        known.retain(|it| !covers(keys, it));
        known.push(Arc::new(keys.clone()));
        let text: String =
            known.iter().map(|list| HEXLOWER.encode(&list.to_bytes()) + "\n").collect();
        storage::write(&self.0.file(FILE), &text)
    }

    /// Returns the stored lists of all nodes.
    ///
    /// # Errors
    /// Any I/O error. Invalid lines are skipped.
    pub fn all(&self) -> io::Result<Vec<Arc<Verified<KeyList>>>> {
        let lines = match storage::read_lines(&self.0.file(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            lines => lines?,
        };
        let parse = |line: &String| {
            let bytes = HEXLOWER_PERMISSIVE.decode(line.trim().as_bytes()).ok()?;
            KeyList::from_bytes(bytes).ok()?.verify().ok()
        };
        Ok(lines.iter().filter_map(parse).map(Arc::new).collect())
    }
}

/// [RCP-17] Returns whether `list` makes `other` unnecessary. A restore can lose a mark, and must not
/// make a stolen key trusted again.
fn covers(list: &Verified<KeyList>, other: &Verified<KeyList>) -> bool {
    list.root == other.root
        && list.number >= other.number
        && other.marks().all(|mark| list.marks().any(|it| it == mark))
}

const FILE: &str = "known_keys";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;

    use cmtp_codec::{ListedKey, SigningKey};
    use cmtp_spec::KeyUse;

    use super::*;
    use crate::testing::signing_key;

    fn list(root: &SigningKey, number: u64) -> Verified<KeyList> {
        let key = ListedKey {
            key_use: KeyUse::LAYER,
            key: root.public(),
            not_before: 0,
            not_after: KeyList::NO_END,
        };
        KeyList::sign(root, number, vec![key]).verify().unwrap()
    }

    #[test]
    fn latest_list_of_each_node_is_stored() {
        // [RCP-17]
        let directory = tempfile::tempdir().unwrap();
        let known = KnownKeys::in_home(&Home::new(directory.path().join("home")));
        let (one, other) = (signing_key(1), signing_key(2));
        assert!(known.latest(&one.public()).unwrap().is_none());
        for keys in [list(&one, 3), list(&other, 1), list(&one, 5), list(&one, 4)] {
            known.keep(&keys).unwrap();
        }
        let number = |root: &SigningKey| known.latest(&root.public()).unwrap().unwrap().number;
        assert_eq!((number(&one), number(&other)), (5, 1));
        let file = directory.path().join("home").join(FILE);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("\u{feff}{}", text.replace('\n', " \r\n"))).unwrap();
        assert_eq!((number(&one), number(&other)), (5, 1));
        fs::write(&file, text).unwrap();
        // Editing the file can't forge a list.
        let text = fs::read_to_string(&file).unwrap().replacen("01", "02", 1);
        fs::write(&file, format!("nonsense\n{text}")).unwrap();
        assert!(known.latest(&signing_key(3).public()).unwrap().is_none());
    }
}
