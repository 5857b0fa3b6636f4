//! See [`cmtp_fuzz::token`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cmtp_fuzz::token(data));
