//! See [`cmtp_fuzz::input`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cmtp_fuzz::input(data));
