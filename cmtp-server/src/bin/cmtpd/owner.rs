//! The user as whom a command runs.
//!
//! An operator may run commands as root, while the node runs as its own user. That user can plant
//! links in its directory, so root becomes that user before it opens anything there. It returns to
//! root only for the files that the operator has named.

mod path;

use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use cmtp_base::platform::switch_user;
use cmtp_server::Config;
use parking_lot::Mutex;
use rustix::fs::{Access, AtFlags, Dir, FileType, Mode, OFlags, access, openat, statat};
use rustix::io::Errno;
use rustix::process::geteuid;
use tracing::Level;

use crate::owner::path::{controller, has_planted_link, is_open_to};
use crate::terminal::note_at;

#[derive(Clone, Copy, PartialEq, Eq)]
struct User {
    uid: u32,
    gid: u32,
}

/// Becomes the user who controls `directory`, if this process is root. Only threads that start
/// afterwards change too.
pub(crate) fn assume(directory: &Path) -> anyhow::Result<()> {
    let Some(owner) = geteuid().is_root().then(|| controller(directory)).filter(|it| *it != ROOT)
    else {
        return Ok(());
    };
    give_to(owner, directory);
    switch_user(owner.uid, owner.gid).with_context(|| {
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

/// Runs `work` as the user who controls `path`, if the command has started as root.
pub(crate) fn as_owner_of<T>(path: &Path, work: impl FnOnce() -> T) -> T {
    run_as(as_operator(|| controller(path)), work)
}

/// Runs `read` on a file that the operator has named: as root, unless a user has planted a link.
pub(crate) fn read_named<T>(file: &Path, read: impl FnOnce() -> T) -> T {
    let (owner, target) = as_operator(|| (controller(file), fs::metadata(file)));
    let is_planted = target.is_ok_and(|it| it.uid() != owner.uid);
    run_as(if is_planted { owner } else { ROOT }, read)
}

/// Reads the configuration file.
///
/// Another user's file must not direct root to a directory of root. `is_data_used` is false if the
/// command line overrides that setting.
pub(crate) fn read_config(file: &Path, is_data_used: bool) -> anyhow::Result<Config> {
    let config = read_named(file, || Config::from_file(file))?;
    let author = as_operator(|| controller(file));
    let _first = AUTHOR.set(author);
    let is_steered = is_data_used && author != ROOT && config.data != Config::default().data;
    ensure!(
        !(is_steered && geteuid().is_root() && controller(&config.data) == ROOT),
        "{} belongs to user {}, but names root's directory {2}; to confirm, pass --data {2}",
        file.display(),
        author.uid,
        config.data.display()
    );
    Ok(config)
}

/// Runs `work` as the user who controls the node's policy directory, or who has chosen it.
pub(crate) fn in_policy_folder<T>(config: &Config, work: impl FnOnce() -> T) -> T {
    let folder = config.policy_folder();
    if folder.starts_with(&config.data) {
        return as_owner_of(&config.data, work);
    }
    let owner = Some(as_operator(|| controller(&folder))).filter(|it| *it != ROOT);
    run_as(owner.or(AUTHOR.get().copied()).unwrap_or(ROOT), work)
}

/// Gives an empty or missing `directory` to the user who controls `source`, so that root does not
/// copy from there with its own rights.
pub(crate) fn inherit(directory: &Path, source: &Path) -> anyhow::Result<()> {
    let owner = controller(source);
    if !geteuid().is_root() || owner == ROOT || controller(directory) != ROOT {
        return Ok(());
    }
    let created = fs::create_dir_all(parent_of(directory)).and_then(|()| create(directory, owner));
    created.with_context(|| directory.display().to_string())?;
    ensure!(
        controller(directory) != ROOT,
        "{} belongs to user {}, and {} to root; give both to the node's user",
        source.display(),
        owner.uid,
        directory.display()
    );
    Ok(())
}

/// Returns a path by which the current user reaches `directory`, even if only root may enter its
/// parents.
pub(crate) fn reach(directory: &Path) -> PathBuf {
    let mut reached = REACHED.lock();
    if let Some((_, file)) = reached.iter().find(|(known, _)| known == directory) {
        return descriptor_path(file);
    }
    let is_hidden =
        ASSUMED.get().is_some() && access(directory, Access::EXISTS) == Err(Errno::ACCESS);
    let open = || (!has_planted_link(directory)).then(|| open_directory(directory).ok()).flatten();
    match is_hidden.then(|| as_operator(open)).flatten() {
        Some(file) => descriptor_path(&reached.push_mut((directory.to_owned(), file)).1),
        None => directory.to_owned(),
    }
}

/// Replaces the results of [`reach`] in a message with the operator's paths.
pub(crate) fn with_named_paths(message: String) -> String {
    let reached = REACHED.lock();
    reached.iter().rev().fold(message, |message, (named, file)| {
        message.replace(&*descriptor_path(file).to_string_lossy(), &named.to_string_lossy())
    })
}

/// Gives the current user an empty directory at `path`, if only root could create it. Returns whether
/// it is new. The command that fills it reports any other obstacle.
pub(crate) fn provide(path: &Path) -> io::Result<bool> {
    // In a directory that the user can change, `path` may be their link.
    let is_theirs = |user: User| {
        access(parent_of(path), Access::WRITE_OK).is_ok() || as_operator(|| is_open_to(path, user))
    };
    match ASSUMED.get().filter(|(user, _)| !is_theirs(*user)) {
        Some((user, _)) => as_operator(|| create(path, *user)),
        None => Ok(false),
    }
}

/// Explains a lack of permission to someone who has started the command as root.
pub(crate) fn permission_hint() -> Option<String> {
    let (user, directory) = ASSUMED.get()?;
    let (uid, directory) = (user.uid, directory.display());
    Some(format!(
        "the command runs as user {uid}, who controls {directory}; give that user access to the file"
    ))
}

/// Creates a directory, and gives it to `user` if it is empty. Returns whether it is new.
fn create(path: &Path, user: User) -> io::Result<bool> {
    let is_new = fs::DirBuilder::new().mode(0o700).create(path).is_ok();
    let Ok(mut entries) = fs::read_dir(path) else { return Ok(false) };
    if entries.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")) {
        fchown(File::open(path)?, Some(user.uid), Some(user.gid))?;
    }
    File::open(parent_of(path))?.sync_all().map(|()| is_new)
}

fn open_directory(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn run_as<T>(user: User, work: impl FnOnce() -> T) -> T {
    let own = ASSUMED.get().map(|(own, _)| *own).or(geteuid().is_root().then_some(ROOT));
    let Some(own) = own.filter(|own| *own != user) else { return work() };
    let switch = |user: User| {
        // Continuing as the wrong user is never safe.
        if let Err(error) = switch_user(user.uid, user.gid) {
            note_at(Level::ERROR, format_args!("can't become user {}: {error}", user.uid));
            std::process::exit(1);
        }
    };
    switch(user);
    let result = work();
    switch(own);
    result
}

/// Gives the files that root has left in `data` to `user`, who must own that directory.
fn give_to(user: User, data: &Path) {
    // A missing directory has nothing to fix.
    let Ok(directory) = open_directory(data) else { return };
    let result = directory.metadata().and_then(|owner| match owner.uid() == user.uid {
        true => chown_tree(&directory, &owner),
        false => Ok(()),
    });
    if let Err(error) = result {
        let data = data.display();
        note_at(
            Level::WARN,
            format_args!(
                "{data}: can't give root's files to the directory's owner: {error}; run: chown -R --reference={data} {data}"
            ),
        );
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
            Err(Errno::NOENT) => continue,
            file_type => FileType::from_raw_mode(file_type?.st_mode),
        };
        if !matches!(file_type, FileType::RegularFile | FileType::Directory) {
            continue;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(directory, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => continue,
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
/// The directories that root has opened for the user.
static REACHED: Mutex<Vec<(PathBuf, File)>> = Mutex::new(Vec::new());
/// The user who controls the configuration file.
static AUTHOR: OnceLock<User> = OnceLock::new();
/// The user that root has become, and their directory.
static ASSUMED: OnceLock<(User, PathBuf)> = OnceLock::new();
