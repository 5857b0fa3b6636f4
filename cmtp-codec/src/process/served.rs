//! The process of a forwarded message in its server's journal (`cmtp-spec/spec/34-mesh.md`).

use cmtp_spec::{LayerFlags, Opcode, Step};

use crate::mesh::FORWARDED_LAYERS;
use crate::process::{Expected, ProcessError, StepTaken, check_process};

/// Checks the layers of a served message. `inner` is the opcode of the inner target.
///
/// # Errors
///
/// Returns the first layer that does not match.
pub fn check_served_process(inner: Opcode, steps: &[StepTaken]) -> Result<(), ProcessError> {
    // [MSH-16] A served message MUST begin with `origin(signed) admit forward(signed)`.
    for (layer, step) in [Step::ORIGIN, Step::ADMIT, Step::FORWARD].into_iter().enumerate() {
        let expected = || Expected(vec![step]);
        let current = steps
            .get(layer)
            .ok_or_else(|| ProcessError::EndsEarly { layer, expected: expected() })?;
        if current.step != step || current.is_error() {
            return Err(ProcessError::Unexpected {
                layer,
                step: current.step,
                expected: expected(),
            });
        }
        if step != Step::ADMIT && !current.has(LayerFlags::SIGNED) {
            return Err(ProcessError::Unsigned { layer, step });
        }
    }
    let own = [&steps[..1], &steps[FORWARDED_LAYERS..]].concat();
    check_process(inner, &own).map_err(|mut error| {
        if let ProcessError::Unexpected { layer, .. }
        | ProcessError::EndsEarly { layer, .. }
        | ProcessError::Unsigned { layer, .. }
        | ProcessError::OpenStream { layer }
        | ProcessError::EndBeforeEnd { layer }
        | ProcessError::EffectUnsaid { layer }
        | ProcessError::EffectTwice { layer }
        | ProcessError::EffectMisplaced { layer } = &mut error
        {
            *layer += FORWARDED_LAYERS - 1;
        }
        error
    })
}
