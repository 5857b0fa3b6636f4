//! Sizes of tests, which are small by default and full with `tests/run --all`.

use std::env;
use std::fmt::Debug;
use std::str::FromStr;

/// Whether the tests run with `--all`.
pub fn is_full_size() -> bool {
    env::var_os("CMTP_ALL").is_some()
}

/// Returns `full` with `tests/run --all`, and otherwise `small`.
pub fn size<T>(small: T, full: T) -> T {
    if is_full_size() { full } else { small }
}

/// Like [`size`], unless the environment variable `name` is set.
///
/// # Panics
/// If its value is invalid.
pub fn size_from<T: FromStr<Err: Debug>>(name: &str, small: T, full: T) -> T {
    env::var(name).map_or(size(small, full), |value| value.parse().expect(name))
}
