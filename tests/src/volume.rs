//! A small file-backed filesystem that tests can fill, or copy as a power cut would leave it.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A mounted ext4 filesystem, removed on drop.
#[derive(Debug)]
pub struct Volume {
    /// Holds the image and the mount point.
    folder: TempDir,
    mount: PathBuf,
}

impl Volume {
    /// Creates a volume of this size in MiB.
    ///
    /// # Panics
    /// Without root, `mkfs.ext4` or loop devices.
    pub fn new(mebibytes: u64) -> Self {
        let volume = Self::empty();
        let file = fs::File::create(volume.image()).expect("an image");
        file.set_len(mebibytes << 20).expect("room for the image");
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(volume.image()));
        volume.mount();
        volume
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Fills all free space until the returned guard is dropped.
    ///
    /// # Panics
    /// If the free space can't be determined.
    pub fn fill(&self) -> Ballast {
        let ballast = Ballast(self.mount.join("ballast"));
        let mut df = Command::new("df");
        df.args(["--output=avail", "--block-size=1"]).arg(&self.mount);
        let room = String::from_utf8(output(&mut df)).expect("a number");
        let room = room.split_whitespace().last().expect("a number").to_owned();
        // Allocate as much as possible without writing, because other processes write concurrently.
        let mut fallocate = Command::new("fallocate");
        let _all = fallocate.args(["--length", &room]).arg(&ballast.0).output();
        let mut file = OpenOptions::new().create(true).append(true).open(&ballast.0);
        let file = file.as_mut().expect("a file");
        for size in [1 << 20, 1 << 12] {
            let block = vec![1; size];
            while file.write_all(&block).and_then(|()| file.sync_data()).is_ok() {}
        }
        ballast
    }

    /// Blocks writes until the returned guard is dropped.
    ///
    /// # Panics
    /// Without root.
    pub fn freeze(&self) -> Frozen {
        run(Command::new("fsfreeze").arg("--freeze").arg(&self.mount));
        Frozen(self.mount.clone())
    }

    /// Returns an unmounted copy of the data on disk, without data that is only in memory.
    ///
    /// # Panics
    /// If there is no space for the copy.
    pub fn copy(&self) -> Self {
        let copy = Self::empty();
        fs::copy(self.image(), copy.image()).expect("a copy of the image");
        copy
    }

    fn empty() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mount = folder.path().join("mount");
        fs::create_dir(&mount).expect("a mount point");
        Self { folder, mount }
    }

    /// Mounts a copy.
    ///
    /// # Panics
    /// Without root or loop devices.
    pub fn mount(&self) {
        run(Command::new("mount").args(["-o", "loop"]).arg(self.image()).arg(&self.mount));
    }

    fn image(&self) -> PathBuf {
        self.folder.path().join("image")
    }
}

/// A file that fills a disk, removed on drop.
#[derive(Debug)]
pub struct Ballast(PathBuf);

impl Drop for Ballast {
    fn drop(&mut self) {
        fs::remove_file(&self.0).expect("the ballast is thrown off");
    }
}

/// A frozen filesystem, thawed on drop.
#[derive(Debug)]
pub struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Unmount lazily in case it is still in use. The image is removed with the directory.
        let _unmounted = Command::new("umount").arg("--lazy").arg(&self.mount).status();
    }
}

fn output(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

fn run(command: &mut Command) {
    let status = command.status();
    let done = status.as_ref().is_ok_and(std::process::ExitStatus::success);
    assert!(done, "{command:?}: {status:?}; this test needs root, mkfs.ext4 and loop devices");
}
