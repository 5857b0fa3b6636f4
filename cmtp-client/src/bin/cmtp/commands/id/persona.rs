//! `cmtp id persona`.

use clap::Subcommand;
use cmtp_client::{Home, PersonaName};

use crate::commands::id;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;

/// Add a persona, or set the default one.
///
///   cmtp id persona add work
///   cmtp id persona default work
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Persona {
    /// Derive the next persona, and print its DID.
    ///
    ///   cmtp id persona add work
    ///   cmtp call --as work cmtp://127.0.0.1:4433/0xS:echo
    ///
    /// Exit codes: 0 success, 2 the identity has no root or the name is taken.
    #[command(verbatim_doc_comment)]
    Add {
        /// Local name, which no node sees: 1 to 64 characters of a-z, 0-9, '.', '_' and '-'.
        name: PersonaName,
        #[command(flatten)]
        format: Format,
    },
    /// Set the default persona.
    ///
    ///   cmtp id persona default work
    ///
    /// --as and CMTP_PERSONA override it.
    ///
    /// Exit codes: 0 success, 2 no such persona.
    #[command(verbatim_doc_comment)]
    Default {
        /// Name of the persona.
        name: String,
        #[command(flatten)]
        format: Format,
    },
}

impl Persona {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let mut keyring = id::load(home)?;
        match self {
            Self::Add { name, format } => {
                let persona = keyring.add(name).map_err(Failure::usage)?;
                let (did, result) = (persona.did(), id::persona_json(persona));
                id::save(&mut keyring, home)?;
                format.print(&did.to_string(), &result)?;
            }
            Self::Default { name, format } => {
                keyring.set_default(&name).map_err(Failure::usage)?;
                id::save(&mut keyring, home)?;
                let persona = keyring.persona(None).map_err(Failure::usage)?;
                format.print_if_json(&id::persona_json(persona))?;
            }
        }
        Ok(Exit::Success)
    }
}
