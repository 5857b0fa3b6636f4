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

/// Make, show, back up and restore your identity and its personas.
///
/// You have one root, from which any number of personas are derived. A persona is an Ed25519 key; its
/// public half is a DID, for which a node's operator grants a token, and nobody can tell that two of
/// them are yours. All is kept in the file `identity` of CMTP_HOME (~/.config/cmtp), under a
/// passphrase or not; whoever can open the file is you.
///
///   cmtp id new                   make a root and its first persona, main
///   cmtp id backup                show the 24 words that bring all of it back
///   cmtp id persona add work      one more persona: cmtp call --as work …
///   cmtp id show                  print a persona's DID again
///
/// A passphrase is asked for once, and then not for a while: cmtp id unlock --help
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Id {
    New(New),
    Show(list::Show),
    List(list::List),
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

/// Make an identity, and print its DID.
///
/// Makes a root and its first persona, main. On a terminal a passphrase is asked for, under which the
/// file is encrypted (Enter: none); else it is taken from CMTP_PASSPHRASE, and without one the file
/// is not encrypted.
///
///   cmtp id new
///   cmtp id new --no-passphrase                # in a script
///   CMTP_HOME=/tmp/other cmtp id new           # a second identity
///
/// The DID goes to standard output, the file's name to standard error. Exit codes: 0, or 2 where
/// there is an identity already or CMTP_HOME can't be written.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct New {
    #[command(flatten)]
    options: CreateOptions,
}

/// Change the passphrase of the file of identities.
///
/// Asks for the passphrase that it has, if any, and twice for the new one (Enter: none). Without a
/// terminal the old one is CMTP_PASSPHRASE, and the new one CMTP_NEW_PASSPHRASE.
///
///   cmtp id passphrase
///   cmtp id passphrase --no-passphrase         # from now on the file is not encrypted
///
/// Exit codes: 0, or 2 where the file can't be opened or written.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Passphrase {
    /// Encrypt it no more.
    #[arg(long)]
    no_passphrase: bool,
    #[command(flatten)]
    format: Format,
}

/// How a file of identities is made.
#[derive(Args)]
struct CreateOptions {
    /// Ask for no passphrase, and don't encrypt the file.
    #[arg(long)]
    no_passphrase: bool,
    /// Replace the identity that is there; it is lost for good, and so is what was granted to it.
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
        eprintln!("its backup is 24 words; write them down: cmtp id backup");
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
            // They are sealed where the identity is encrypted, from now on.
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
    /// Fails before anything is asked where it would fail behind.
    fn check(&self, home: &Home) -> Outcome<()> {
        let path = home.file(FILE);
        if !self.force && path.exists() {
            return Err(Failure::usage(cmtp_client::KeyringError::Exists { path }));
        }
        Ok(())
    }

    /// Keeps what was made, says where, and prints the DIDs.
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

/// The identities that are kept, with their root: the passphrase is asked for each time.
fn load(home: &Home) -> Outcome<Keyring> {
    let stored = Keyring::load(home, passphrase::of_file).map_err(Failure::usage)?;
    stored.ok_or_else(no_identity)
}

/// Keeps what was changed. Who typed the passphrase for it is not asked for it by the next call.
fn save(keyring: &mut Keyring, home: &Home) -> Outcome<()> {
    keyring.save(home).map_err(Failure::usage)?;
    unlocked::cache_if_prompted(home, keyring);
    Ok(())
}

fn no_identity() -> Failure {
    Failure::usage(anyhow!("no identity yet; make one: cmtp id new"))
}

fn protection(keyring: &Keyring, home: &Home) -> String {
    let path = home.file(FILE);
    match keyring.is_protected() {
        true => format!("kept in {}, encrypted under the passphrase", path.display()),
        false => format!("kept in {}, not encrypted", path.display()),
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
