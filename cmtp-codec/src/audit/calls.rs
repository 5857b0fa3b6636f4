//! The facts of one message that an audit reports, although they break no rule.

use cmtp_spec::{FieldIndex, Opcode, Status, Step, binding};

use crate::audit::inner_calls::TreeFacts;
use crate::chain::Link;
use crate::hash::Digest;
use crate::http::{ApiName, Door};
use crate::journal::Masked;
use crate::mesh::ForwardedTarget;
use crate::session::{Issued, Message, SessionTarget};
use crate::{Body, Layer};

/// The facts of the layers so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallFacts {
    /// The API that the final target would belong to.
    pub(crate) api: Option<String>,
    /// The time of the admit layer, in microseconds since 1970.
    pub(crate) admitted: u64,
    /// The digest of the token with which this node admitted a caller.
    pub(crate) token: Option<Digest>,
    /// The digest of the token that a login or a renewal issued.
    pub(crate) issued: Option<Digest>,
    /// Whether the request went to a service outside the node.
    pub(crate) is_dispatched: bool,
    /// Whether this node forwarded the request to a peer.
    pub(crate) is_forwarded: bool,
    /// Whether the target is `0xI:log:proof`.
    pub(crate) is_about_proof: bool,
    /// Whether it has a MASKED frame.
    pub(crate) is_masked: bool,
    pub(crate) withheld: WithheldParts,
    pub(crate) tree: TreeFacts,
}

/// The parts of a message that the journal has only as hashes, without the masked ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WithheldParts {
    pub(crate) request: bool,
    pub(crate) input_body: bool,
    pub(crate) response_body: bool,
    pub(crate) response_field: bool,
    /// A whole layer, or a part that no rule withholds.
    pub(crate) other: bool,
}

impl CallFacts {
    /// Reads the layers of a message's first record.
    pub(crate) fn begin(&mut self, links: &[Link], is_served: bool) {
        self.tree.begin(links);
        let layers = || links.iter().filter_map(Link::layer);
        let Some(origin) = links.first().and_then(Link::layer) else { return };
        let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
        let inner = ForwardedTarget::of(origin).filter(|_| is_served).map(|it| it.inner);
        let resolved = layers().filter_map(|it| it.text(FieldIndex::RESOLVED)).next_back();
        let last = resolved.or(inner.as_ref().map(|it| it.target())).unwrap_or(target);
        self.api = ApiName::in_target(last).map(str::to_owned);
        self.is_about_proof = target == binding::LOG_PROOF;
        let admit = layers().rfind(|it| it.step == Step::ADMIT);
        self.admitted = admit.map_or(origin.time, |it| it.time);
        match SessionTarget::of(target) {
            Some(SessionTarget::Consent | SessionTarget::Renew) => {
                let body = layers().find(|it| it.step == Step::SERVE).and_then(Layer::data);
                let issued = body.and_then(|it| Issued::from_bytes(it).ok());
                self.issued = issued.map(|it| Digest::of(it.token.as_bytes()));
            }
            None if !is_served && !Door::is_in_node(links) => {
                let admit = links.get(1).and_then(Link::layer).filter(|it| !it.refuses());
                let token = admit.and_then(|it| it.digest(FieldIndex::TOKEN_DIGEST));
                self.token = token.filter(|it| *it != Digest::ZERO);
            }
            _ => {}
        }
    }

    pub(crate) fn push(&mut self, link: &Link, masked: Option<&Masked>) {
        self.is_masked |= masked.is_some();
        self.is_dispatched |= link.step() == Step::DISPATCH && link.status() == Status::NONE;
        self.is_forwarded |= link.step() == Step::CHECK;
        let parts = &mut self.withheld;
        let Some(layer) = link.layer() else {
            parts.other = true;
            return;
        };
        let is_masked = |place| masked.is_some_and(|it| it.covers(place));
        let body = matches!(layer.body, Body::Withheld(_)) && !is_masked(0);
        let mut fields = (1..).zip(&layer.private);
        let field = fields.any(|(place, it)| it.field().is_none() && !is_masked(place));
        match layer.step {
            Step::ORIGIN => parts.request |= body || field,
            Step::INPUT => {
                parts.input_body |= body;
                parts.request |= field;
            }
            Step::SERVE | Step::SEGMENT => {
                parts.response_body |= body;
                parts.response_field |= field;
            }
            _ => {
                parts.response_body |= body;
                parts.other |= field;
            }
        }
    }

    /// [STT-9] Returns whether the bodies of the response are in earlier entries, or in a peer's journal.
    pub(crate) fn reads_stored_data(&self, opcode: Opcode) -> bool {
        match opcode {
            Opcode::P => true,
            Opcode::S | Opcode::E | Opcode::A | Opcode::R => !self.is_dispatched,
            _ => false,
        }
    }
}
