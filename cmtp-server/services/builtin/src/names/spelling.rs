//! Validation and normalization of names.

use std::borrow::Cow;

use cmtp_codec::Fqmn;
use cmtp_server_core::service::order::key;
use cmtp_spec::Opcode;
use unicode_security::{RestrictionLevel, RestrictionLevelDetection};

/// Converts a name to lower case and A-labels (UTS 46). Text that spells no valid name stays as it
/// is.
pub fn registered_form(name: &str) -> Cow<'_, str> {
    // [NAM-8] Early releases registered A-labels that UTS 46 rejects.
    let converted = match name.is_ascii() {
        true => Some(name.to_ascii_lowercase()),
        false => idna::domain_to_ascii(name).ok(),
    };
    // The conversion can produce any ASCII character, such as a colon from a fullwidth one.
    converted.filter(|it| check(it).is_ok()).map_or(Cow::Borrowed(name), Cow::Owned)
}

/// Returns `target` with its element at `position` in registered form.
pub(super) fn respell(target: &str, position: usize) -> String {
    let respelled = target.split(':').enumerate().map(|(at, element)| match at == position {
        true => registered_form(element),
        false => Cow::Borrowed(element),
    });
    Vec::from_iter(respelled).join(":")
}

/// [NAM-8] Returns the target whose changes the feed `0xE:…` reports, with any name in registered
/// form.
pub(crate) fn followed(feed: &Fqmn) -> String {
    let target = key(feed);
    match target.split(':').next().and_then(Opcode::from_name) {
        Some(Opcode::R) => respell(&target, 1),
        _ => target,
    }
}

/// Checks that `name` is a domain name in wire form, and returns the reason if it is not.
pub(super) fn check(name: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    if name.len() > 253 {
        return Err("it is longer than 253 bytes".to_owned());
    }
    if !name.contains('.') {
        return Err("it has no dot".to_owned());
    }
    if !name.split('.').all(is_label) {
        let reason = "labels may contain only lowercase letters, digits and hyphens (cmtp name encodes other letters as xn--…)";
        return Err(reason.to_owned());
    }
    Ok(())
}

/// [NAM-7] Rejects a name with an invalid A-label, or with one that mixes scripts.
pub(super) fn check_letters(name: &str) -> Result<(), String> {
    name.split('.').filter(|label| label.starts_with("xn--")).try_for_each(check_label)
}

fn check_label(label: &str) -> Result<(), String> {
    let (text, read) = idna::domain_to_unicode(label);
    // A non-canonical encoding of the same letters would otherwise be a separate name.
    if read.is_err() || idna::domain_to_ascii(&text).ok().as_deref() != Some(label) {
        return Err(format!("{label} is not valid Punycode (RFC 5891)"));
    }
    if !text.as_str().check_restriction_level(RestrictionLevel::HighlyRestrictive) {
        return Err(format!("{text} mixes incompatible scripts"));
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_be_a_lower_case_ascii_domain_name() {
        // [NAM-6]
        for good in ["helloworld.mcom", "a.b", "xn--mnchen-3ya.mcom", "1-2.x"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["list", "Hello.mcom", "münchen.mcom", "a..b", ".a", "-a.b", "a_b.c", "a b.c"] {
            assert!(check(bad).is_err(), "{bad}");
        }
        assert!(check(&format!("{}.mcom", "a".repeat(64))).is_err());
    }

    #[test]
    fn only_a_valid_name_is_respelled() {
        // [NAM-8]
        for (typed, registered) in [
            ("Hello.MCOM", "hello.mcom"),
            ("BÜCHER。mcom", "xn--bcher-kva.mcom"),
            ("bu\u{308}cher.mcom", "xn--bcher-kva.mcom"),
            ("XN--A.mcom", "xn--a.mcom"),
            ("a.mcom：secret", "a.mcom：secret"),
            ("WHOIS", "WHOIS"),
        ] {
            assert_eq!(registered_form(typed), registered);
        }
    }

    #[test]
    fn a_label_must_not_mix_scripts() {
        // [NAM-7] These are written as users type them. Clients convert them to A-labels.
        let checked = |text: &str| check_letters(&idna::domain_to_ascii(text).unwrap_or_default());
        for good in
            ["münchen.mcom", "日本語.mcom", "россия.mcom", "ελλάδα.mcom", "한국.mcom", "ישראל.mcom"]
        {
            assert_eq!(checked(good), Ok(()), "{good}");
        }
        // The first a is Cyrillic.
        assert!(checked("pаypal.mcom").unwrap_err().contains("mixes incompatible scripts"));
        // A-labels that do not decode, or do not round-trip.
        for label in ["xn--", "xn--a", "xn--hello-.mcom", "xn--zzzzzzz99999.mcom"] {
            assert!(check_letters(&format!("{label}.mcom")).is_err(), "{label}");
        }
    }
}
