//! [AUD-33] The settings and rules under which a journal may lack parts of a call.

use std::collections::BTreeMap;

use cmtp_spec::{SECOND, Status, limits};

use crate::audit::calls::{CallFacts, WithheldParts};
use crate::audit::gaps::GapKind;
use crate::fqmn::is_write;
use crate::inner_calls::WAIT_MAX;
use crate::receipt::Entry;

/// A setting that makes a node withhold content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Withholding {
    /// The API with this name lists paths (`[WHD-3]`).
    Paths(String),
    /// The API with this name limits the stored bytes of a response (`[HTP-42]`).
    LargeResponses(String),
    /// A route lists a secret header (`[HTP-52]`).
    SecretHeaders,
}

/// The end of each setting that was ever recorded, in microseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Withholdings(BTreeMap<Withholding, u64>);

impl Withholdings {
    /// Replaces the settings from `time` on.
    pub(crate) fn set(&mut self, time: u64, settings: &[Withholding]) {
        self.0.values_mut().for_each(|end| *end = time.min(*end));
        self.0.extend(settings.iter().map(|it| (it.clone(), u64::MAX)));
    }

    /// Returns the kind of gap of the call that `last` ends, unless the journal has all of it.
    pub(crate) fn gap(&self, call: &CallFacts, last: &Entry) -> Option<GapKind> {
        let mut parts = call.withheld;
        parts.response_body &= !call.reads_stored_data(last.opcode);
        if parts == WithheldParts::default() {
            return call.is_masked.then_some(GapKind::Masked);
        }
        // A setting ends only after the entry that replaces it is durable.
        let admitted = call.admitted.saturating_sub(limits::TEAM_CHANGE_DELAY * SECOND);
        let applies = |it: Withholding| self.0.get(&it).is_some_and(|end| *end >= admitted);
        let api = || call.api.clone().unwrap_or_default();
        // [HTP-44] [EXP-3]
        let is_rejected = !call.is_dispatched && last.status >= Status::BAD_REQUEST;
        // [INR-16] The setting may have ended while the ancestor ran.
        let is_inherited = call.tree.ancestors().iter().any(|parent| {
            let end = self.0.get(&Withholding::Paths(parent.api.clone()));
            end.is_some_and(|end| *end >= admitted.saturating_sub(WAIT_MAX))
        });
        let may_lack_all = is_rejected
            || call.is_about_proof
            || is_inherited
            || applies(Withholding::Paths(api()));
        let is_limited = !is_write(last.opcode) && applies(Withholding::LargeResponses(api()));
        // [MSH-29]
        let may_lack_secrets =
            call.is_forwarded && call.is_dispatched || applies(Withholding::SecretHeaders);
        // [DUP-11] Every route limits the stored input.
        let is_unexplained = parts.request
            || parts.response_body && !is_limited
            || parts.response_field && !may_lack_secrets;
        Some(match parts.other || is_unexplained && !may_lack_all {
            true => GapKind::Unexplained,
            false => GapKind::Withheld,
        })
    }
}

#[cfg(test)]
mod tests {
    use cmtp_spec::{EntryFlags, EntryType, Opcode};

    use super::*;
    use crate::hash::Digest;

    #[test]
    fn only_a_rule_or_a_setting_of_its_time_explains_a_withheld_part() {
        // [AUD-33]
        let none = WithheldParts::default();
        let request = WithheldParts { request: true, ..none };
        let input = WithheldParts { input_body: true, ..none };
        let body = WithheldParts { response_body: true, ..none };
        let field = WithheldParts { response_field: true, ..none };
        let layer = WithheldParts { other: true, ..none };
        let hour = 3600 * SECOND;
        let paths = |api: &str| Withholding::Paths(api.to_owned());
        let mut settings = Withholdings::default();
        settings.set(0, &[paths("former"), Withholding::SecretHeaders]);
        settings.set(hour, &[paths("cards"), Withholding::LargeResponses("files".to_owned())]);
        let explained = Some(GapKind::Withheld);
        let unexplained = Some(GapKind::Unexplained);
        for (api, hours, opcode, is_dispatched, status, withheld, gap) in [
            ("shop", 2, Opcode::SW, true, 200, none, None),
            ("shop", 2, Opcode::S, false, 200, body, None),
            ("shop", 2, Opcode::P, true, 200, body, None),
            ("shop", 2, Opcode::S, true, 200, body, unexplained),
            ("shop", 2, Opcode::SW, false, 200, body, unexplained),
            ("shop", 2, Opcode::SW, true, 403, request, unexplained),
            ("shop", 2, Opcode::SW, false, 403, request, explained),
            ("shop", 2, Opcode::SW, true, 200, input, explained),
            ("shop", 0, Opcode::SW, true, 200, field, explained),
            ("shop", 2, Opcode::SW, true, 200, field, unexplained),
            ("cards", 2, Opcode::SW, true, 200, request, explained),
            ("cards", 2, Opcode::SW, true, 200, layer, unexplained),
            ("former", 1, Opcode::SW, true, 200, request, explained),
            ("former", 2, Opcode::SW, true, 200, request, unexplained),
            ("files", 2, Opcode::S, true, 200, body, explained),
            ("files", 2, Opcode::SW, true, 200, body, unexplained),
            ("files", 2, Opcode::S, true, 200, request, unexplained),
        ] {
            let call = CallFacts {
                api: Some(api.to_owned()),
                admitted: hours * hour,
                is_dispatched,
                withheld,
                ..CallFacts::default()
            };
            let last = Entry {
                entry_type: EntryType::OUTCOME,
                opcode,
                flags: EntryFlags(0),
                status: Status(status),
                layers: 4,
                time: call.admitted,
                message_id: [0; 16],
                seal: Digest::ZERO,
            };
            assert_eq!(settings.gap(&call, &last), gap, "{call:?}, {opcode}, {status}");
        }
    }
}
