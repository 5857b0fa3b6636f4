//! The calls of Linux.

use std::fs::{self, File};
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Advice, FallocateFlags, Mode, OFlags, fadvise, fallocate, inotify, open, syncfs};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use rustix::thread::{
    CapabilitySet, capabilities, disable_transparent_huge_pages, set_capabilities,
    set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};

use crate::platform::sync_each;

/// Returns whether a test has asked for the fallbacks.
pub(super) fn is_off() -> bool {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("CMTP_TEST_PORTABLE").is_some());
    cfg!(debug_assertions) && *IS_SET
}

/// With the log's many tiles, this takes a second, and one sync for each file takes minutes.
pub(super) fn sync_tree(directory: &Path) -> io::Result<()> {
    Ok(syncfs(File::open(directory)?)?)
}

pub(super) fn sync_files(directory: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let directory = File::open(directory)?;
    // `syncfs` also waits for the writes of other programs, so it pays off only for many files.
    match paths.len() > SINGLE_SYNCS_MAX {
        true => Ok(syncfs(directory)?),
        false => sync_each(paths, File::sync_data),
    }
}

pub(super) fn allocate(file: &File, bytes: Range<u64>) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), bytes.start, bytes.end - bytes.start) {
        Err(Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
        allocated => Ok(allocated?),
    }
}

pub(super) fn blank(file: &File, size: u64) -> bool {
    fallocate(file, FallocateFlags::ZERO_RANGE, 0, size).is_ok()
}

pub(super) fn open_direct(file: &File) -> io::Result<File> {
    // A duplicate would share its flags with `file`.
    let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::CLOEXEC;
    Ok(open(link_to(file), flags, Mode::empty())?.into())
}

pub(super) fn read_ahead(file: &File, bytes: Range<u64>) {
    let _hint = fadvise(file, bytes.start, NonZero::new(bytes.end - bytes.start), Advice::WillNeed);
}

pub(super) fn uncache(file: &File, bytes: Range<u64>) {
    let _hint = fadvise(file, bytes.start, NonZero::new(bytes.end - bytes.start), Advice::DontNeed);
}

pub(super) fn path_of(file: &File) -> io::Result<PathBuf> {
    fs::read_link(link_to(file))
}

fn link_to(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

pub(super) fn has_writer(file: &File) -> bool {
    let Ok(path) = path_of(file) else { return false };
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    let is_other = |name: &str| name.parse().is_ok_and(|id: u32| id != std::process::id());
    let processes = entries("/proc".into());
    let processes = processes.filter(|it| it.file_name().to_str().is_some_and(is_other));
    processes.flat_map(|process| entries(process.path().join("fd"))).any(|descriptor| {
        // The mode of the link is that of the descriptor.
        fs::read_link(descriptor.path()).is_ok_and(|target| target == path)
            && descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
    })
}

pub(super) fn switch_user(uid: u32, gid: u32) -> io::Result<()> {
    let uid = Uid::from_raw(uid);
    let gid = Gid::from_raw(gid);
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?;
    set_thread_groups(&[gid])?;
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, Uid::ROOT)?;
    let mut sets = capabilities(None)?;
    sets.effective |= sets.permitted & CapabilitySet::NET_BIND_SERVICE;
    Ok(set_capabilities(None, sets)?)
}

pub(super) fn lower_priority(increment: i32) -> io::Result<i32> {
    Ok(rustix::process::nice(increment)?)
}

pub(super) fn disable_huge_pages() {
    let _only_costs_memory = disable_transparent_huge_pages(true);
}

pub(super) fn is_hangup_ignored() -> Option<bool> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    Some(u64::from_str_radix(mask.trim(), 16).ok()? & 1 != 0)
}

pub(super) fn watch_renames(directory: &Path) -> io::Result<File> {
    let events = inotify::init(inotify::CreateFlags::CLOEXEC | inotify::CreateFlags::NONBLOCK)?;
    inotify::add_watch(&events, directory, inotify::WatchFlags::MOVED_TO)?;
    Ok(events.into())
}

pub(super) fn host_name() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

pub(super) fn local_socket(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

const SINGLE_SYNCS_MAX: usize = 256;
