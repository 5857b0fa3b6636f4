//! `cmtp id show` and `cmtp id list`.

use clap::Args;
use cmtp_client::{Home, Persona, PersonaKeys};
use serde_json::json;

use crate::commands::id;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{terminal, unlocked};

/// Print a persona's DID.
///
///   cmtp id show
///   cmtp id show work --json
///   cmtpd grant --to "$(cmtp id show)" --read '0xS:**'
///
/// Exit codes: 0 success, 2 no such identity or persona, or other users can read the file.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Show {
    /// Persona to show, instead of the default one.
    #[arg(env = "CMTP_PERSONA")]
    name: Option<String>,
    /// Print the persona's public details as JSON.
    #[arg(long)]
    json: bool,
}

/// List your personas with their DIDs and origins, and mark the default.
///
///   cmtp id list
///   cmtp id list --json | jq -r '.[].did'
///
/// Exit codes: 0 success, 2 there is no identity.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ListPersonas {
    /// Print the list as JSON.
    #[arg(long)]
    json: bool,
}

impl Show {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let keys = unlocked::persona_keys(home)?.ok_or_else(id::no_identity)?;
        let name = self.name.as_deref().filter(|name| !name.is_empty());
        let persona = keys.persona(name).map_err(Failure::usage)?;
        Format { json: self.json }.print(&persona.did().to_string(), &to_json(&keys, persona))?;
        Ok(Exit::Success)
    }
}

impl ListPersonas {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        let keys = unlocked::persona_keys(home)?.ok_or_else(id::no_identity)?;
        let personas = keys.personas();
        if self.json {
            terminal::write_json(&personas.iter().map(|it| to_json(&keys, it)).collect())?;
            return Ok(Exit::Success);
        }
        let width = personas.iter().map(|it| it.name().as_str().len()).max().unwrap_or_default();
        for persona in personas {
            let (name, did) = (persona.name().as_str(), persona.did());
            let default = if keys.is_default(persona) { ", default" } else { "" };
            let line = format!("{name:width$}  {did}  {}{default}", origin(persona));
            terminal::write_line(&line)?;
        }
        Ok(Exit::Success)
    }
}

fn to_json(keys: &PersonaKeys, persona: &Persona) -> serde_json::Value {
    json!({
        "name": persona.name().as_str(),
        "did": persona.did().to_string(),
        "origin": origin(persona),
        "number": persona.number(),
        "default": keys.is_default(persona),
        "recovery_commitment": persona.commitment().map(|it| data_encoding::HEXLOWER.encode(&it.0)),
    })
}

const fn origin(persona: &Persona) -> &'static str {
    if persona.number().is_some() { "derived" } else { "imported" }
}
