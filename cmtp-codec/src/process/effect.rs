//! What a write that got to no commit says of its effect: `[PRC-6]` of `cmtp-spec/spec/07-processes.md`.

use cmtp_spec::{FieldIndex, Opcode, Step};

use super::{ProcessError, StepTaken};
use crate::fqmn::is_write;
use crate::layer::Layer;

/// Which of the two fields about a write's effect a layer carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectFields {
    /// `outcome-unknown`: whether the write had its effect is not known.
    pub outcome_unknown: bool,
    /// `no-effect`: the write certainly had no effect.
    pub no_effect: bool,
}

impl EffectFields {
    /// Neither of them.
    pub const NONE: Self = Self { outcome_unknown: false, no_effect: false };

    /// What a layer carries.
    pub fn of(layer: &Layer) -> Self {
        Self {
            outcome_unknown: layer.value(FieldIndex::OUTCOME_UNKNOWN).is_some(),
            no_effect: layer.value(FieldIndex::NO_EFFECT).is_some(),
        }
    }
}

/// Checks what layers that are a process, or the beginning of one, say of the effect.
pub(super) fn check_effect(opcode: Opcode, steps: &[StepTaken]) -> Result<(), ProcessError> {
    // [PRC-6] Nor are the layers of a forwarded write.
    if opcode == Opcode::PW {
        return Ok(());
    }
    let last = steps.len().saturating_sub(1);
    for (layer, current) in steps.iter().enumerate() {
        // [PRC-6] What a withheld layer carries is not checked. [FLD-7] What an origin says of the effect is no statement.
        let Some(effect) = current.effect.filter(|_| current.step != Step::ORIGIN) else {
            continue;
        };
        let requirement =
            if layer == last { Requirement::on_last(opcode, steps) } else { Requirement::Neither };
        match (requirement, effect.outcome_unknown, effect.no_effect) {
            (Requirement::One, false, false) => return Err(ProcessError::EffectUnsaid { layer }),
            (Requirement::One | Requirement::AtMostOne, true, true) => {
                return Err(ProcessError::EffectTwice { layer });
            }
            (Requirement::Neither, true, _) | (Requirement::Neither, _, true) => {
                return Err(ProcessError::EffectMisplaced { layer });
            }
            _ => {}
        }
    }
    Ok(())
}

/// How many of the two fields a layer carries.
#[derive(Clone, Copy)]
enum Requirement {
    Neither,
    AtMostOne,
    One,
}

impl Requirement {
    fn on_last(opcode: Opcode, steps: &[StepTaken]) -> Self {
        let is_early = |step| matches!(step, Step::ORIGIN | Step::ADMIT | Step::RESOLVE);
        match steps.last() {
            // [PRC-6] A write that stopped at a dispatch layer or later MUST carry exactly one of the fields; one that
            // stopped without a dispatch layer, later than at admit and resolve, MAY carry one of the two.
            Some(last) if is_write(opcode) && last.is_error() && !is_early(last.step) => {
                let is_dispatched = steps.iter().any(|current| current.step == Step::DISPATCH);
                if is_dispatched { Self::One } else { Self::AtMostOne }
            }
            _ => Self::Neither,
        }
    }
}
