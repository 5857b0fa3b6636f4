//! What policies name and no question ever has: a `forbid` that is spelled so forbids nothing.

use cmtp_base::text;
use cmtp_codec::{Fqmn, PolicyName, PublicKey};
use cmtp_spec::{Opcode, limits};
use serde_json::Value;

use crate::question::GrantedBy;

/// What is to be written in place of `KIND::"id"`; `None` where the id may be one.
pub(crate) fn cure_of_entity(kind: &str, id: &str) -> Option<String> {
    match kind {
        "Fqmn" if !is_name(id) => Some(match meant_name(id) {
            Some(name) => format!("write Fqmn::{name:?}, which with `in` is all behind it, too"),
            None => "a target is spelled such as Fqmn::\"0xS:0x001:color\"".to_owned(),
        }),
        "Persona" if !is_did(id) => Some(match meant_did(id) {
            Some(did) => format!("write Persona::\"{did}\""),
            None => "a persona has its whole DID, as `cmtp id show` prints it".to_owned(),
        }),
        "Group" if !(1..=limits::ATTRIBUTE_MAX).contains(&(id.len() as u64)) => {
            Some(format!("a group's name has 1 to {} bytes", limits::ATTRIBUTE_MAX))
        }
        _ => None,
    }
}

/// Texts in a policy, as its JSON form has it, that `context.granted` or `resource.opcode` is compared with and never is; each
/// with what is to be written in its place.
pub(crate) fn texts_that_never_are(policy: &Value) -> Vec<(String, String)> {
    let mut found = Vec::new();
    look(policy, &mut found);
    found
}

fn look(value: &Value, found: &mut Vec<(String, String)>) {
    if let Value::Object(object) = value {
        for (operator, sides) in object {
            if ["==", "!=", "contains"].contains(&operator.as_str()) {
                compare(&sides["left"], &sides["right"], found);
                compare(&sides["right"], &sides["left"], found);
            }
            look(sides, found);
        }
    }
    value.as_array().into_iter().flatten().for_each(|value| look(value, found));
}

fn compare(side: &Value, other: &Value, found: &mut Vec<(String, String)>) {
    let attribute = &side["."];
    let (is_granted, cure) = match (attribute["left"]["Var"].as_str(), attribute["attr"].as_str()) {
        (Some("context"), Some("granted")) => (true, "it is \"operator\" or \"session\""),
        (Some("resource"), Some("opcode")) => (false, "it is such as \"0xS\", for a write, too"),
        _ => return,
    };
    let mut texts = Vec::new();
    collect(other, &mut texts);
    let is_known = |text: &str| match is_granted {
        true => text.parse::<GrantedBy>().is_ok(),
        false => is_name(text) && !text.contains(':'),
    };
    let wrong = texts.into_iter().filter(|text| !is_known(text));
    found.extend(wrong.map(|text| (format!("{text:?}"), cure.to_owned())));
}

/// The texts of a value, or of a set of them.
fn collect<'a>(value: &'a Value, texts: &mut Vec<&'a str>) {
    match value {
        Value::String(text) => texts.push(text),
        Value::Array(values) => values.iter().for_each(|value| collect(value, texts)),
        Value::Object(object) => {
            let literals = ["Value", "Set"].iter().filter_map(|key| object.get(*key));
            literals.for_each(|value| collect(value, texts));
        }
        _ => {}
    }
}

/// Whether some target has this name, or one that begins with it.
fn is_name(id: &str) -> bool {
    name_of(id).is_some_and(|name| name == id)
}

/// The name of a target, or of what one begins with.
fn name_of(text: &str) -> Option<String> {
    let name = |text: &str| Some(PolicyName::of(&Fqmn::parse_target(text).ok()?));
    if let Some(name) = name(text) {
        return Some(name.as_str().to_owned());
    }
    // An opcode alone is no target.
    Some(name(&format!("{text}:x"))?.as_str().strip_suffix(":x")?.to_owned())
}

/// What somebody wanted to name who wrote a write's opcode, a scope's wildcard, arguments, a URL or a name.
fn meant_name(id: &str) -> Option<String> {
    let text = text::value(id);
    let text =
        text.split_once("://").map_or(text, |(_, rest)| rest.split_once('/').unwrap_or_default().1);
    let text = text.split(":[").next().unwrap_or_default().trim_end_matches([':', '*', '/']);
    let (first, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
    let mut opcodes = Opcode::ALL.iter().filter_map(|opcode| opcode.name());
    match opcodes.find(|name| name.eq_ignore_ascii_case(first)) {
        Some(opcode) => name_of(&format!("{opcode}{rest}")),
        None => Some(PolicyName::of(&Fqmn::from_sugar(text).ok()?).as_str().to_owned()),
    }
}

fn is_did(id: &str) -> bool {
    id.parse().is_ok_and(|key: PublicKey| key.to_string() == id)
}

fn meant_did(id: &str) -> Option<PublicKey> {
    let id = text::value(id);
    text::did(id).or_else(|_other| text::did(&format!("did:key:{id}"))).ok()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_named_as_questions_name_it() {
        for good in ["0xS", "0xS:0x001", "0xS:0x001:color", "0xE:0xR", "0xE:0xR:a:b", "0xR:a.mcom"]
        {
            assert_eq!(cure_of_entity("Fqmn", good), None, "{good}");
        }
        for (bad, meant) in [
            ("0xSW:0x001:color", "0xS:0x001:color"),
            ("0xSW", "0xS"),
            ("0xS:0x001:*", "0xS:0x001"),
            ("0xS:0x001:**", "0xS:0x001"),
            ("0xS:0x001:", "0xS:0x001"),
            ("0xs:0x001", "0xS:0x001"),
            (" 0xS:a", "0xS:a"),
            ("0xS:a:[1]", "0xS:a"),
            ("helloworld.mcom", "0xR:helloworld.mcom"),
            ("cmtp://host/0xSW:a", "0xS:a"),
        ] {
            let cure = cure_of_entity("Fqmn", bad).unwrap();
            assert!(cure.contains(&format!("write Fqmn::\"{meant}\"")), "{bad}: {cure}");
        }
        for bad in ["", "*", "0xS:a b"] {
            assert!(cure_of_entity("Fqmn", bad).unwrap().contains("such as"), "{bad}");
        }
    }

    #[test]
    fn a_persona_is_named_by_its_whole_did() {
        let did = cmtp_codec::SigningKey::from_seed(&[1; 32]).unwrap().public().to_string();
        assert_eq!(cure_of_entity("Persona", &did), None);
        for bad in [did.replacen("did:key:", "", 1), format!("{did} "), format!("<{did}>")] {
            assert_eq!(cure_of_entity("Persona", &bad), Some(format!("write Persona::\"{did}\"")));
        }
        for bad in ["did:key:z6Mk…", "ann", ""] {
            assert!(cure_of_entity("Persona", bad).unwrap().contains("cmtp id show"), "{bad}");
        }
        assert_eq!(cure_of_entity("Group", "editors"), None);
        assert!(cure_of_entity("Group", "").is_some());
        assert_eq!(cure_of_entity("Action", "x"), None);
    }
}
