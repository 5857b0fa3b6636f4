//! The door's allowlist of targets: `--scope` and `--write`.

use axum::http::StatusCode;
use cmtp_codec::http::ApiName;
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Fqmn, Pattern};

use crate::door::problem::Problem;

/// The targets that HTTP clients may call through a [`Gateway`](crate::door::Gateway).
///
/// The default allows all reads and no writes. A target outside the scope gets 403, and so does a
/// name that resolves to one. Targets that open, renew or revoke a session are always rejected. The
/// node still applies the persona's own permissions.
#[derive(Debug, Default)]
pub struct Scope {
    /// Patterns of the allowed reads. An empty list allows all reads.
    pub read: Vec<Pattern>,
    /// Patterns of the allowed writes, with the read opcode, such as `0xS:orders:**`. An empty list
    /// allows no writes.
    pub write: Vec<Pattern>,
}

impl Scope {
    /// Checks a target that a program calls, or that a name resolves to.
    pub(super) fn check(&self, target: &Fqmn) -> Result<(), Problem> {
        let name = target.target();
        if SessionTarget::of(name).is_some() {
            let detail = "the door does not open sessions; log in as its user: cmtp login URL";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail));
        }
        if !target.is_write() && self.read.is_empty() {
            return Ok(());
        }
        let (patterns, option) =
            if target.is_write() { (&self.write, "--write") } else { (&self.read, "--scope") };
        let (opcode, resource) = name.split_once(':').unwrap_or((name, ""));
        if !patterns.iter().any(|pattern| pattern.covers(target)) {
            let pattern = format!("{}:{resource}", opcode.trim_end_matches('W'));
            return Err(forbidden(name, option, &pattern));
        }
        // A change feed names every key below its target. The door cannot filter a signed stream,
        // so all of them must be in scope.
        if let ("0xE", Ok(watched)) = (opcode, Fqmn::parse_target(resource)) {
            self.check(&watched)?;
            let below = format!("{resource}:**");
            let is_included = |below| patterns.iter().any(|pattern| pattern.includes(&below));
            if !Pattern::parse(&below).is_ok_and(is_included) {
                return Err(forbidden(name, option, &below));
            }
        }
        Ok(())
    }

    /// Lets a pattern for everything below `api` cover its root too, which is the path `/`.
    pub(super) fn include_root(&mut self, api: &ApiName) {
        for patterns in [&mut self.read, &mut self.write] {
            if patterns.iter().any(|pattern| pattern.includes(api.below())) {
                patterns.push(api.root().clone());
            }
        }
    }

    /// Checks one reading of a path of `api`.
    pub(super) fn check_path(&self, api: &ApiName, reading: &Fqmn) -> Result<(), Problem> {
        if reading.is_write() && self.write.is_empty() {
            let detail = format!(
                "this door is read-only; to allow writes, restart it with: --write '{}'",
                api.below()
            );
            return Err(Problem::new(StatusCode::FORBIDDEN, detail));
        }
        self.check(reading)
    }

    /// Checks each target that a name resolved to.
    pub(super) fn check_resolved(&self, resolved: Vec<&str>) -> Result<(), Problem> {
        resolved.into_iter().try_for_each(|target| match Fqmn::parse_target(target) {
            Ok(target) => self.check(&target),
            Err(error) => {
                let detail = format!("the node resolved the name to an invalid target: {error}");
                Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
            }
        })
    }
}

fn forbidden(target: &str, option: &str, pattern: &str) -> Problem {
    let detail = format!(
        "this door does not let programs call {target}; to allow it, restart the door with: \
         {option} '{pattern}'"
    );
    Problem::new(StatusCode::FORBIDDEN, detail)
}
