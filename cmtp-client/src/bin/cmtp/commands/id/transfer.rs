//! `cmtp id export` and `cmtp id import`.

use std::io;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::{Existing, Home, Keyring, PersonaName, write_whole};
use serde_json::json;

use crate::commands::id;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{passphrase, terminal, unlocked};

/// Export one persona's secret to a file, for use on another device.
///
/// The root and the other personas are not exported. The file is encrypted with CMTP_PASSPHRASE, or
/// else with a passphrase that you enter on a terminal (press Enter for none).
///
///   cmtp id export work -o work.persona
///   cmtp id import work.persona            # on the other device
///   export CMTP_IDENTITY=@work.persona     # or use it as a service account
///
/// Exit codes: 0 success, 2 no such persona, or the file exists, can't be written or is - (standard
/// output).
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Export {
    /// Name of the persona.
    name: String,
    /// File to create.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// Do not prompt for a passphrase or encrypt the file.
    #[arg(long)]
    no_passphrase: bool,
    #[command(flatten)]
    format: Format,
}

/// Import a persona from `cmtp id export`, and print its DID.
///
/// An identity file that predates personas is accepted too. If you have no identity yet, this
/// creates one with only that persona and no root.
///
///   cmtp id import work.persona
///   cmtp id import work.persona --as work-2
///
/// Exit codes: 0 success, 2 invalid file, the name is taken, or the persona already exists.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Import {
    /// File to import.
    file: PathBuf,
    /// Name for the persona, instead of its exported name.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<PersonaName>,
    #[command(flatten)]
    format: Format,
}

impl Export {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let keyring = id::load(home)?;
        keyring.persona(Some(&self.name)).map_err(Failure::usage)?;
        terminal::check_output("--output", &self.output)?;
        let passphrase = passphrase::for_new_file(self.no_passphrase)?;
        let bytes = keyring.export(&self.name, passphrase.as_ref()).map_err(Failure::usage)?;
        let path = self.output.display();
        match write_whole(&self.output, &bytes, Existing::Keep) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(Failure::usage(anyhow!(
                    "--output {path}: the file already exists; choose another name"
                )));
            }
            written => written.with_context(|| format!("--output {path}"))?,
        }
        let protection = if passphrase.is_some() { "encrypted" } else { "not encrypted" };
        eprintln!("anyone who can open {path} can act as {}; it is {protection}", self.name);
        let result = json!({ "name": self.name, "file": path.to_string(), "encrypted": passphrase.is_some() });
        self.format.print_if_json(&result)?;
        Ok(Exit::Success)
    }
}

impl Import {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let stored = Keyring::load(home, passphrase::of_file).map_err(Failure::usage)?;
        let prompt = passphrase::of_file;
        match stored {
            Some(mut keyring) => {
                let imported = keyring.import(&self.file, self.name, prompt);
                let persona = imported.map_err(Failure::usage)?;
                let (did, result) = (persona.did(), id::persona_json(persona));
                id::save(&mut keyring, home)?;
                eprintln!("{}", id::protection(&keyring, home));
                self.format.print(&did.to_string(), &result)?;
            }
            None => {
                let made = Keyring::from_exported(&self.file, self.name, prompt);
                let mut made = made.map_err(Failure::usage)?;
                made.protect(passphrase::for_new_file(false)?);
                made.keep(home, Existing::Keep).map_err(Failure::usage)?;
                eprintln!("{}", id::protection(&made, home));
                unlocked::cache_if_prompted(home, &made);
                let persona = &made.personas()[0];
                self.format.print(&persona.did().to_string(), &id::persona_json(persona))?;
            }
        }
        Ok(Exit::Success)
    }
}
