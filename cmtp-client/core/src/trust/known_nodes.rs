//! Pinned nodes by address. Pinning prevents the impersonation of a known node.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use cmtp_base::files::{Existing, write_whole};
use cmtp_base::text::{self, TextError};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;

use crate::home::Home;
use crate::trust::KnownNode;
use crate::trust::known_domains::{KnownDomains, KnownDomainsError};
use crate::url;

/// The pinned nodes, by `host:port`.
///
/// They are stored in the `known_nodes` file of the home directory. Each line is
/// `host:port did number`, with the number of the last key list seen, or `host:port fleet-id`.
#[derive(Clone, Debug)]
pub struct KnownNodes {
    home: Home,
    nodes: BTreeMap<String, Known>,
    /// The user's comment lines, which start with `#`.
    comments: Vec<String>,
}

/// The node or the fleet at one address.
#[derive(Clone, Copy, Debug)]
struct Known {
    pin: Pin,
    /// The number of a node's last key list.
    number: u64,
}

impl Known {
    fn node(self) -> Option<KnownNode> {
        Some(KnownNode { root: self.pin.node()?, number: self.number })
    }

    const fn key(self) -> PublicKey {
        match self.pin {
            Pin::Node(key) | Pin::Fleet(key) => key,
        }
    }
}

impl From<KnownNode> for Known {
    fn from(node: KnownNode) -> Self {
        Self { pin: Pin::Node(node.root), number: node.number }
    }
}

impl KnownNodes {
    /// Loads the known nodes of `home`. A missing file counts as empty.
    ///
    /// # Errors
    /// [`KnownNodesError::Malformed`] or [`KnownNodesError::Twice`] for an invalid line.
    /// [`KnownNodesError::Text`] if the file can't be read.
    pub fn load(home: &Home) -> Result<Self, KnownNodesError> {
        let path = home.file(FILE);
        let text = match text::read(&path, FILE_MAX) {
            Err(error) if error.is_missing() => String::new(),
            read => read?,
        };
        let (mut nodes, mut comments) = (BTreeMap::new(), Vec::new());
        for (line, text) in (1..).zip(text.lines()) {
            let text = text.trim();
            if text.is_empty() {
                continue;
            }
            if text.starts_with('#') {
                comments.push(text.to_owned());
                continue;
            }
            let malformed = || KnownNodesError::Malformed { path: path.clone(), line };
            let (place, node) = parse(text).ok_or_else(malformed)?;
            // Two different nodes at one address are ambiguous.
            if nodes.insert(place, node).is_some_and(|before: Known| before.pin != node.pin) {
                return Err(KnownNodesError::Twice { path, line });
            }
        }
        Ok(Self { home: home.clone(), nodes, comments })
    }

    /// Returns the node that is known at `host` and `port`.
    pub fn lookup(&self, host: &str, port: u16) -> Option<KnownNode> {
        self.nodes.get(&url::authority(host, port))?.node()
    }

    /// Returns the node or the fleet that is known at `host` and `port`.
    pub fn pin_at(&self, host: &str, port: u16) -> Option<Pin> {
        self.nodes.get(&url::authority(host, port)).map(|known| known.pin)
    }

    /// Returns whether the node or the fleet with this key is known at any address.
    pub fn holds(&self, root: &PublicKey) -> bool {
        self.nodes.values().any(|known| known.key() == *root)
    }

    /// Returns the root keys of all known nodes.
    pub fn roots(&self) -> impl Iterator<Item = PublicKey> {
        self.nodes.values().filter_map(|known| known.pin.node())
    }

    /// Returns the addresses of each node, for `Expectations::known_nodes`.
    ///
    /// [RCP-22] Unless there is no node, this includes the nodes and fleets in [`KnownDomains`], for
    /// which another node must not pass either.
    ///
    /// # Errors
    /// [`KnownNodesError::Domain`].
    pub fn addresses(&self) -> Result<BTreeMap<PublicKey, Vec<String>>, KnownNodesError> {
        let mut addresses = BTreeMap::<_, Vec<_>>::new();
        for (place, node) in &self.nodes {
            addresses.entry(node.key()).or_default().push(place.clone());
        }
        if !addresses.is_empty() {
            for (did, key) in KnownDomains::in_home(&self.home).keys()? {
                addresses.entry(key).or_default().push(did);
            }
        }
        Ok(addresses)
    }

