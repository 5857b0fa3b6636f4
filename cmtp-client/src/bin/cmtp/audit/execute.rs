//! `cmtp audit replay --execute`: a contract's write is run again, and compared. `cmtp-spec/spec/30-contracts.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use anyhow::{Context as _, anyhow, bail};
use cmtp_client::audit::{Journal, Next};
use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Fqmn, Layer, Link, Message};
use cmtp_contract::{Allowance, Changes, Context, Offline, Request, interpreted, rows};
use cmtp_spec::{EntryType, FieldIndex, Step, binding};

use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::{self, printable};

/// What a message says that a contract was asked, and did.
struct Recorded<'a> {
    request: Request,
    context: Context,
    assemble: &'a Layer,
    /// F of its entry `changes`.
    changes: &'a str,
}

/// [CON-17] Runs the message again on what the journal has.
pub(super) fn execute(message: &Message, journal: Journal) -> Outcome {
    if !journal.has_keys() {
        return Err(Failure::usage(anyhow!("the archive's records need their keys: --keys FILE")));
    }
    let recorded = Recorded::read(message)?;
    let (index, changes) = find(journal.clone(), recorded.changes, message.seal.hash)?;
    let (world, is_whole) = world(journal, index, &changes)?;
    let state = literal(recorded.assemble, binding::CONTRACT_STATE).unwrap_or("{}");
    let state: BTreeMap<String, Option<String>> =
        serde_json::from_str(state).map_err(Failure::invalid)?;
    for (key, value) in state.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        world.put(key, value.into());
    }
    let again =
        cmtp_contract::run(Rc::new(world), &recorded.request, recorded.context, Allowance::AUDITOR);
    let difference = match again {
        Err(stop) if stop.is_limit() => {
            return Err(Failure::usage(anyhow!("not judged: this engine stops at {stop}")));
        }
        Err(stop) => Some(format!("the node says that it was done, and run again it is {stop}")),
        Ok(again) => recorded.difference(&changes, &again),
    };
    if let Some(difference) = difference {
        return Err(Failure::invalid(anyhow!("entry {index}: {}", printable(&difference))));
    }
    let (read, written) = (changes.read.len(), changes.written.len());
    let source = match is_whole {
        true => "as the entries before it left them",
        false => "by the node's word, since entries before it have expired",
    };
    terminal::write_line(&format!(
        "executed again: the same answer and the same changes (entry {index})\n  rows written {written}\n  rows read    {read}, {source}"
    ))?;
    Ok(Exit::Success)
}

impl<'a> Recorded<'a> {
    fn read(message: &'a Message) -> anyhow::Result<Self> {
        let layers: Vec<_> = message.links.iter().filter_map(Link::layer).collect();
        if layers.len() < message.links.len() || !layers.iter().all(|it| is_whole(it)) {
            bail!("parts of this message are withheld, and it takes all to run it again");
        }
        let of = |step| layers.iter().copied().rfind(|it| it.step == step);
        let assemble = of(Step::ASSEMBLE).context("no contract ran for this message")?;
        let changes = literal(assemble, binding::CONTRACT_CHANGES)
            .context("it changed nothing, and of queries and refusals a node keeps no input")?;
        let read = || {
            let origin = message.origin()?;
            let resolved = of(Step::RESOLVE).and_then(|it| it.text(FieldIndex::RESOLVED));
            let target = Fqmn::parse_target(resolved.or(origin.text(FieldIndex::TARGET))?).ok()?;
            let request =
                Request::read(&target, origin.text(FieldIndex::ARGS), origin.data()).ok()?;
            let context = Context {
                node: origin.key(FieldIndex::AUDIENCE)?,
                caller: origin.actor,
                message_id: origin.fixed(FieldIndex::MESSAGE_ID)?,
                time: literal(assemble, binding::CONTRACT_TIME)?.parse().ok()?,
            };
            Some(Self { request, context, assemble, changes })
        };
        read().context("it is no request that a contract could have taken")
    }

    /// The first thing that is not as the node says.
    fn difference(&self, changes: &Changes, again: &cmtp_contract::Outcome) -> Option<String> {
        let Self { assemble, .. } = self;
        let code = |it: Option<Digest>| it.map(|it| it.to_string());
        let read =
            |it: &Changes| it.read.clone().into_iter().map(|(key, it)| (key, Some(it))).collect();
        differs("the code", code(assemble.digest(FieldIndex::CODE_DIGEST)), code(again.code))
            .or_else(|| rows_differ("read", &read(changes), &read(&again.changes)))
            .or_else(|| rows_differ("written", &changes.written, &again.changes.written))
            .or_else(|| {
                differs(
                    "the answer",
                    assemble.data(),
                    Some(&again.body).filter(|it| !it.is_empty()),
                )
            })
            .or_else(|| {
                differs(
                    "the events",
                    literal(assemble, binding::CONTRACT_EVENTS),
                    again.events.as_deref(),
                )
            })
            .or_else(|| {
                differs("State", literal(assemble, binding::CONTRACT_STATE), again.state.as_deref())
            })
    }
}

fn is_whole(layer: &Layer) -> bool {
    !matches!(layer.body, cmtp_codec::Body::Withheld(_))
        && layer.private.iter().all(|it| it.field().is_some())
}

fn literal<'a>(layer: &'a Layer, name: &str) -> Option<&'a str> {
    str::from_utf8(&layer.fields().find(|it| it.name.as_str() == name)?.value).ok()
}

fn differs<T: AsRef<[u8]> + PartialEq>(
    what: &str,
    said: Option<T>,
    again: Option<T>,
) -> Option<String> {
    let shown = |it: Option<T>| {
        it.map_or("nothing".to_owned(), |it| {
            format!("`{:.600}`", String::from_utf8_lossy(it.as_ref()))
        })
    };
    (said != again).then(|| {
        format!("{what}: the node has {}, and run again it is {}", shown(said), shown(again))
    })
}

