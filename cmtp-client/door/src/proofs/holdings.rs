//! The finished proofs of each owner, and the choice of the one to remove.

use std::collections::{BTreeSet, HashMap, VecDeque};

use crate::proofs::file::{Owner, ProofFile};

/// The files that are no longer written, by owner.
#[derive(Debug, Default)]
pub(super) struct Holdings {
    owners: HashMap<Owner, Holding>,
    by_space: BTreeSet<(u64, Owner)>,
}

#[derive(Debug, Default)]
struct Holding {
    /// Oldest first.
    files: VecDeque<ProofFile>,
    space: u64,
}

impl Holdings {
    pub(super) fn iter(&self) -> impl Iterator<Item = &ProofFile> {
        self.owners.values().flat_map(|holding| &holding.files)
    }

    /// Adds a file that was just written.
    pub(super) fn push(&mut self, file: ProofFile) {
        self.change(file.owner, |holding| {
            holding.space += file.space();
            holding.files.push_back(file);
        });
    }

    /// Adds files of any age whose owner is not known.
    pub(super) fn add_found(&mut self, files: Vec<ProofFile>) {
        self.change(0, |holding| {
            holding.space += files.iter().map(ProofFile::space).sum::<u64>();
            holding.files.extend(files);
            holding.files.make_contiguous().sort_by_key(|file| file.time);
        });
    }

    /// Takes the oldest file of the owner with the most space, so that one user's calls cannot
    /// displace the proofs of users with fewer.
    pub(super) fn take_from_largest(&mut self) -> Option<ProofFile> {
        let &(_, owner) = self.by_space.last()?;
        self.take_from(owner)
    }

    /// Takes the oldest file of `owner`.
    pub(super) fn take_from(&mut self, owner: Owner) -> Option<ProofFile> {
        self.take_oldest(owner, |_| true)
    }

    pub(super) fn space_of(&self, owner: Owner) -> u64 {
        self.owners.get(&owner).map_or(0, |holding| holding.space)
    }

    pub(super) fn largest_space(&self) -> u64 {
        self.by_space.last().map_or(0, |(space, _)| *space)
    }

    pub(super) fn take_expired(
        &mut self,
        is_expired: impl Fn(&ProofFile) -> bool,
    ) -> Vec<ProofFile> {
        let due = self.owners.iter().filter(|(_, it)| it.files.front().is_some_and(&is_expired));
        let (due, mut expired) = (due.map(|(owner, _)| *owner).collect::<Vec<_>>(), Vec::new());
        for owner in due {
            expired.extend(std::iter::from_fn(|| self.take_oldest(owner, &is_expired)));
        }
        expired
    }

    fn take_oldest(
        &mut self,
        owner: Owner,
        is_due: impl Fn(&ProofFile) -> bool,
    ) -> Option<ProofFile> {
        self.change(owner, |holding| {
            let file = holding.files.pop_front_if(|file| is_due(file))?;
            holding.space -= file.space();
            Some(file)
        })
    }

    fn change<T>(&mut self, owner: Owner, change: impl FnOnce(&mut Holding) -> T) -> T {
        let holding = self.owners.entry(owner).or_default();
        self.by_space.remove(&(holding.space, owner));
        let result = change(holding);
        if holding.files.is_empty() {
            self.owners.remove(&owner);
        } else {
            self.by_space.insert((holding.space, owner));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_owner_with_the_most_space_loses_proofs_first() {
        let mut holdings = Holdings::default();
        for (id, owner, size) in [(1, 7, 5000), (2, 8, 9000), (3, 8, 9000), (4, 8, 100)] {
            holdings.push(ProofFile::new(Uuid::from_u128(id), size, true).owned_by(owner));
        }
        let order = std::iter::from_fn(|| holdings.take_from_largest()).map(|it| it.id.as_u128());
        assert_eq!(order.collect::<Vec<_>>(), [2, 3, 1, 4]);
    }
}
