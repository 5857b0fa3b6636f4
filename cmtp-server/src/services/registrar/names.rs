//! Names and what they stand for: `cmtp-spec/spec/07-processes.md`, "Resolution".

use std::collections::BTreeMap;

use cmtp_codec::{Element, Fqmn};
use cmtp_spec::{Opcode, Status, limits};

use crate::refusal::Refusal;
use crate::services::registrar::Registrar;

/// The names that this node knows: the operator's, and those that callers registered.
pub(crate) struct Names {
    configured: BTreeMap<String, Fqmn>,
    registered: Registrar,
}

impl Names {
    pub(crate) const fn new(configured: BTreeMap<String, Fqmn>, registered: Registrar) -> Self {
        Self { configured, registered }
    }

    /// The names of the configuration, each with what it stands for.
    pub(crate) fn configured(&self) -> impl Iterator<Item = (&str, &Fqmn)> {
        self.configured.iter().map(|(name, stands_for)| (name.as_str(), stands_for))
    }

    /// [NAM-4] Refuses a write to the Registrar that is about a name of the operator's.
    pub(crate) fn check_write(&self, target: &Fqmn) -> Result<(), Refusal> {
        match target.target().split(':').nth(2).filter(|name| self.configured.contains_key(*name)) {
            Some(name) => {
                let detail = format!("{name} is a name of this node's operator");
                Err(Refusal::new(Status::VERSION_CONFLICT, detail))
            }
            None => Ok(()),
        }
    }

    /// The target with its name in lower case, as the Registrar looks it up; `None` if that changes nothing.
    pub(crate) fn canonical(&self, target: &Fqmn) -> Option<Fqmn> {
        if target.opcode() != Opcode::R {
            return None;
        }
        let (opcode, rest) = target.target().split_once(':')?;
        let (name, tail) = rest.split_at(rest.find(':').unwrap_or(rest.len()));
        let lower = name.to_ascii_lowercase();
        if lower == name || self.configured.contains_key(name) {
            return None;
        }
        Fqmn::parse_target(&format!("{opcode}:{lower}{tail}")).ok()
    }

    /// What `target` stands for if it is a name, else `None`. `seen` holds the names that the request came through.
    pub(crate) fn resolve(
        &self,
        target: &Fqmn,
        seen: &mut Vec<String>,
    ) -> Result<Option<Fqmn>, Refusal> {
        if target.opcode() != Opcode::R {
            return Ok(None);
        }
        let mut elements = target.elements().skip(1);
        let Some(Element::Segment(name)) = elements.next() else { return Ok(None) };
        let name = name.to_string();
        if !self.configured.contains_key(&name) && VERBS.contains(&name.as_str()) {
            return Ok(None);
        }
        let tail: Vec<String> = elements.map(|element| element.to_string()).collect();
        let not_found = |detail: String| Refusal::new(Status::NOT_FOUND, detail);
        let missing = || not_found(format!("this node knows no name {name}; {SPELLING}"));
        // [NAM-4] The operator's names come first.
        let stands_for = match self.configured.get(&name) {
            Some(stands_for) => stands_for.clone(),
            None => self
                .registered
                .find(&name.to_ascii_lowercase())?
                .and_then(|it| it.target)
                .ok_or_else(missing)?,
        };
        // [PRC-9] A node MUST NOT resolve the same name twice, nor more than `resolve-max` times.
        if seen.contains(&name) || seen.len() as u64 >= limits::RESOLVE_MAX {
            let detail = format!("the name {name} leads back to itself or through too many names");
            return Err(Refusal::new(Status::LOOP_DETECTED, detail));
        }
        let tail: Vec<&str> = tail.iter().map(String::as_str).collect();
        let resolved = stands_for
            .extended(&tail)
            .map_err(|error| not_found(format!("what {name} stands for is no target: {error}")))?;
        // [PRC-8] Where the origin's target is a read, the result MUST be a read, too (405).
        if resolved.is_write() {
            let detail = format!("{name} stands for a write; call {} directly", resolved.target());
            return Err(Refusal::new(Status::WRITE_FORM_REQUIRED, detail));
        }
        seen.push(name);
        Ok(Some(resolved))
    }
}

/// What the Registrar itself answers: names that can be registered have a dot.
const VERBS: [&str; 2] = ["list", "whois"];
/// Which names there are is not for every caller to know.
const SPELLING: &str = "capital letters count, and so does a / at the end";
