//! Target patterns, and the targets of a request that they are compared with.

use anyhow::ensure;
use cmtp_client::text;
use cmtp_codec::http::{ApiName, ApiPath};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Pattern, PublicKey};
use cmtp_spec::{Opcode, binding};

use crate::commands::audit::request::Request;

/// A pattern as in a scope. It may also omit `0xS`, or have a write form to match only writes.
#[derive(Clone)]
pub(super) struct TargetPattern {
    pattern: Pattern,
    is_for_writes: bool,
}

impl TargetPattern {
    pub(super) fn parse(typed: &str) -> anyhow::Result<Self> {
        let typed = text::value(typed);
        ensure!(
            !typed.starts_with('/'),
            "expected a target, not a path; for /v1/orders/7 of the API shop, pass shop:v1:orders:7"
        );
        let (opcode, resource) = match typed.split_once(':') {
            Some((opcode, resource)) if Opcode::from_name(opcode).is_some() => (opcode, resource),
            _ => ("0xS", typed),
        };
        let full = format!("{}:{resource}", opcode.trim_end_matches('W'));
        let pattern = Pattern::parse(&full).map_err(|error| anyhow::anyhow!("{full}: {error}"))?;
        Ok(Self { pattern, is_for_writes: opcode.ends_with('W') })
    }

    pub(super) fn covers(&self, request: &Request, target: &Fqmn) -> bool {
        (!self.is_for_writes || request.is_write()) && self.pattern.covers(target)
    }

    /// Whether the pattern could cover a request of which only the opcode is known.
    pub(super) fn might_cover(&self, request: &Request) -> bool {
        let family = request.entry.opcode.name().unwrap_or_default().trim_end_matches('W');
        // A name or a forwarded request can lead to another family.
        let is_possible = Opcode::from_name(family)
            .is_some_and(|it| [self.pattern.opcode(), Opcode::R, Opcode::P].contains(&it));
        is_possible && (!self.is_for_writes || request.is_write())
    }
}

/// Returns the request's target, the targets that it resolved to, and the other targets that an API
/// might take its path for.
pub(super) fn spellings(request: &Request) -> Vec<Fqmn> {
    let texts = request.target.as_deref().into_iter().chain(request.resolved());
    let targets = texts.filter_map(|text| Fqmn::parse_target(text).ok());
    targets.chain(readings(request).unwrap_or_default()).collect()
}

/// Returns the target with which a caller reaches `inner` at `peer`.
pub(super) fn forwarded(peer: PublicKey, inner: &Fqmn) -> Option<Fqmn> {
    ForwardedTarget { peer, inner: inner.clone() }.to_fqmn().ok()
}

/// [HTP-17] A service may take `/orders/7;x` or `/ORDERS/7` for `/orders/7`.
fn readings(request: &Request) -> Option<Vec<Fqmn>> {
    let path = ApiPath::parse(request.origin()?.literal(binding::HTTP_PATH)?).ok()?;
    let api: ApiName = request.final_target()?.split(':').nth(1)?.parse().ok()?;
    let is_write = request.is_write();
    Some([path.readings(&api, is_write), path.folded_readings(&api, is_write)].concat())
}
