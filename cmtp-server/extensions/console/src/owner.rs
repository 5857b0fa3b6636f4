//! The login of `cmtpd console`: a link that works once, in a file that only the node's user can read.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_door::PageAccess;
use cmtp_server_core::config::ConsoleSettings;
use parking_lot::Mutex;

/// [LOK-6] The owner's secret, and the file with the link that buys it. Dropping it removes the file.
#[derive(Debug)]
pub struct OwnerLogin {
    access: PageAccess,
    address: SocketAddr,
    /// Locked while it is written, so that it has the newest code.
    file: Mutex<PathBuf>,
}

impl OwnerLogin {
    /// Writes the first link to the console at `address`.
    pub fn open(data: &Path, address: SocketAddr) -> io::Result<Self> {
        let access = PageAccess::new().map_err(io::Error::other)?;
        let file = Mutex::new(data.join(ConsoleSettings::LINK_FILE));
        let login = Self { access, address, file };
        login.renew_link();
        Ok(login)
    }

    /// Exchanges the code in the link for the secret, and replaces the link.
    pub(super) fn redeem(&self, code: &str) -> Option<String> {
        self.access.redeem(code).inspect(|_| self.renew_link())
    }

    pub(super) fn admits(&self, token: &str) -> bool {
        self.access.admits(token)
    }

    /// A full disk must not stop the node, so a failure is only logged.
    fn renew_link(&self) {
        let file = self.file.lock();
        let written = self.access.code().map_err(io::Error::other).and_then(|code| {
            let launcher = PageAccess::launcher(&format!("http://{}/#code={code}", self.address));
            write_whole(&file, launcher.as_bytes(), Existing::Replace)
        });
        if let Err(error) = written {
            tracing::warn!(%error, file = %file.display(), "can't write the console's link, so `cmtpd console` fails until a restart");
        }
    }
}

impl Drop for OwnerLogin {
    fn drop(&mut self) {
        // The code in a leftover file is of no use.
        let _left = std::fs::remove_file(self.file.get_mut());
    }
}
