//! The users who control a path.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use crate::owner::{ROOT, User};

/// Returns the user with whose rights root may use `path`.
///
/// That is the first user other than root who owns a symbolic link on the way. Otherwise it is the
/// owner of the path or, if that is missing, of the directory in which it would be created.
pub(super) fn controller(path: &Path) -> User {
    let steps = steps(path);
    let last = steps.last().map_or(ROOT, owner);
    let planter = steps.iter().filter(|it| it.is_symlink()).map(owner).find(|it| *it != ROOT);
    planter.filter(|it| it.uid != last.uid).unwrap_or(last)
}

/// Returns whether `user` owns anything on the way to `path`, and so can change its meaning.
pub(super) fn is_open_to(path: &Path, user: User) -> bool {
    steps(path).iter().any(|it| it.uid() == user.uid)
}

/// Returns whether a user other than root owns a symbolic link on the way to `path`.
pub(super) fn has_planted_link(path: &Path) -> bool {
    steps(path).iter().any(|it| it.is_symlink() && it.uid() != 0)
}

/// Returns the directories and links that the kernel passes, up to the first missing one.
fn steps(path: &Path) -> Vec<Metadata> {
    let mut rest = path::absolute(path).unwrap_or_default();
    let (mut reached, mut steps) = (PathBuf::new(), Vec::new());
    while steps.len() < STEPS_MAX {
        let mut components = rest.components();
        let Some(next) = components.next().map(|it| reached.join(it)) else { break };
        let Ok(found) = fs::symlink_metadata(&next) else { break };
        rest = match fs::read_link(&next) {
            Ok(target) => target.join(components.as_path()),
            Err(_no_link) => {
                reached = next;
                components.as_path().to_owned()
            }
        };
        steps.push(found);
    }
    steps
}

fn owner(found: &Metadata) -> User {
    match (found.uid(), found.gid()) {
        (0, _) => ROOT,
        // `chown USER` leaves root's group, of which the user is no member.
        (uid, 0) => User { uid, gid: NO_GROUP },
        (uid, gid) => User { uid, gid },
    }
}

const NO_GROUP: u32 = 65_534;
/// Ends a loop of links. A path that the kernel accepts has fewer steps before a user's first link.
const STEPS_MAX: usize = 4096;
