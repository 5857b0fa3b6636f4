//! The keys of a restored node, from those of its backup and of the replaced data. See
//! `cmtp-spec/spec/25-node-keys.md`.

use cmtp_codec::{KeyList, ListedKey, Mark, SignatureError};
use cmtp_spec::KeyUse;

use crate::node_keys::NodeKeys;
use crate::node_keys::error::{NodeKeysError, RotateError};
use crate::node_keys::rotate::{Rotation, Succession, next};

impl Succession<'_> {
    /// [NKY-18] Returns keys whose list has the layer keys and marks of both `keys` and `others`,
    /// without storing them. `lists` are further lists, whose secrets are lost.
    /// [`Self::log`] is marked if `others` declare another theft.
    pub fn merged_keys(
        &self,
        keys: &NodeKeys,
        others: &[NodeKeys],
        lists: &[KeyList],
    ) -> Result<NodeKeys, RotateError> {
        let mut others: Vec<_> = others.iter().map(|it| (&**it.list(), Some(it))).collect();
        others.extend(lists.iter().map(|list| (list, None)));
        others.sort_by_key(|(list, other)| (list.number, other.is_none()));
        let mut online = keys.online()?;
        let mut has_diverged = false;
        let mut may_be_stolen = false;
        for (list, other) in others {
            if let Some(other) =
                other.filter(|_| list.number > online.list.number && covers(list, &online.list))
            {
                online = other.online()?;
            } else if !covers(&online.list, list) {
                // An earlier restore went back further than this backup, or the list is from an archive.
                has_diverged = true;
                may_be_stolen |= has_other_mark(list, &online.list);
                online.list = KeyList::sign(
                    self.root.key(),
                    online.list.number.max(list.number),
                    union(&online.list, list),
                );
            }
        }
        // The trees of other marks are lost, so the backup's responses need one that they are in.
        let no_tree = Mark { size: 0, ..self.log };
        let log = if has_other_mark(&online.list, keys.list()) { self.log } else { no_tree };
        let uses = if has_diverged { vec![KeyUse::LAYER] } else { Vec::new() };
        let rotation = &Rotation { uses, at_once: false };
        online = next(online, &Succession { rotation, log, ..*self })?;
        if may_be_stolen {
            let rotation = &Rotation { uses: vec![KeyUse::TLS, KeyUse::TOKEN], at_once: true };
            online = next(online, &Succession { rotation, ..*self })?;
        }
        Ok(NodeKeys::new(online)?.ok_or(NodeKeysError::Crypto(SignatureError::Mismatch))?)
    }
}

/// Returns the rows that verify saved responses.
fn lasting(list: &KeyList) -> impl Iterator<Item = &ListedKey> {
    list.keys.iter().filter(|row| [KeyUse::LAYER, KeyUse::MARK].contains(&row.key_use))
}

fn is_same(one: &ListedKey, other: &ListedKey) -> bool {
    (one.key_use, one.key, one.not_before) == (other.key_use, other.key, other.not_before)
}

/// Returns whether `list` has all layer keys and marks of `other`.
fn covers(list: &KeyList, other: &KeyList) -> bool {
    lasting(other).all(|row| list.keys.iter().any(|it| is_same(it, row)))
}

fn has_other_mark(list: &KeyList, known: &KeyList) -> bool {
    let mut marks = list.keys.iter().filter(|row| row.key_use == KeyUse::MARK);
    marks.any(|mark| !known.keys.iter().any(|it| is_same(it, mark)))
}

/// Adds the layer keys and marks of `other` to the rows of `list`.
fn union(list: &KeyList, other: &KeyList) -> Vec<ListedKey> {
    let mut rows = list.keys.clone();
    for row in lasting(other) {
        match rows.iter_mut().find(|it| is_same(it, row)) {
            // A key that either list marks must stay marked.
            Some(it) if row.key_use == KeyUse::MARK => {
                it.not_after = it.not_after.max(row.not_after)
            }
            Some(it) => it.not_after = it.not_after.min(row.not_after),
            None => rows.push(*row),
        }
    }
    rows
}
