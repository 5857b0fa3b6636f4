//! Access to a page on a loopback port: a browser must present a code that only this user can read.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use cmtp_base::entropy::{self, NoEntropy};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;

/// A single-use code that appears in a link, and the secret that it buys, which never does.
pub struct PageAccess {
    secret: String,
    code: Mutex<Option<String>>,
}

impl PageAccess {
    /// The program that opens a file in the browser.
    pub const OPENER: &'static str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

    /// Generates a secret.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    pub fn new() -> Result<Self, NoEntropy> {
        Ok(Self { secret: random()?, code: Mutex::new(None) })
    }

    /// Generates a code, and invalidates the previous one.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    pub fn code(&self) -> Result<String, NoEntropy> {
        let code = random()?;
        *self.code.lock() = Some(code.clone());
        Ok(code)
    }

    /// Exchanges a valid code for the secret.
    pub fn redeem(&self, code: &str) -> Option<String> {
        let mut expected = self.code.lock();
        expected.take_if(|it| is_same(it, code)).map(|_used| self.secret.clone())
    }

    /// Returns whether `token` is the secret.
    pub fn admits(&self, token: &str) -> bool {
        is_same(&self.secret, token)
    }

    /// Returns a file that leads to `link`. Other users could read the link on a browser's command line.
    pub fn launcher(link: &str) -> String {
        format!(
            "<!doctype html>\n<meta http-equiv=\"refresh\" content=\"0; url={link}\">\n\
             <title>CMTP</title>\n<a href=\"{link}\">Open the page</a>\n"
        )
    }

    /// Returns the link in a [`Self::launcher`].
    pub fn link_in(launcher: &str) -> Option<&str> {
        Some(launcher.split_once("href=\"")?.1.split_once('"')?.0)
    }
}

impl std::fmt::Debug for PageAccess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PageAccess").finish_non_exhaustive()
    }
}

fn is_same(expected: &str, presented: &str) -> bool {
    verify_slices_are_equal(expected.as_bytes(), presented.as_bytes()).is_ok()
}

fn random() -> Result<String, NoEntropy> {
    let mut bytes = [0; 16];
    entropy::fill(&mut bytes)?;
    Ok(HEXLOWER.encode(&bytes))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn code_admits_one_browser() {
        let access = PageAccess::new().unwrap();
        assert_eq!(access.redeem(""), None);
        let old = access.code().unwrap();
        let code = access.code().unwrap();
        assert_eq!(access.redeem(&old), None);
        let secret = access.redeem(&code).unwrap();
        assert_eq!(access.redeem(&code), None);
        assert!(access.admits(&secret) && !access.admits(&code) && !access.admits(""));
    }
}
