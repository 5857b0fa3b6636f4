//! The entry point for `verify` of the npm package. `sdk/node/lib/verifier.js` calls it.

use std::mem;

use cmtp_view::verify_packed;

use crate::{INPUT, OUTPUT, lock};

/// Verifies the input, as [`verify_packed`] does.
///
/// Returns the length of the JSON. The bodies whose lengths it gives follow it in the output.
#[expect(unsafe_code, reason = "JavaScript calls it by name")]
#[unsafe(no_mangle)]
extern "C" fn check(options: usize) -> usize {
    let input = mem::take(&mut *lock(&INPUT));
    let (json, bodies) = verify_packed(input, options);
    let mut output = lock(&OUTPUT);
    *output = json.into_bytes();
    let length = output.len();
    bodies.iter().flatten().for_each(|body| output.extend_from_slice(body));
    length
}
