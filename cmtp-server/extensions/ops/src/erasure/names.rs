//! The requests that have a person's name in the team, but not their DID.

use std::collections::HashSet;

use cmtp_codec::PublicKey;
use cmtp_codec::team::{Join, Naming};
use cmtp_server_store::journal::JournalEntry;
use cmtp_spec::binding;

use crate::erasure::plan::Selected;
use crate::erasure::subject::Subject;
use crate::erasure::targets::RecordedExchange;

/// The requests to add or invite in a journal, each with its message unless the plan has it already.
#[derive(Default)]
pub(super) struct Names {
    requests: Vec<(Naming, Option<Selected>)>,
    /// The person's DID, and the invitations that they used.
    keys: HashSet<PublicKey>,
}

impl Names {
    pub(super) fn learn(
        &mut self,
        entry: &JournalEntry,
        exchange: &RecordedExchange<'_>,
        subject: &Subject,
        is_listed: bool,
    ) {
        let (Some(persona), Some(origin)) = (subject.persona(), exchange.message.origin()) else {
            return;
        };
        self.keys.insert(persona);
        if let Some(naming) = Naming::requested(origin) {
            let target = exchange.target.clone();
            let selected = Selected { entry: entry.index, seal: entry.entry.seal, target };
            self.requests.push((naming, (!is_listed).then_some(selected)));
        } else if origin.actor == persona {
            self.keys
                .extend(exchange.accepted::<Join>(binding::SESSION_JOIN).map(|it| it.invitation));
        }
    }

    /// Returns the person's invitations, and the other requests with one of their names. Those may
    /// concern someone else.
    pub(super) fn select(self) -> (Vec<Selected>, Vec<Selected>) {
        let (own, others): (Vec<_>, Vec<_>) =
            self.requests.into_iter().partition(|(it, _)| self.keys.contains(&it.key));
        let names: HashSet<String> = own.iter().map(|(it, _)| it.name.clone()).collect();
        let others = others.into_iter().filter(|(it, _)| names.contains(&it.name));
        (own.into_iter().filter_map(|it| it.1).collect(), others.filter_map(|it| it.1).collect())
    }
}
