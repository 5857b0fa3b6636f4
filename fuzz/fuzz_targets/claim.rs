//! See [`cmtp_fuzz::claim`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| cmtp_fuzz::claim(data));