    /// Pins `node` at `host` and `port`, or raises its key list number.
    ///
    /// # Errors
    /// [`KnownNodesError::Changed`] if another node is known there, or [`KnownNodesError::Io`].
    pub fn pin(&mut self, host: &str, port: u16, node: KnownNode) -> Result<(), KnownNodesError> {
        self.change(host, port, node.into(), Existing::Keep)
    }

    /// Pins `node` at `host` and `port`, and replaces any other node. Call this only with the
    /// user's approval.
    ///
    /// # Errors
    /// [`KnownNodesError::Io`].
    pub fn replace(
        &mut self,
        host: &str,
        port: u16,
        node: KnownNode,
    ) -> Result<(), KnownNodesError> {
        self.change(host, port, node.into(), Existing::Replace)
    }

    /// Pins the fleet with the key `fleet` at `host` and `port`.
    pub(crate) fn pin_fleet(
        &mut self,
        host: &str,
        port: u16,
        fleet: PublicKey,
    ) -> Result<(), KnownNodesError> {
        let pin = Pin::Fleet(fleet);
        let existing = match self.pin_at(host, port) {
            Some(before) if before == pin => return Ok(()),
            // Only the user's own pin leads to another fleet than the known one.
            Some(_) => Existing::Replace,
            None => Existing::Keep,
        };
        self.change(host, port, Known { pin, number: 0 }, existing)
    }

    fn change(
        &mut self,
        host: &str,
        port: u16,
        node: Known,
        existing: Existing,
    ) -> Result<(), KnownNodesError> {
        let path = self.home.file(FILE);
        let failed = |source| KnownNodesError::Io { path: path.clone(), source };
        // Another process may have pinned a node since the file was read.
        let _lock = self.home.lock().map_err(failed)?;
        let mut now = Self::load(&self.home)?;
        let place = url::authority(host, port);
        let number = match now.nodes.get(&place) {
            Some(known) if known.pin == node.pin => known.number.max(node.number),
            Some(known) if existing == Existing::Keep => {
                return Err(KnownNodesError::Changed {
                    place,
                    known: known.key(),
                    shown: node.key(),
                });
            }
            _ => node.number,
        };
        now.nodes.insert(place, Known { number, ..node });
        write_whole(&path, now.to_text().as_bytes(), Existing::Replace).map_err(failed)?;
        *self = now;
        Ok(())
    }

    fn to_text(&self) -> String {
        let line = |(place, node): (&String, &Known)| match node.pin {
            Pin::Node(root) => format!("{place} {root} {}\n", node.number),
            fleet @ Pin::Fleet(_) => format!("{place} {fleet}\n"),
        };
        let comments = self.comments.iter().map(|comment| format!("{comment}\n"));
        comments.chain(self.nodes.iter().map(line)).collect()
    }
}

