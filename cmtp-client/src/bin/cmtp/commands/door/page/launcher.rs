//! Starts the browser without putting the page's link on a command line, where other users could
//! read it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, io};

use cmtp_client::{Existing, write_whole};
use cmtp_client_door::PageAccess;

use crate::child;

/// An HTML file of mode 0600 that redirects to the link. Dropping it removes the file.
pub(crate) struct Launcher(PathBuf);

impl Launcher {
    /// Writes the file beside the door's socket, and opens it in the browser.
    pub(super) fn open(socket: &Path, link: &str) -> io::Result<Self> {
        let mut path = std::path::absolute(socket)?.into_os_string();
        // No file of the user's has this ending, so it is safe to replace.
        path.push(".cmtp-open.html");
        let launcher = Self(path.into());
        // A door that was killed leaves its file behind.
        let _none = fs::remove_file(&launcher.0);
        write_whole(&launcher.0, PageAccess::launcher(link).as_bytes(), Existing::Keep)?;
        // Without a browser, the user opens the link that the terminal shows.
        let _opened = child::command(PageAccess::OPENER)
            .arg(&launcher.0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Ok(launcher)
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        // A leftover file is harmless: its code is useless once the door has exited.
        let _left = fs::remove_file(&self.0);
    }
}
