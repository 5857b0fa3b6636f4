//! Programs that `cmtp` starts.

use std::process::Command;

/// Returns a command that does not inherit the caller's keys and passphrases.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for name in SECRETS {
        command.env_remove(name);
    }
    command
}

/// A token is not among them, because it is useless without its persona's key.
const SECRETS: [&str; 4] =
    ["CMTP_CLIENT_SECRET", "CMTP_IDENTITY", "CMTP_NEW_PASSPHRASE", "CMTP_PASSPHRASE"];
