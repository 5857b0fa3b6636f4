//! `cmtp id`.

mod backup;
mod list;
mod persona;
mod revoke;
mod transfer;
mod unlock;

use std::sync::Arc;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use cmtp_client::session::Sessions;
use cmtp_client::{Existing, Home, Keyring, Persona};
use serde_json::{Value, json};

use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{passphrase, unlocked};

/// Manage your identity and its personas.
///
/// An identity is one root secret, from which any number of personas are derived. A persona is an
/// Ed25519 key. Its public half is a DID, to which a node's operator grants tokens. The DIDs of two
/// personas can't be linked to each other. Everything is stored in the file `identity` in CMTP_HOME
/// (~/.config/cmtp), optionally encrypted. Anyone who can open that file can act as you.
///
///   cmtp id new                   create a root and its first persona, main
///   cmtp id backup                print the 24 recovery words
///   cmtp id persona add work      add a persona, for cmtp call --as work …
///   cmtp id show                  print a persona's DID
///
/// After you enter the passphrase, the identity stays unlocked for a while; see
/// `cmtp id unlock --help`.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Id {
    New(New),
    Show(list::Show),
    List(list::ListPersonas),
    #[command(subcommand)]
    Persona(persona::Persona),
    Backup(backup::Backup),
    Restore(backup::Restore),
    Passphrase(Passphrase),
    Unlock(unlock::Unlock),
    Lock(unlock::Lock),
    Export(transfer::Export),
    Import(transfer::Import),
    Revoke(revoke::Revoke),
}

/// Create an identity and print its DID.
///
/// Creates a root and its first persona, main. The file is encrypted with CMTP_PASSPHRASE, or else
/// with a passphrase that you enter on a terminal (press Enter for none). Without either, it is not
/// encrypted.
///
///   cmtp id new
///   cmtp id new --no-passphrase                # in a script
///   CMTP_HOME=/tmp/other cmtp id new           # a second identity
///
/// The DID goes to standard output, and the file's name to standard error.
///
/// Exit codes: 0 success, 2 an identity already exists or CMTP_HOME is not writable.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct New {
    #[command(flatten)]
    options: CreateOptions,
}

/// Change the passphrase of the identity file.
///
/// Prompts for the current passphrase, if any, and twice for the new one (press Enter for none).
/// Without a terminal, set CMTP_PASSPHRASE and CMTP_NEW_PASSPHRASE.
///
///   cmtp id passphrase
///   cmtp id passphrase --no-passphrase         # remove the encryption
///
/// Exit codes: 0 success, 2 the file can't be opened or written.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Passphrase {
    /// Remove the encryption.
    #[arg(long)]
    no_passphrase: bool,
    #[command(flatten)]
    format: Format,
}

/// The options for creating an identity file.
#[derive(Args)]
struct CreateOptions {
    /// Do not prompt for a passphrase or encrypt the file.
    #[arg(long)]
    no_passphrase: bool,
    /// Replace the existing identity. It is lost permanently, with everything granted to it.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    format: Format,
}

impl Id {
    pub(crate) fn run(self) -> Outcome {
        let home = Home::from_env().map_err(Failure::usage)?;
        match self {
            Self::New(new) => new.run(&home),
            Self::Show(show) => show.run(&home),
            Self::List(list) => list.run(&home),
            Self::Persona(persona) => persona.run(&home),
            Self::Backup(backup) => backup.run(&home),
            Self::Restore(restore) => restore.run(&home),
            Self::Passphrase(passphrase) => passphrase.run(&home),
            Self::Unlock(unlock) => unlock.run(&home),
            Self::Lock(lock) => lock.run(&home),
            Self::Export(export) => export.run(&home),
            Self::Import(import) => import.run(&home),
            Self::Revoke(revoke) => revoke.run(&home),
        }
    }
}

impl New {
    fn run(self, home: &Home) -> Outcome {
        self.options.check(home)?;
        let made = Keyring::generate().map_err(Failure::usage)?;
        self.options.store(made, home)?;
        eprintln!("to back it up, write down its 24 words: cmtp id backup");
        Ok(Exit::Success)
    }
}

impl Passphrase {
    fn run(self, home: &Home) -> Outcome {
        let mut keyring = load(home)?;
        keyring.protect(passphrase::replacement(self.no_passphrase)?);
        save(&mut keyring, home)?;
        for persona in keyring.personas() {
            let persona = keyring.identity(Some(persona.name().as_str()));
            let sessions = Sessions::in_home(home, Arc::new(persona.map_err(Failure::usage)?));
            // Store them again, since sessions are sealed only if the identity is encrypted.
            for (node, session) in sessions.all().map_err(Failure::usage)? {
                sessions.keep_renewed(&node, session).map_err(Failure::usage)?;
            }
        }
        eprintln!("{}", protection(&keyring, home));
        self.format.print_if_json(&keyring_json(&keyring, home))?;
        Ok(Exit::Success)
    }
}

impl CreateOptions {
    /// Fails early, before any prompt, if the identity already exists.
    fn check(&self, home: &Home) -> Outcome<()> {
        let path = home.file(FILE);
        if !self.force && path.exists() {
            return Err(Failure::usage(cmtp_client::KeyringError::Exists { path }));
        }
        Ok(())
    }

    /// Stores a new keyring, and prints its location and DIDs.
    fn store(&self, mut made: Keyring, home: &Home) -> Outcome<()> {
        made.protect(passphrase::for_new_file(self.no_passphrase)?);
        let existing = if self.force { Existing::Replace } else { Existing::Keep };
        made.keep(home, existing).map_err(Failure::usage)?;
        eprintln!("{}", protection(&made, home));
        unlocked::cache_if_prompted(home, &made);
        let dids: Vec<_> = made.personas().iter().map(|it| it.did().to_string()).collect();
        Ok(self.format.print(&dids.join("\n"), &keyring_json(&made, home))?)
    }
}

/// Loads the keyring, including its root. This bypasses the cache of unlocked keys.
fn load(home: &Home) -> Outcome<Keyring> {
    let stored = Keyring::load(home, passphrase::of_file).map_err(Failure::usage)?;
    stored.ok_or_else(no_identity)
}

/// Saves a changed keyring, and caches its keys if the user typed the passphrase.
fn save(keyring: &mut Keyring, home: &Home) -> Outcome<()> {
    keyring.save(home).map_err(Failure::usage)?;
    unlocked::cache_if_prompted(home, keyring);
    Ok(())
}

fn no_identity() -> Failure {
    Failure::usage(anyhow!("no identity yet; create one: cmtp id new"))
}

fn protection(keyring: &Keyring, home: &Home) -> String {
    let path = home.file(FILE);
    match keyring.is_protected() {
        true => format!("stored in {}, encrypted with the passphrase", path.display()),
        false => format!("stored in {}, not encrypted", path.display()),
    }
}

fn keyring_json(keyring: &Keyring, home: &Home) -> Value {
    json!({
        "file": home.file(FILE).display().to_string(),
        "encrypted": keyring.is_protected(),
        "personas": keyring.personas().iter().map(persona_json).collect::<Value>(),
    })
}

fn persona_json(persona: &Persona) -> Value {
    json!({ "name": persona.name().as_str(), "did": persona.did().to_string() })
}

const FILE: &str = "identity";
