//! `cmtp id unlock` and `cmtp id lock`.

use clap::Args;
use cmtp_client::Home;
use serde_json::json;

use crate::commands::id;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::unlocked;

/// Open your identity, so that calls don't ask for its passphrase for a while.
///
/// A passphrase that is typed for a call does the same. On Linux the personas' keys then lie in the
/// kernel's memory until they were not used for a time: 15 minutes, or what --for or CMTP_UNLOCKED_FOR
/// says. Meanwhile every program and login of this user can call as you, also after you logged out;
/// `cmtp id lock` ends it. For other users, and so with sudo, the passphrase is asked for.
///
/// Neither the passphrase nor the root lies there: what changes the identity or needs its secrets
/// (backup, persona, passphrase, export, import, revoke) asks each time.
///
///   cmtp id unlock
///   cmtp id unlock --for 8h
///   CMTP_PASSPHRASE=$(pass show cmtp) cmtp id unlock      # in a script
///
/// Exit codes: 0, or 2 where the passphrase is wrong, or the system has no such keyring.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Unlock {
    /// For how long without a use, such as 30s, 15m or 8h; 720h at most.
    #[arg(long = "for", value_name = "TIME", value_parser = unlocked::parse_timeout)]
    time: Option<u32>,
    #[command(flatten)]
    format: Format,
}

/// Have the passphrase of your identity asked for again, at once.
///
///   cmtp id lock
///
/// Exit codes: 0, also where it was not unlocked.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Lock {
    #[command(flatten)]
    format: Format,
}

impl Unlock {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let from_env = unlocked::timeout_from_env()?.filter(|&seconds| seconds > 0);
        let time = self.time.or(from_env).unwrap_or_else(|| unlocked::current_timeout(home));
        let keys = match unlocked::cached(home)? {
            Some(keys) => keys,
            None => id::load(home)?.persona_keys().map_err(Failure::usage)?,
        };
        let is_encrypted = unlocked::cache(home, &keys, time)?;
        match is_encrypted {
            true => eprintln!("{}", unlocked::unlocked_message(time)),
            false => eprintln!(
                "the identity has no passphrase and is never locked; to set one: cmtp id passphrase"
            ),
        }
        let result =
            json!({ "encrypted": is_encrypted, "idle_seconds": is_encrypted.then_some(time) });
        self.format.print_if_json(&result)?;
        Ok(Exit::Success)
    }
}

impl Lock {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        unlocked::forget(home).map_err(Failure::usage)?;
        self.format.print_if_json(&json!({ "unlocked": false }))?;
        Ok(Exit::Success)
    }
}
