//! A cache of other nodes' recent parts. A quiet node has hundreds of small ones, and they have no summaries.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{ArchiveError, ListedPart, NodeArchive, Part, PartKind};
use cmtp_codec::journal::Commit;
use cmtp_codec::{Digest, PublicKey};
use parking_lot::Mutex;

use crate::upload::in_parallel;

/// The recent parts of one node, as one listing had them.
pub(super) struct RecentParts {
    /// Their keys, in the order of their ends.
    listed: Vec<ListedPart>,
}

/// The parts of one node, by the revision of their keys. An erasure changes that.
struct Cached {
    parts: HashMap<Digest, Commits>,
    used: Instant,
}

type Commits = Arc<[Arc<Commit>]>;

impl RecentParts {
    /// Lists them, and drops the cached parts that have been merged or changed.
    pub(super) fn list(archive: &NodeArchive) -> Result<Self, ArchiveError> {
        let listed = archive.listed_parts(PartKind::Keys, true, 0)?;
        if let Some(cached) = CACHE.lock().get_mut(&archive.did) {
            let mut old = std::mem::take(&mut cached.parts);
            cached.parts.extend(listed.iter().filter_map(|it| old.remove_entry(&it.revision)));
        }
        Ok(Self { listed })
    }

    pub(super) fn part_of(&self, index: u64) -> Option<Part> {
        Some(self.listed[self.position(index)?].part)
    }

    /// Returns the commits of the part with entry `index`, unless that is no longer recent, or is damaged.
    pub(super) fn commits(
        &self,
        archive: &NodeArchive,
        index: u64,
    ) -> Result<Option<Commits>, ArchiveError> {
        let Some(at) = self.position(index) else { return Ok(None) };
        let cached = |listed: &ListedPart| {
            let mut cache = CACHE.lock();
            let cached = cache.get_mut(&archive.did)?;
            cached.used = Instant::now();
            cached.parts.get(&listed.revision).cloned()
        };
        if let Some(commits) = cached(&self.listed[at]) {
            return Ok(Some(commits));
        }
        // A search needs the earlier parts next.
        let next =
            self.listed[..at].iter().rev().take(READ_AHEAD).filter(|it| cached(it).is_none());
        let wanted = Vec::from_iter(next.chain([&self.listed[at]]));
        let mut last = Ok(None);
        for (listed, read) in wanted.iter().zip(in_parallel(&wanted, |it| archive.read(it.part))) {
            last = read.map(|it| Some(Commits::from_iter(it?.into_iter().map(Arc::new))));
            if let Ok(Some(commits)) = &last {
                store(archive.did, listed.revision, Arc::clone(commits));
            }
        }
        last.or_else(|error| if error.is_unreadable() { Ok(None) } else { Err(error) })
    }

    fn position(&self, index: u64) -> Option<usize> {
        let first = self.listed.partition_point(|it| it.part.end <= index);
        Some(first + self.listed[first..].iter().position(|it| it.part.contains(index))?)
    }
}

fn store(node: PublicKey, revision: Digest, commits: Commits) {
    let mut cache = CACHE.lock();
    if cache.len() >= NODES_MAX && !cache.contains_key(&node) {
        let oldest = cache.iter().min_by_key(|(_, it)| it.used).map(|(node, _)| *node);
        cache.retain(|node, _| Some(*node) != oldest);
    }
    let new = || Cached { parts: HashMap::new(), used: Instant::now() };
    let cached = cache.entry(node).or_insert_with(new);
    let size = |commits: &Commits| commits.iter().map(|it| it.size()).sum::<usize>();
    if cached.parts.values().chain([&commits]).map(size).sum::<usize>() <= NODE_BYTES_MAX {
        cached.parts.insert(revision, commits);
    }
}

/// Drops the parts that nobody has asked for lately, because their keys may have been destroyed since.
pub fn forget_unused_parts() {
    CACHE.lock().retain(|_, cached| cached.used.elapsed() < UNUSED_MAX);
}

static CACHE: LazyLock<Mutex<HashMap<PublicKey, Cached>>> = LazyLock::new(Mutex::default);

const READ_AHEAD: usize = 15;
/// A node merges its recent parts before they have 4 MiB.
const NODE_BYTES_MAX: usize = 5 << 20;
const NODES_MAX: usize = 64;
/// The page redraws its chart at least this often while calls arrive.
const UNUSED_MAX: Duration = Duration::from_secs(90);
