//! The WebAssembly module of the npm package `cmtp`, for browsers.
//!
//! It only converts values between JavaScript and `cmtp_sdk::js`, and is not an interface for users.
//! `lib/client.d.ts` declares what it exports, and `build` makes the folder that a page imports.

#![cfg(target_arch = "wasm32")]

pub mod bridge;
mod host;
pub mod key;
pub mod value;