/// An error from reading or writing [`KnownNodes`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KnownNodesError {
    /// Another node is known at this address.
    #[error("the node at {place} changed from {known} to {shown}")]
    Changed {
        /// `host:port`.
        place: String,
        /// The known node.
        known: PublicKey,
        /// The node that responded.
        shown: PublicKey,
    },
    /// A line is malformed.
    #[error("{}, line {line}: expected `host:port did number`; correct the line, or remove it", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// The file lists two different nodes at one address.
    #[error("{}, line {line}: an earlier line has a different node for this address; remove the wrong one", path.display())]
    Twice {
        /// The file.
        path: PathBuf,
        /// The number of the second line, starting at 1.
        line: usize,
    },
    /// The file can't be read or is not text.
    #[error("known nodes: {0}")]
    Text(#[from] TextError),
    /// The pin of a domain can't be read.
    #[error("known domains: {0}")]
    Domain(#[from] KnownDomainsError),
    /// The file can't be written.
    #[error("known nodes {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

impl KnownNodesError {
    /// Returns whether a later attempt may succeed, which is only the case after a file error.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Text(_))
    }
}

fn parse(line: &str) -> Option<(String, Known)> {
    let mut words = line.split_whitespace();
    let (place, did) = (words.next()?, words.next()?);
    // The number is optional, for lines written by hand.
    let number = words.next().map_or(Some(0), |number| number.parse().ok())?;
    let pin = text::did(did).map(Pin::Node).or_else(|_| did.parse()).ok()?;
    let node = Known { pin, number };
    (words.next().is_none() && place.contains(':')).then(|| (place.to_ascii_lowercase(), node))
}

const FILE: &str = "known_nodes";
/// Maximum file size, enough for 100,000 nodes.
const FILE_MAX: u64 = 16 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::signing_key;

    fn node(seed: u8, number: u64) -> KnownNode {
        KnownNode { root: signing_key(seed).public(), number }
    }

    #[test]
    fn pins_are_stored_and_numbers_only_rise() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let mut known = KnownNodes::load(&home).unwrap();
        assert_eq!(known.lookup("::1", 7), None);
        known.pin("::1", 7, node(1, 3)).unwrap();
        known.pin("h", 4433, node(2, 0)).unwrap();
        known.pin("::1", 7, node(1, 2)).unwrap();
        let read = KnownNodes::load(&home).unwrap();
        assert_eq!(read.lookup("::1", 7), Some(node(1, 3)));
        assert_eq!(read.lookup("h", 4433), Some(node(2, 0)));
        assert!(read.holds(&node(2, 0).root) && !read.holds(&node(3, 0).root));
        let text = fs::read_to_string(home.file(FILE)).unwrap();
        assert!(text.starts_with("[::1]:7 did:key:z6Mk"), "{text}");
    }

    #[test]
    fn changed_did_is_rejected_and_both_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let mut known = KnownNodes::load(&home).unwrap();
        known.pin("h", 1, node(1, 0)).unwrap();
        let error = known.pin("h", 1, node(2, 0)).unwrap_err().to_string();
        assert!(error.contains(&node(1, 0).root.to_string()), "{error}");
        assert!(error.contains(&node(2, 0).root.to_string()), "{error}");
        known.replace("h", 1, node(2, 0)).unwrap();
        assert_eq!(KnownNodes::load(&home).unwrap().lookup("h", 1), Some(node(2, 0)));
    }

    #[test]
    fn pins_of_two_processes_are_both_stored() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let mut one = KnownNodes::load(&home).unwrap();
        let mut other = KnownNodes::load(&home).unwrap();
        one.pin("a", 1, node(1, 0)).unwrap();
        other.pin("b", 1, node(2, 0)).unwrap();
        let read = KnownNodes::load(&home).unwrap();
        assert!(read.lookup("a", 1).is_some() && read.lookup("b", 1).is_some());
    }

    #[test]
    fn malformed_line_is_reported_by_number() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        fs::write(home.file(FILE), "# mine\n\nh:1 did:key:nonsense 0\n").unwrap();
        let error = KnownNodes::load(&home).unwrap_err();
        assert!(matches!(error, KnownNodesError::Malformed { line: 3, .. }), "{error}");
    }
    #[test]
    fn hand_edited_file_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let read = |text: &str| {
            fs::write(home.file(FILE), text).unwrap();
            KnownNodes::load(&home)
        };
        let did = node(1, 0).root;
        for text in [
            format!("h:1 {did} 3 \n"),
            format!("\u{feff}# mine\r\n\r\nh:1 {did} 3\r\n"),
            format!("  # mine\n\th:1\t{did}\t3"),
            format!("H:1   {did}   3\n\n"),
        ] {
            assert_eq!(read(&text).unwrap().lookup("h", 1), Some(node(1, 3)), "{text:?}");
        }
        assert_eq!(read(&format!("h:1 {did}")).unwrap().lookup("h", 1), Some(node(1, 0)));
        let mut commented = read(&format!("h:1 {did} 3\n# mine\n")).unwrap();
        commented.pin("a", 1, node(1, 0)).unwrap();
        let text = fs::read_to_string(home.file(FILE)).unwrap();
        assert!(text.starts_with("# mine\na:1 did:key:"), "{text}");
        let twice = read(&format!("h:1 {did} 3\nh:1 {} 0\n", node(2, 0).root)).unwrap_err();
        assert!(matches!(twice, KnownNodesError::Twice { line: 2, .. }), "{twice}");
        fs::write(home.file(FILE), b"h\0").unwrap();
        let message = KnownNodes::load(&home).unwrap_err().to_string();
        assert!(message.contains("known_nodes: line 1: has a NUL byte"), "{message}");
    }
}
