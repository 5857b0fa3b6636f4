//! The effect fields of an uncommitted write (`[PRC-6]` in `cmtp-spec/spec/07-processes.md`).

use cmtp_spec::{FieldIndex, Opcode, Step};

use super::{ProcessError, StepTaken};
use crate::fqmn::is_write;
use crate::layer::Layer;

/// The fields in which a layer reports the effect of a failed write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectFields {
    /// `outcome-unknown`: the write may or may not have taken effect.
    pub outcome_unknown: bool,
    /// `no-effect`: the write certainly had no effect.
    pub no_effect: bool,
}

impl EffectFields {
    /// Neither field.
    pub const NONE: Self = Self { outcome_unknown: false, no_effect: false };

    /// Returns the effect fields of `layer`.
    pub fn of(layer: &Layer) -> Self {
        Self {
            outcome_unknown: layer.value(FieldIndex::OUTCOME_UNKNOWN).is_some(),
            no_effect: layer.value(FieldIndex::NO_EFFECT).is_some(),
        }
    }
}

/// Checks the effect fields of layers that already match their process.
pub(super) fn check_effect(opcode: Opcode, steps: &[StepTaken]) -> Result<(), ProcessError> {
    // [PRC-6] Forwarded writes are exempt.
    if opcode == Opcode::PW {
        return Ok(());
    }
    let last = steps.len().saturating_sub(1);
    for (layer, current) in steps.iter().enumerate() {
        // [PRC-6] Withheld layers are not checked. [FLD-7] These fields do not apply in an origin.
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

/// The number of effect fields that a layer must carry.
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
            // [PRC-6] A write that failed at or after dispatch MUST carry exactly one field. A
            // write that failed after admit and resolve, without dispatch, MAY carry one.
            Some(last) if is_write(opcode) && last.is_error() && !is_early(last.step) => {
                let is_dispatched = steps.iter().any(|current| current.step == Step::DISPATCH);
                if is_dispatched { Self::One } else { Self::AtMostOne }
            }
            _ => Self::Neither,
        }
    }
}
