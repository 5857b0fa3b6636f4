//! `cmtp id unlock` and `cmtp id lock`.

use clap::Args;
use cmtp_client::Home;
use serde_json::json;

use crate::commands::id;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::unlocked;

/// Unlock your identity, so that calls do not prompt for its passphrase.
///
/// Entering the passphrase for a call has the same effect. On Linux, the personas' keys stay in
/// kernel memory until they are unused for 15 minutes, or for --for or CMTP_UNLOCKED_FOR. Until
/// then, every program and login of this user can call as you, even after you log out.
/// `cmtp id lock` removes the keys. Other users, including root through sudo, still get a prompt.
///
/// The passphrase and the root are never cached. Commands that change the identity or need its
/// secrets (backup, persona, passphrase, export, import, revoke) always prompt.
///
///   cmtp id unlock
///   cmtp id unlock --for 8h
///   CMTP_PASSPHRASE=$(pass show cmtp) cmtp id unlock      # in a script
///
/// Exit codes: 0 success, 2 wrong passphrase or no kernel keyring.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Unlock {
    /// Idle time before it locks, such as 30s, 15m or 8h; at most 720h.
    #[arg(long = "for", value_name = "TIME", value_parser = unlocked::parse_timeout)]
    time: Option<u32>,
    #[command(flatten)]
    format: Format,
}

/// Lock your identity now, so that its passphrase is needed again.
///
///   cmtp id lock
///
/// Exits 0 even if it was not unlocked.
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
