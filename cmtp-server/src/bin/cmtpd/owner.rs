//! The user as whom a command runs.
//!
//! An operator may run commands as root, while the node runs as its own user. That user can plant
//! links in its directory, so root becomes that user before it opens anything there. It returns to
//! root only for the files that the operator has named.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Context;
use cmtp_server::Config;
use rustix::fs::{Access, AtFlags, Dir, FileType, Mode, OFlags, access, openat, statat};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{
    CapabilitySet, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

use crate::terminal::note;

#[derive(Clone, Copy, PartialEq, Eq)]
struct User {
    uid: u32,
    gid: u32,
}

/// A directory that the operator has named, and a path by which the current user reaches it.
pub(crate) struct Reachable {
    pub(crate) path: PathBuf,
    _open: Option<File>,
}

/// Becomes the owner of `directory`, if this process is root and the owner is not. Only threads
/// that start afterwards change too.
pub(crate) fn assume(directory: &Path) -> anyhow::Result<()> {
    let Some(owner) = owner_of(directory).filter(|it| geteuid().is_root() && *it != ROOT) else {
        return Ok(());
    };
    give_to_owner(directory);
    switch_to(owner).with_context(|| {
        format!(
            "can't become the owner of {}; run the command as user {}",
            directory.display(),
            owner.uid
        )
    })?;
    // A second call returns above, because this thread is no longer root.
    let _first = ASSUMED.set((owner, directory.to_owned()));
    Ok(())
}

/// Runs `work` as root, if the command has started as root. It must use only the operator's paths.
pub(crate) fn as_operator<T>(work: impl FnOnce() -> T) -> T {
    run_as(ROOT, work)
}

/// Runs `work` as the owner of `directory`, if the command has started as root.
pub(crate) fn as_owner_of<T>(directory: &Path, work: impl FnOnce() -> T) -> T {
    run_as(as_operator(|| owner_of(directory)).unwrap_or(ROOT), work)
}

/// Runs `work` as the user who controls the node's policy directory.
pub(crate) fn in_policy_folder<T>(config: &Config, work: impl FnOnce() -> T) -> T {
    let folder = config.policy_folder();
    as_owner_of(if folder.starts_with(&config.data) { &config.data } else { &folder }, work)
}

/// Lets the current user reach a directory whose parents only root may enter.
pub(crate) fn reach(directory: &Path) -> Reachable {
    let is_hidden = ASSUMED.get().is_some() && access(directory, Access::EXISTS).is_err();
    let open = is_hidden.then(|| as_operator(|| File::open(directory).ok())).flatten();
    let path = open.as_ref().map(|it| PathBuf::from(format!("/proc/self/fd/{}", it.as_raw_fd())));
    Reachable { path: path.unwrap_or_else(|| directory.to_owned()), _open: open }
}

/// Gives the current user an empty directory at `path`, if only root could create it. Returns whether
/// it is new. The command that fills it reports any other obstacle.
pub(crate) fn provide(path: &Path) -> io::Result<bool> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // In a directory that the user can change, `path` may be their link.
    let is_theirs = |user: &User| {
        access(parent, Access::WRITE_OK).is_ok()
            || owner_of(parent).is_some_and(|it| it.uid == user.uid)
    };
    let Some((user, _)) = ASSUMED.get().filter(|(user, _)| !is_theirs(user)) else {
        return Ok(false);
    };
    as_operator(|| {
        let is_new = fs::DirBuilder::new().mode(0o700).create(path).is_ok();
        let Ok(mut entries) = fs::read_dir(path) else { return Ok(false) };
        if entries.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")) {
            fchown(File::open(path)?, Some(user.uid), Some(user.gid))?;
        }
        File::open(parent)?.sync_all().map(|()| is_new)
    })
}

/// Explains a lack of permission to someone who has started the command as root.
pub(crate) fn permission_hint() -> Option<String> {
    let (user, directory) = ASSUMED.get()?;
    let (uid, directory) = (user.uid, directory.display());
    Some(format!(
        "the command runs as user {uid}, who owns {directory}; give that user access to the file"
    ))
}

fn owner_of(path: &Path) -> Option<User> {
    let found = fs::metadata(path).ok()?;
    Some(if found.uid() == 0 { ROOT } else { User { uid: found.uid(), gid: found.gid() } })
}

fn run_as<T>(user: User, work: impl FnOnce() -> T) -> T {
    let own = ASSUMED.get().map(|(own, _)| *own).or(geteuid().is_root().then_some(ROOT));
    let Some(own) = own.filter(|own| *own != user) else { return work() };
    let switch = |user: User| {
        // Continuing as the wrong user is never safe.
        if let Err(error) = switch_to(user) {
            note(format_args!("can't become user {}: {error}", user.uid));
            std::process::exit(1);
        }
    };
    switch(user);
    let result = work();
    switch(own);
    result
}

/// Changes this thread's user. The saved id stays root's, which no child process inherits.
fn switch_to(user: User) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    set_thread_groups(&[gid])?;
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, Uid::ROOT)?;
    // A node or a door may listen on port 443.
    let mut sets = capabilities(None)?;
    sets.effective |= sets.permitted & CapabilitySet::NET_BIND_SERVICE;
    Ok(set_capabilities(None, sets)?)
}

/// Gives the files that root has left in `data` to the directory's owner.
fn give_to_owner(data: &Path) {
    // A missing directory has nothing to fix.
    let Ok(directory) = File::open(data) else { return };
    let result = directory.metadata().and_then(|owner| match owner.uid() {
        0 => Ok(()),
        _ => chown_tree(&directory, &owner),
    });
    if let Err(error) = result {
        let data = data.display();
        note(format_args!(
            "{data}: can't give root's files to the directory's owner: {error}; run: chown -R --reference={data} {data}"
        ));
    }
}

/// Changes the owner of root's files in `directory`, recursively.
///
/// The owner could plant links, so this follows no symbolic link and skips hard-linked files.
fn chown_tree(directory: &File, owner: &Metadata) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        // `lost+found` belongs to the file system.
        if matches!(name.to_bytes(), b"." | b".." | b"lost+found") {
            continue;
        }
        let file_type = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            // A running node may have removed the file.
            Err(rustix::io::Errno::NOENT) => continue,
            file_type => FileType::from_raw_mode(file_type?.st_mode),
        };
        if !matches!(file_type, FileType::RegularFile | FileType::Directory) {
            continue;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(directory, name, flags, Mode::empty()) {
            Err(rustix::io::Errno::NOENT) => continue,
            file => File::from(file?),
        };
        let metadata = file.metadata()?;
        if metadata.uid() == 0 && (metadata.is_dir() || metadata.nlink() == 1) {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        if metadata.is_dir() {
            chown_tree(&file, owner)?;
        }
    }
    Ok(())
}

const ROOT: User = User { uid: 0, gid: 0 };
/// The user that root has become, and their directory.
static ASSUMED: OnceLock<(User, PathBuf)> = OnceLock::new();
