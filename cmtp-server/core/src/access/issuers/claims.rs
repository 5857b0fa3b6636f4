//! Validation of a token's claims, and their mapping to groups and attributes.

use std::time::Duration;

use cmtp_base::outside_nonce;
use cmtp_codec::PublicKey;
use cmtp_codec::token::OutsideToken;
use cmtp_policy::Subject;
use cmtp_spec::limits;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::error::{IssuerError, IssuerRefusal};
use super::keys::KeySet;
use crate::config::{Binding, IssuerAlgorithm, IssuerSettings};

/// Verifies a token from this issuer at `now`, in seconds since 1970. The nonce is checked only if
/// `persona` is given.
pub(super) fn verify(
    token: &OutsideToken<'_>,
    settings: &IssuerSettings,
    keys: &KeySet,
    persona: Option<&PublicKey>,
    now: u64,
) -> Result<Subject, IssuerRefusal> {
    verify_signature(token, settings, keys)?;
    check(token, settings, persona, now)
}

pub(super) fn verify_signature(
    token: &OutsideToken<'_>,
    settings: &IssuerSettings,
    keys: &KeySet,
) -> Result<(), IssuerRefusal> {
    // [ISS-5] `alg` MUST be one of the issuer's algorithms.
    let allowed = token
        .algorithm
        .parse::<IssuerAlgorithm>()
        .ok()
        .filter(|it| settings.algorithms.contains(it));
    let algorithm = allowed.ok_or_else(|| IssuerError::Algorithm.with_detail(&token.algorithm))?;
    keys.verify(token, algorithm.jws())
}

/// Checks the claims of a token whose signature is valid.
pub(super) fn check(
    token: &OutsideToken<'_>,
    settings: &IssuerSettings,
    persona: Option<&PublicKey>,
    now: u64,
) -> Result<Subject, IssuerRefusal> {
    let claims = &token.claims;
    check_audience(claims, settings, &settings.audience)?;
    check_times(claims, settings.max_age, now)?;
    // [ISS-31] A node MUST reject a token that has the claim `cnf`.
    if claims.contains_key("cnf") {
        return Err(IssuerError::Purpose.with_detail(
            "cnf binds the token to a key, which this server cannot check; request a bearer token",
        ));
    }
    if let (Binding::Nonce, Some(persona)) = (settings.bind, persona) {
        // [ISS-12] The claim `nonce` MUST be base64url of H(tag ‖ persona's key 32).
        let wanted = outside_nonce(persona);
        if claims.get("nonce").and_then(Value::as_str) != Some(&wanted) {
            let nonce = display_claim(claims.get("nonce"));
            return Err(IssuerError::Nonce.with_detail(format_args!("{nonce}, not {wanted:?}")));
        }
    }
    subject(claims, settings)
}

pub(super) fn wrong_issuer(token: &OutsideToken<'_>, wanted: &str) -> IssuerRefusal {
    let iss = display_claim(token.claims.get("iss"));
    IssuerError::Issuer.with_detail(format_args!("iss is {iss}, not {wanted}"))
}

/// Formats a claim for an error message.
pub(super) fn display_claim(claim: Option<&Value>) -> String {
    claim.map_or_else(|| "missing".to_owned(), Value::to_string)
}

pub(super) fn check_audience(
    claims: &Map<String, Value>,
    settings: &IssuerSettings,
    audience: &str,
) -> Result<(), IssuerRefusal> {
    let name =
        settings.audience_claim.as_deref().filter(|_| !claims.contains_key("aud")).unwrap_or("aud");
    // [ISS-10] `aud` MUST be the audience, or a list of strings that contains it.
    let is_ours = match claims.get(name) {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => {
            all.iter().all(Value::is_string) && all.iter().any(|one| one.as_str() == Some(audience))
        }
        _ => false,
    };
    if is_ours {
        return Ok(());
    }
    let aud = display_claim(claims.get(name));
    Err(IssuerError::Audience.with_detail(format_args!("{name} is {aud}, not {audience:?}")))
}

