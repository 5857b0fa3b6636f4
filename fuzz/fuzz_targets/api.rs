//! See [`cmtp_fuzz::api`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cmtp_fuzz::api(data));