type Rows = BTreeMap<Vec<u8>, Option<bytes::Bytes>>;

fn rows_differ(how: &str, said: &Rows, again: &Rows) -> Option<String> {
    let keys = said.keys().chain(again.keys()).filter(|key| said.get(*key) != again.get(*key));
    // A record only sums up storage, which says more.
    let key = keys.min_by_key(|key| (rows::of_storage(key).is_none(), *key))?;
    let what = format!("the row {} as {how}", key.escape_ascii());
    let value = |rows: &Rows| rows.get(key).cloned().flatten();
    differs(&what, value(said), value(again))
        .or(Some(format!("{what}: only one of the two removes it")))
}

/// The entry `changes` with this F, which has to stand right before the message.
fn find(journal: Journal, named: &str, message: Digest) -> Outcome<(u64, Changes)> {
    let (mut before, mut found) = (None, None);
    each(journal, |index, record| {
        if record.entry.seal == message && record.entry.is_of_message() {
            found = before.take();
            return false;
        }
        before = Some((index, record));
        true
    })?;
    let (index, record) =
        found.context("the archive does not have this message; take a later one")?;
    let is_named = record.entry.seal.to_string() == named;
    if is_named && !record.hidden.keys.has_content() {
        return Err(Failure::usage(anyhow!("entry {index}, which had its input, has expired")));
    }
    let changes =
        Changes::of(&record).filter(|it| is_named && Digest::of(&it.encode()) == record.entry.seal);
    let other = || Failure::invalid(anyhow!("entry {index} is not the one that the message names"));
    Ok((index, changes.ok_or_else(other)?))
}

/// The contracts of a request as they were before the entry `end`; and whether that follows from the entries before it alone.
fn world(journal: Journal, end: u64, changes: &Changes) -> Outcome<(Offline, bool)> {
    let written = changes.written.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let records = changes.read.iter().chain(written);
    let records =
        records.filter_map(|(key, it)| Some((rows::of_record(key)?, String::from_utf8_lossy(it))));
    let (addresses, records): (BTreeSet<_>, String) = records.unzip();
    let (mut code, mut history, mut is_whole) = (Rows::new(), Rows::new(), true);
    each(journal, |index, record| {
        if record.entry.entry_type != EntryType::CHANGES {
            return true;
        }
        let earlier = Changes::of(&record);
        is_whole &= earlier.is_some() || index > end;
        for (key, value) in earlier.unwrap_or_default().written {
            match rows::of_code(&key) {
                // Also from later entries: where code was deployed twice, the first may have expired.
                Some(digest) => {
                    let is_wanted = |it: &bytes::Bytes| {
                        records.contains(&digest.to_string()) && Digest::of(it) == digest
                    };
                    code.extend(value.filter(is_wanted).map(|it| (key, Some(it))));
                }
                None if index < end
                    && rows::of_storage(&key).is_none_or(|it| addresses.contains(it)) =>
                {
                    history.insert(key, value);
                }
                None => {}
            }
        }
        index < end || !is_whole
    })?;
    let world = Offline::new(interpreted::load);
    let said = changes.read.iter().filter(|(key, _)| rows::of_code(key).is_none());
    match is_whole {
        true => world.apply(history),
        false => world.apply(said.map(|(key, value)| (key.clone(), Some(value.clone())))),
    }
    world.apply(code);
    Ok((world, is_whole))
}

/// Shows the records in their order, as long as that says to go on.
fn each(mut journal: Journal, mut goes_on: impl FnMut(u64, Record) -> bool) -> Outcome<()> {
    loop {
        match journal.read().map_err(Failure::usage)? {
            Next::Commit(commit) => {
                let mut records = (commit.first..).zip(commit.pieces);
                if !records.all(|(index, it)| goes_on(index, it)) {
                    return Ok(());
                }
            }
            Next::Broken { index, .. } => {
                return Err(Failure::invalid(anyhow!(
                    "entry {index} is broken: cmtp audit verify"
                )));
            }
            Next::End => return Ok(()),
            _ => {}
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{PublicKey, Salt};

    use super::*;

    #[test]
    fn the_first_thing_that_a_node_made_up_is_named() {
        // [CON-17]
        let (node, salt) = (PublicKey([1; 32]), Salt(Default::default()));
        let assemble = &Layer::new(Step::ASSEMBLE, node, 0, salt).with_body(salt, "yes");
        let request = Request::read(&Fqmn::parse("0xAW:it:pay").unwrap(), None, None).unwrap();
        let context = Context { node, caller: node, message_id: [0; 16], time: 0 };
        let recorded = Recorded { request, context, assemble, changes: "" };
        let wrote = |value: &'static str| {
            let written = [rows::record("0x1"), rows::storage("0x1", b"ada")];
            Changes {
                written: written.map(|it| (it, Some(value.into()))).into(),
                ..Changes::default()
            }
        };
        let named = |body: &'static str, value, events: Option<&str>| {
            let (body, changes, events) = (body.into(), wrote(value), events.map(str::to_owned));
            let again =
                cmtp_contract::Outcome { body, changes, events, code: None, state: None, fuel: 9 };
            recorded.difference(&wrote("1"), &again).unwrap_or_default()
        };
        assert_eq!(named("yes", "1", None), "");
        assert_eq!(
            named("no", "1", None),
            "the answer: the node has `yes`, and run again it is `no`"
        );
        assert!(
            named("no", "2", None).starts_with("the row s0x1:ada as written: the node has `1`")
        );
        assert!(named("yes", "1", Some("[]")).starts_with("the events: the node has nothing"));
    }
}
