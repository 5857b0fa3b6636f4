//! The door's allowlist of targets: `--read` and `--write`.

use axum::http::StatusCode;
use cmtp_codec::http::ApiName;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Fqmn, Pattern};

use crate::problem::Problem;

/// The targets that HTTP clients may call through a [`Gateway`](crate::Gateway).
///
/// The default allows all reads and no writes. A target outside the scope gets 403, and so does a
/// name that resolves to one. Targets that open, renew or revoke a session are always rejected. The
/// node still applies the persona's own permissions.
///
/// A target at a peer needs a pattern that starts with `0xP` and the peer's key.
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
            if target.is_write() { (&self.write, "--write") } else { (&self.read, "--read") };
        let (opcode, resource) = name.split_once(':').unwrap_or((name, ""));
        if !patterns.iter().any(|pattern| pattern.covers(target)) {
            let pattern = format!("{}:{resource}", opcode.trim_end_matches('W'));
            return Err(forbidden(name, option, &pattern));
        }
        // A change feed names every key below its target. The door cannot filter a signed stream,
        // so all of them must be in scope.
        let (peer, inner) = split_peer(target);
        if let Some(Ok(watched)) =
            inner.strip_prefix("0xE:").filter(|_| !target.is_write()).map(Fqmn::parse_target)
        {
            let watched = format!("{peer}{watched}");
            self.check(
                &Fqmn::parse_target(&watched).map_err(|it| Problem::bad_request(it.to_string()))?,
            )?;
            let below = format!("{watched}:**");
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

    /// Checks each target that the name in `called` resolved to. A peer's names map to targets at
    /// that peer.
    pub(super) fn check_resolved(&self, called: &Fqmn, resolved: Vec<&str>) -> Result<(), Problem> {
        let peer = ForwardedTarget::parse(called.target()).ok().map(|it| it.peer);
        let read = |target| match (peer, Fqmn::parse_target(target)?) {
            (Some(peer), inner) => ForwardedTarget { peer, inner }.to_fqmn(),
            (None, target) => Ok(target),
        };
        resolved.into_iter().try_for_each(|target| match read(target) {
            Ok(target) => self.check(&target),
            Err(error) => {
                let detail = format!("the node resolved the name to an invalid target: {error}");
                Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
            }
        })
    }
}

/// Splits a target after its `0xP:<peer>:`. The first part is empty if it is not forwarded.
fn split_peer(target: &Fqmn) -> (&str, &str) {
    let colon = target.target().match_indices(':').nth(1);
    let colon = colon.filter(|_| ForwardedTarget::is_opcode(target.opcode()));
    target.target().split_at(colon.map_or(0, |(at, _)| at + 1))
}

fn forbidden(target: &str, option: &str, pattern: &str) -> Problem {
    let detail = format!(
        "this door does not let programs call {target}; to allow it, restart the door with: \
         {option} '{pattern}'"
    );
    Problem::new(StatusCode::FORBIDDEN, detail)
}
