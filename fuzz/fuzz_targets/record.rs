//! See [`cmtp_fuzz::record`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cmtp_fuzz::record(data));
