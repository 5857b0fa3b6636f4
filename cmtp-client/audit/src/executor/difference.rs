//! Compares a recorded contract call with its execution by the auditor.

use std::collections::BTreeMap;

use bytes::Bytes;
use cmtp_codec::{Digest, Layer};
use cmtp_contract::{Changes, Outcome, rows};
use cmtp_spec::{FieldIndex, binding};

/// [CON-17] Describes the first difference between the node's claims and the auditor's result.
pub(super) fn first(assemble: &Layer, changes: &Changes, computed: &Outcome) -> Option<String> {
    let code = |it: Option<Digest>| it.map(|it| it.to_string());
    let read =
        |it: &Changes| it.read.clone().into_iter().map(|(key, it)| (key, Some(it))).collect();
    let field = |what, name, computed: &Option<String>| {
        differs(what, assemble.literal(name), computed.as_deref())
    };
    differs("the code", code(assemble.digest(FieldIndex::CODE_DIGEST)), code(computed.code))
        .or_else(|| rows_differ("read", &read(changes), &read(&computed.changes)))
        .or_else(|| rows_differ("written", &changes.written, &computed.changes.written))
        .or_else(|| {
            differs(
                "the response",
                assemble.data(),
                Some(&computed.body).filter(|it| !it.is_empty()),
            )
        })
        .or_else(|| field("the events", binding::CONTRACT_EVENTS, &computed.events))
        .or_else(|| field("State", binding::CONTRACT_STATE, &computed.state))
}

fn differs<T: AsRef<[u8]> + PartialEq>(
    what: &str,
    recorded: Option<T>,
    computed: Option<T>,
) -> Option<String> {
    let shown = |it: Option<T>| {
        it.map_or("nothing".to_owned(), |it| {
            format!("`{:.600}`", String::from_utf8_lossy(it.as_ref()))
        })
    };
    (recorded != computed).then(|| {
        format!(
            "{what}: the node has {}, but re-execution gives {}",
            shown(recorded),
            shown(computed)
        )
    })
}

type Rows = BTreeMap<Vec<u8>, Option<Bytes>>;

fn rows_differ(how: &str, recorded: &Rows, computed: &Rows) -> Option<String> {
    let keys = recorded
        .keys()
        .chain(computed.keys())
        .filter(|key| recorded.get(*key) != computed.get(*key));
    // A record only sums up storage, which says more.
    let key = keys.min_by_key(|key| (rows::of_storage(key).is_none(), *key))?;
    let what = format!("the row {} as {how}", key.escape_ascii());
    let value = |rows: &Rows| rows.get(key).cloned().flatten();
    differs(&what, value(recorded), value(computed))
        .or(Some(format!("{what}: either the node or the re-execution removes it, but not both")))
}

#[cfg(test)]
mod tests {
    use cmtp_codec::{PublicKey, Salt};
    use cmtp_spec::Step;

    use super::*;

    #[test]
    fn first_difference_is_reported() {
        // [CON-17]
        let (node, salt) = (PublicKey([1; 32]), Salt(Default::default()));
        let assemble = &Layer::new(Step::ASSEMBLE, node, 0, salt).with_body(salt, "yes");
        let wrote = |value: &'static str| {
            let written = [rows::record("0x1"), rows::storage("0x1", b"ada")];
            Changes {
                written: written.map(|it| (it, Some(value.into()))).into(),
                ..Changes::default()
            }
        };
        let named = |body: &'static str, value, events: Option<&str>| {
            let (body, changes, events) = (body.into(), wrote(value), events.map(str::to_owned));
            let computed = Outcome { body, changes, events, code: None, state: None, fuel: 9 };
            first(assemble, &wrote("1"), &computed).unwrap_or_default()
        };
        assert_eq!(named("yes", "1", None), "");
        assert_eq!(
            named("no", "1", None),
            "the response: the node has `yes`, but re-execution gives `no`"
        );
        assert!(
            named("no", "2", None).starts_with("the row s0x1:ada as written: the node has `1`")
        );
        assert!(named("yes", "1", Some("[]")).starts_with("the events: the node has nothing"));
    }
}
