//! What a client knows of the nodes of each fleet. See `cmtp-spec/spec/37-fleet.md`.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::fleet::Roster;
use cmtp_codec::{KeyList, PublicKey, Verified};

use crate::home::Home;
use crate::trust::known_keys::KnownKeys;
use crate::trust::{Untrusted, known_rosters};

/// The revoked nodes of each fleet, and the key lists of the others.
///
/// They are stored in a [`Home`], or only in memory by default. Audits and calls over HTTPS store rosters in the same
/// place.
#[derive(Debug, Default)]
pub struct KnownFleets {
    home: Option<Home>,
    revoked: Mutex<HashMap<PublicKey, BTreeSet<PublicKey>>>,
}

impl KnownFleets {
    /// Opens the rosters and the key lists in `home`.
    pub fn in_home(home: &Home) -> Self {
        Self { home: Some(home.clone()), revoked: Mutex::default() }
    }

    /// Checks a node of `fleet` that has presented `keys`, and stores that list.
    pub(crate) fn admit(
        &self,
        fleet: PublicKey,
        keys: &Verified<KeyList>,
    ) -> Result<(), Untrusted> {
        self.check_not_revoked(fleet, keys.root)?;
        let Some(lists) = self.home.as_ref().map(KnownKeys::in_home) else { return Ok(()) };
        // [RCP-2] `known_nodes` has only the fleet, and so no number of this node.
        let latest = lists.latest(&keys.root).ok().flatten();
        if let Some(latest) = latest.filter(|it| it.number > keys.number) {
            return Err(Untrusted::OldKeys { seen: latest.number, shown: keys.number });
        }
        // A home directory may be read-only, and each proof has its list anyway.
        let _optional = lists.keep(keys);
        Ok(())
    }

    /// Checks `node` against the known rosters, including one that another process has stored.
    pub(crate) fn check_not_revoked(
        &self,
        fleet: PublicKey,
        node: PublicKey,
    ) -> Result<(), Untrusted> {
        if let Some(home) = &self.home {
            // A damaged roster must not bring a revoked node back.
            let stored = known_rosters::read(home, &fleet);
            let stored = stored.map_err(|_unreadable| Untrusted::UnreadableRoster { fleet })?;
            self.revoked()
                .entry(fleet)
                .or_default()
                .extend(stored.iter().flat_map(|it| it.revoked()));
        }
        // [FLT-25] A client MUST reject a node that a roster of the fleet lists as `revoked`.
        if self.revoked().get(&fleet).is_some_and(|it| it.contains(&node)) {
            return Err(Untrusted::Revoked { fleet, node });
        }
        Ok(())
    }

    /// Returns the number of known revoked nodes of `fleet`.
    pub(crate) fn revoked_count(&self, fleet: PublicKey) -> usize {
        self.revoked().get(&fleet).map_or(0, BTreeSet::len)
    }

    /// [FLT-26] Takes the revoked nodes from the roster in `text`, if `fleet` has signed it.
    pub(crate) fn learn(&self, fleet: PublicKey, text: &[u8]) {
        let Some(roster) = Roster::verify(text).ok().filter(|it| it.fleet == fleet) else { return };
        self.revoked().entry(fleet).or_default().extend(roster.revoked());
        // A home directory may be read-only.
        let _optional = self.home.as_ref().map(|it| known_rosters::advance(it, &roster, text));
    }

    fn revoked(&self) -> MutexGuard<'_, HashMap<PublicKey, BTreeSet<PublicKey>>> {
        self.revoked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