pub(super) fn check_times(
    claims: &Map<String, Value>,
    max_age: u64,
    now: u64,
) -> Result<(), IssuerRefusal> {
    // Fractional times are rounded so that they never extend the validity period.
    let time = |name: &'static str, round: fn(f64) -> f64| match claims.get(name) {
        None => Ok(None),
        Some(time) => match seconds(time, round) {
            Some(time) => Ok(Some(time)),
            None => Err(IssuerError::Times.with_detail(format_args!("{name} is {time}"))),
        },
    };
    let missing = |name: &'static str| {
        move || IssuerError::Times.with_detail(format_args!("{name} is missing"))
    };
    // [ISS-11] `iat` and `exp` MUST be present.
    let iat = time("iat", f64::ceil)?.ok_or_else(missing("iat"))?;
    let exp = time("exp", f64::floor)?.ok_or_else(missing("exp"))?;
    let nbf = time("nbf", f64::ceil)?;
    let leeway = limits::OUTSIDE_LEEWAY;
    // [ISS-11] With leeway S: iat ≤ now + S, now < exp + S, now − iat ≤ max-age + S, and nbf ≤
    // now + S if `nbf` is present.
    for (name, time) in [("iat", Some(iat)), ("nbf", nbf)] {
        if let Some(ahead) = time.and_then(|time| time.checked_sub(now)).filter(|it| *it > leeway) {
            // Times are in seconds (RFC 7519), but some issuers send milliseconds.
            let hint = if ahead / 500 > now { "; it may be in milliseconds" } else { "" };
            return Err(IssuerError::NotYet
                .with_detail(format_args!("{name} is {ahead} s in the future{hint}")));
        }
    }
    if now >= exp.saturating_add(leeway) {
        let since = now.saturating_sub(exp);
        return Err(IssuerError::Expired.with_detail(format_args!("{since} s ago")));
    }
    // [ISS-11] Entra ID dates its tokens five minutes back, which shows in their lifetime.
    let backdated = if exp.checked_sub(iat) == Some(ENTRA_LIFETIME) { ENTRA_BACKDATING } else { 0 };
    let age = now.saturating_sub(iat).saturating_sub(backdated);
    if age > max_age.saturating_add(leeway) {
        let detail = format_args!("issued {age} s ago, but the limit is {max_age} s (max-age)");
        return Err(IssuerError::TooOld.with_detail(detail));
    }
    Ok(())
}

fn subject(
    claims: &Map<String, Value>,
    settings: &IssuerSettings,
) -> Result<Subject, IssuerRefusal> {
    let mut subject = Subject::default();
    if let Some(path) = &settings.groups {
        check_complete(claims, path)?;
        for text in groups(claims, path)? {
            // [ISS-13] Each becomes the group NAME/TEXT.
            subject.groups.insert(check_length(format!("{}/{text}", settings.name))?);
        }
    }
    for (attribute, path) in &settings.attributes {
        check_complete(claims, path)?;
        let Some(claim) = find(claims, path).filter(|claim| !claim.is_null()) else { continue };
        let value = match claim {
            Value::String(text) if is_plain(text) => text.clone(),
            Value::Bool(_) => claim.to_string(),
            Value::Number(number) if !number.is_f64() => number.to_string(),
            _ => return Err(IssuerError::Attribute.with_detail(format_args!("{path} is {claim}"))),
        };
        subject.attributes.insert(attribute.clone(), check_length(value)?);
    }
    check_size(&subject)?;
    Ok(subject)
}

/// [ISS-13] Rejects a subject with more than `groups-max` groups, or too large for a grant. Nothing
/// is truncated.
pub(super) fn check_size(subject: &Subject) -> Result<(), IssuerRefusal> {
    let (count, max) = (subject.groups.len(), limits::GROUPS_MAX);
    if count as u64 > max {
        return Err(
            IssuerError::Excess.with_detail(format_args!("{count} groups, but the limit is {max}"))
        );
    }
    let attributes = subject.attributes.iter().flat_map(|(name, value)| [name, value]);
    let size: usize = subject.groups.iter().chain(attributes).map(String::len).sum();
    if size as u64 > SUBJECT_MAX {
        let detail = format_args!(
            "{size} bytes in total, but the limit is {SUBJECT_MAX}; configure the issuer to send \
             fewer or shorter names"
        );
        return Err(IssuerError::Excess.with_detail(detail));
    }
    Ok(())
}

/// [ISS-17] Rejects a token whose issuer signals that it omitted the claim.
///
/// Otherwise a user with too many groups to list would appear to have none, and evade the policies
/// that forbid those groups.
fn check_complete(claims: &Map<String, Value>, path: &str) -> Result<(), IssuerRefusal> {
    let first = path.split('.').next().unwrap_or(path);
    let names = claims.get("_claim_names");
    let is_elsewhere = names.is_some_and(|names| match names {
        Value::Object(names) => names.contains_key(path) || names.contains_key(first),
        _ => true,
    });
    let is_left_out =
        path == "groups" && claims.get("hasgroups").is_some_and(|has| *has != Value::Bool(false));
    let marker = match (is_elsewhere, is_left_out) {
        (true, _) => "_claim_names",
        (_, true) => "hasgroups",
        _ => return Ok(()),
    };
    Err(IssuerError::Excess.with_detail(format_args!(
        "the issuer omitted {path} ({marker}) because there are too many; configure it to send \
         only those that this node needs"
    )))
}

