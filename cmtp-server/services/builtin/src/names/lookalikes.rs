//! Detection of confusable names: those with the same skeleton (UTS 39, section 4).

use std::io;

use cmtp_server_core::service::order::{View, prefix_end};
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::refusal::Refusal;
use unicode_security::UNICODE_VERSION;

use crate::names::record::{NAMES, Record};
use crate::names::skeleton::{SKELETONS, prefix};

/// Returns a name that is taken and looks like `name`.
pub(super) fn find(view: &View<'_>, name: &str, now: u64) -> Result<Option<String>, Refusal> {
    let prefix = prefix(name);
    let (mut from, end) = (prefix.clone(), prefix_end(prefix.clone()));
    // Only expired names are skipped, and a skeleton gains at most one of those a year.
    while let Some((key, ..)) = view.first(&from..&end)? {
        let other = Record::read(view, &String::from_utf8_lossy(&key[prefix.len()..]))?;
        if let Some(other) = other.filter(|other| other.is_taken(now)) {
            return Ok(Some(other.name));
        }
        from = [&key[..], &[0]].concat();
    }
    Ok(None)
}

/// Indexes all names by skeleton, unless that was already done with the current Unicode version.
pub fn index_lookalikes(index: &Index) -> io::Result<()> {
    let (major, minor, patch) = UNICODE_VERSION;
    let version = format!("{major}.{minor}.{patch}").into_bytes();
    if index.get(VERSION)?.is_some_and(|stored| stored.value == version) {
        return Ok(());
    }
    for stale in index.all(SKELETONS) {
        index.change([Row { key: stale?.0, value: None }]);
    }
    for name in index.all(NAMES) {
        let (_, stored) = name?;
        index.merge(
            Record::parse(&stored.value).map(|it| (stored.entry, it.skeleton_row())),
            index.next(),
        );
    }
    // Written last, so that the work is repeated after a crash.
    index.change([Row { key: VERSION.to_vec(), value: Some(version) }]);
    Ok(())
}

/// Key of the row that stores the Unicode version of the skeletons.
const VERSION: &[u8] = &[SKELETONS];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Fqmn;
    use cmtp_codec::journal::Erasure;
    use cmtp_server_store::node_keys::NodeKeys;
    use uuid::Uuid;

    use super::*;
    use crate::names::{erase, record, skeleton};

    #[test]
    fn old_names_get_skeletons_and_erasure_removes_them() {
        // [NAM-7]
        let name = Record {
            name: "paypal.mcom".to_owned(),
            owner: NodeKeys::from_seed(&[7; 32]).unwrap().public(),
            target: Some(Fqmn::parse_target("0xS:echo").unwrap()),
            since: 0,
            by: Uuid::nil(),
            until: 9,
        };
        let index = Index::default();
        let old = [
            Row { key: record::row(&name.name), value: Some(name.value()) },
            Row { key: b"Lother\0paypal.mcom".to_vec(), value: Some(Vec::new()) },
            Row { key: VERSION.to_vec(), value: Some(b"1.0.0".to_vec()) },
        ];
        index.merge(old.map(|row| (5, row)), 6);
        index_lookalikes(&index).unwrap();
        let keys = || Vec::from_iter(index.all(SKELETONS).map(|row| row.unwrap().0));
        assert_eq!(keys(), [VERSION, &skeleton::key(&name.name)]);
        assert_eq!(find(&View::durable(&index), "paypa1.mcom", 0), Ok(Some(name.name)));
        index.change(erase(&index, &Erasure { pieces: vec![5], ..Erasure::default() }).unwrap());
        assert_eq!(keys(), [VERSION]);
    }
}
