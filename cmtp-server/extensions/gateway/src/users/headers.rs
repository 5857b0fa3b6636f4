//! Removal of headers by their names or values.

use axum::http::{HeaderMap, HeaderName, HeaderValue};

/// Removes the headers whose names are unwanted.
pub(super) fn remove_all(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Removes those values of the header `name` that are unwanted.
pub(super) fn remove_values(
    headers: &mut HeaderMap,
    name: &HeaderName,
    mut is_unwanted: impl FnMut(&HeaderValue) -> bool,
) {
    let mut has_unwanted = false;
    let is_kept = |value: &&HeaderValue| {
        let is_removed = is_unwanted(value);
        has_unwanted |= is_removed;
        !is_removed
    };
    let kept: Vec<_> = headers.get_all(name).iter().filter(is_kept).cloned().collect();
    if has_unwanted {
        headers.remove(name);
        for value in kept {
            headers.append(name, value);
        }
    }
}