/// [ISS-13] Returns the group names in the claim at `path`.
fn groups(claims: &Map<String, Value>, path: &str) -> Result<Vec<String>, IssuerRefusal> {
    let texts = match find(claims, path) {
        None | Some(Value::Null) => return Ok(Vec::new()),
        // [ISS-13] `scope` and `scp` are space-separated (RFC 8693 section 4.2).
        Some(Value::String(words)) if SCOPES.contains(&path) => {
            Some(words.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect())
        }
        Some(Value::String(text)) if is_list(text) => {
            let detail =
                "looks like several groups in one string; configure the issuer to send a list";
            return Err(
                IssuerError::Groups.with_detail(format_args!("{path} is {text:?}, which {detail}"))
            );
        }
        // Many issuers send a single group as a string.
        Some(Value::String(one)) => Some(vec![one.clone()]),
        Some(Value::Object(roles)) => roles_by_organization(roles),
        Some(claim) => Vec::<String>::deserialize(claim).ok(),
    };
    let texts = texts.filter(|texts: &Vec<String>| texts.iter().all(|text| is_plain(text)));
    texts.ok_or_else(|| {
        IssuerError::Groups
            .with_detail(format_args!("{path} is {}", display_claim(find(claims, path))))
    })
}

/// [ISS-13] Returns `ORGANIZATION/ROLE` for Zitadel's `{ROLE: {ORGANIZATION: DOMAIN}}`. Each organization
/// assigns roles by itself, so a role alone would let one tenant's admin pass for another's.
///
/// Returns `None` for another object, such as `{"admin": false}`, whose names need not be roles of the user.
fn roles_by_organization(roles: &Map<String, Value>) -> Option<Vec<String>> {
    let mut groups = Vec::new();
    for (role, organizations) in roles {
        for (id, domain) in organizations.as_object().filter(|it| !it.is_empty())? {
            if !domain.is_string() || id.contains('/') {
                return None;
            }
            groups.push(format!("{id}/{role}"));
        }
    }
    Some(groups)
}

/// [ISS-13] Returns whether a string looks like a list, whose groups would evade `forbid` policies.
/// LDAP names are exempt, although they contain commas.
fn is_list(text: &str) -> bool {
    text.starts_with('[') || (text.contains([',', ';']) && !text.contains('='))
}

/// Converts a possibly fractional timestamp to whole seconds.
pub(super) fn seconds(time: &Value, round: fn(f64) -> f64) -> Option<u64> {
    let rounded = || Duration::try_from_secs_f64(round(time.as_f64()?)).ok();
    time.as_u64().or_else(|| rounded().map(|time| time.as_secs()))
}

/// Finds a claim by its literal name, or else by its dotted path.
///
/// Member names may themselves contain dots; the longest match is tried first.
pub(super) fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let nested = |(at, _): (usize, &str)| {
        let (first, rest) = path.split_at(at);
        find(claims.get(first)?.as_object()?, rest.strip_prefix('.')?)
    };
    claims.get(path).or_else(|| path.rmatch_indices('.').find_map(nested))
}

/// Returns whether `text` is non-empty and has no control characters, which could affect a terminal
/// or log.
pub(super) fn is_plain(text: &str) -> bool {
    !text.is_empty() && !text.chars().any(char::is_control)
}

fn check_length(text: String) -> Result<String, IssuerRefusal> {
    // [ISS-13] A group or attribute value is limited to `attribute-max` bytes.
    if text.len() as u64 <= limits::ATTRIBUTE_MAX {
        return Ok(text);
    }
    let (length, max) = (text.len(), limits::ATTRIBUTE_MAX);
    Err(IssuerError::Excess
        .with_detail(format_args!("{text:?} has {length} bytes, but the limit is {max}")))
}

/// Maximum total bytes of groups and attributes. The rest of the handshake cookie is left for the
/// scope.
const SUBJECT_MAX: u64 = limits::SESSION_COOKIE_MAX / 4 * 3;
/// Seconds.
const ENTRA_BACKDATING: u64 = 300;
const ENTRA_LIFETIME: u64 = 3600 + ENTRA_BACKDATING;
/// Claims whose value is a space-separated list.
pub(super) const SCOPES: [&str; 2] = ["scope", "scp"];
