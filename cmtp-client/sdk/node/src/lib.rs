//! The native library of the npm package `cmtp`.
//!
//! It only converts values between JavaScript and `cmtp_sdk::js` or the verifier, and is not an interface for users.
//! The files in `lib` check arguments and provide the public classes. `lib/native.d.ts` declares
//! what this library exports.
//!
//! A method that waits returns the number of an operation. Its result comes through the
//! [`bridge::Bridge`].

pub mod bridge;
pub mod value;
pub mod verify;
