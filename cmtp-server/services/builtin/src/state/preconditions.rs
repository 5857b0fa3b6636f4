//! HTTP preconditions on a write to State.

use cmtp_codec::Layer;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;

/// The fields `if-match` and `if-none-match` of a write.
pub(super) struct Preconditions(Vec<Precondition>);

struct Precondition {
    /// Whether the key must match (`if-match`), or must not (`if-none-match`).
    must_match: bool,
    /// The versions that match, or `None` if any value does.
    versions: Option<Vec<u64>>,
}

impl Preconditions {
    pub(super) const FIELDS: [&str; 2] = ["if-match", "if-none-match"];

    pub(super) fn read(origin: &Layer) -> Result<Self, Refusal> {
        let mut preconditions = Vec::new();
        for (name, must_match) in Self::FIELDS.into_iter().zip([true, false]) {
            let fields = origin.fields().filter(|field| field.name.as_str() == name);
            let lines: Vec<_> = fields.map(|it| String::from_utf8_lossy(&it.value)).collect();
            let versions = match lines.join(",").trim() {
                _ if lines.is_empty() => continue,
                "*" => None,
                tags => Some(versions(tags, must_match).ok_or_else(|| {
                    let detail = format!("{name} must be * or entity tags such as \"state-7\"; or use if-state-version");
                    Refusal::bad_request(detail)
                })?),
            };
            preconditions.push(Precondition { must_match, versions });
        }
        Ok(Self(preconditions))
    }

    /// [STT-15] Rejects the write unless all preconditions are true. `version` is that of the value
    /// at `key`, if it has one.
    pub(super) fn check(&self, key: &str, version: Option<u64>) -> Result<(), Refusal> {
        let is_true = |Precondition { must_match, versions }: &Precondition| {
            let is_listed = |version| versions.as_ref().is_none_or(|it| it.contains(&version));
            version.is_some_and(is_listed) == *must_match
        };
        if self.0.iter().all(is_true) {
            return Ok(());
        }
        let state = version.map_or("has no value".to_owned(), |it| format!("is at version {it}"));
        let detail = format!("the precondition is false: 0xSW:{key} {state}");
        Err(Refusal::new(Status::VERSION_CONFLICT, detail))
    }
}

/// Returns the versions that a list of entity tags names, or `None` if it is malformed. A strong
/// comparison ignores weak tags.
fn versions(mut tags: &str, is_strong: bool) -> Option<Vec<u64>> {
    let mut versions = Vec::new();
    loop {
        let weak = tags.strip_prefix("W/");
        let (tag, rest) = weak.unwrap_or(tags).strip_prefix('"')?.split_once('"')?;
        let version = tag.strip_prefix("state-").and_then(|it| it.parse::<u64>().ok());
        versions.extend(version.filter(|_| !is_strong || weak.is_none()));
        tags = rest.trim_start_matches([',', ' ', '\t']);
        if tags.is_empty() {
            return Some(versions);
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Field, PublicKey, Salt};
    use cmtp_spec::Step;

    use super::*;

    #[test]
    fn preconditions_are_evaluated_as_in_http() {
        // [STT-15]
        for (name, value, version, status) in [
            ("if-none-match", "*", None, 200),
            ("if-none-match", "*", Some(1), 412),
            ("if-none-match", r#""a,b", W/"state-2""#, Some(2), 412),
            ("if-none-match", r#""state-1""#, Some(2), 200),
            ("if-match", "*", Some(1), 200),
            ("if-match", "*", None, 412),
            ("if-match", r#""state-1", "state-2""#, Some(2), 200),
            ("if-match", r#"W/"state-2""#, Some(2), 412),
            ("if-match", r#""2""#, Some(2), 412),
            ("if-match", "2", Some(2), 400),
            ("if-match", "", Some(2), 400),
        ] {
            let origin = Layer::new(Step::ORIGIN, PublicKey([7; 32]), 0, Salt([0; 16]));
            let origin = origin.with_public(Field::new(name, value).unwrap());
            let checked = Preconditions::read(&origin).and_then(|it| it.check("a", version));
            assert_eq!(checked.map_or_else(|it| it.status.0, |()| 200), status, "{name}: {value}");
        }
    }
}
