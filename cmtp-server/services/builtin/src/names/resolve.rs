//! Name resolution. See `cmtp-spec/spec/07-processes.md`, section Resolution.

use std::collections::BTreeMap;

use cmtp_codec::{Element, Fqmn, FqmnError};
use cmtp_server_core::pipeline::live::Resolver;
use cmtp_server_core::service::configured_names::ConfiguredNames;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Opcode, Status, limits};

use crate::names::Registrar;
use crate::names::spelling::respell;

/// All names on a node: those configured by the operator and those registered by callers.
pub struct Names {
    configured: ConfiguredNames,
    registered: Registrar,
}

impl Names {
    pub fn new(configured: BTreeMap<String, Fqmn>, registered: Registrar) -> Self {
        Self { configured: ConfiguredNames::new(configured), registered }
    }

    fn respelled(&self, target: &Fqmn) -> Option<Result<Fqmn, FqmnError>> {
        let position = match (target.opcode(), target.elements().nth(1)?) {
            (Opcode::R, Element::Segment(name)) if self.configured.contains(name) => {
                return None;
            }
            (Opcode::R, Element::Segment("whois")) | (Opcode::E, Element::Opcode(Opcode::R)) => 2,
            (Opcode::R, _) => 1,
            _ => return None,
        };
        let respelled = respell(target.target(), position);
        (respelled != target.target()).then(|| Fqmn::parse_target(&respelled))
    }
}

impl Resolver for Names {
    fn configured(&self) -> &ConfiguredNames {
        &self.configured
    }

    fn canonical(&self, target: &Fqmn) -> Option<Fqmn> {
        self.respelled(target)?.ok()
    }

    fn resolve(&self, target: &Fqmn, seen: &mut Vec<String>) -> Result<Option<Fqmn>, Refusal> {
        // [NAM-8] Otherwise a target that is too long in registered form would escape the policies.
        self.respelled(target).transpose().map_err(|error| {
            Refusal::new(
                error.status(),
                format!("with its name in registered form, the target is invalid: {}", error.kind),
            )
        })?;
        if target.opcode() != Opcode::R {
            return Ok(None);
        }
        let mut elements = target.elements().skip(1);
        let Some(Element::Segment(name)) = elements.next() else { return Ok(None) };
        let name = name.to_string();
        if !self.configured.contains(&name) && VERBS.contains(&name.as_str()) {
            return Ok(None);
        }
        let tail: Vec<String> = elements.map(|element| element.to_string()).collect();
        let not_found = |detail: String| Refusal::not_found(detail);
        let missing = || not_found(format!("name {name} not found; {SPELLING}"));
        // [NAM-4] Configured names take precedence.
        let maps_to = match self.configured.get(&name) {
            Some(maps_to) => maps_to.clone(),
            None => self.registered.find(&name)?.and_then(|it| it.target).ok_or_else(missing)?,
        };
        // [PRC-9] A node MUST NOT resolve the same name twice, nor more than `resolve-max` times.
        if seen.contains(&name) || seen.len() as u64 >= limits::RESOLVE_MAX {
            let detail = format!("the name {name} resolves in a loop or through too many names");
            return Err(Refusal::new(Status::LOOP_DETECTED, detail));
        }
        let tail: Vec<&str> = tail.iter().map(String::as_str).collect();
        let resolved = maps_to
            .extended(&tail)
            .map_err(|error| not_found(format!("{name} maps to an invalid target: {error}")))?;
        // [PRC-8] If the origin's target is a read, the result MUST also be a read (405).
        if resolved.is_write() {
            let detail = format!("{name} maps to a write; call {} directly", resolved.target());
            return Err(Refusal::new(Status::WRITE_FORM_REQUIRED, detail));
        }
        seen.push(name);
        Ok(Some(resolved))
    }
}

/// The Registrar's own read verbs. They cannot collide with registered names, which contain a dot.
const VERBS: [&str; 2] = ["list", "whois"];
/// A generic hint, because not every caller may learn which names exist.
const SPELLING: &str = "a trailing / is significant, and the operator's names are case-sensitive";
