//! `cmtp audit replay --execute`: executes one contract write and compares the result.
//! `cmtp-spec/spec/30-contracts.md`.

use std::collections::BTreeSet;

use anyhow::{Context as _, anyhow};
use cmtp_client::audit::{Journal, Next};
use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Replay};
use cmtp_contract::{Changes, Recorded, RecordedError, rows};
use cmtp_spec::{EntryType, binding};
use serde_json::json;

use crate::commands::audit::history::{ContractHistory, Execution};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;

/// [CON-17] Executes the message on the rows that the journal's earlier entries left.
pub(super) fn execute(replay: &Replay, journal: Journal, format: Format) -> Outcome {
    let message = &replay.message;
    if !journal.has_keys() {
        return Err(Failure::usage(anyhow!("the archive's records need their keys: --keys FILE")));
    }
    let call = match Recorded::read(&message.links) {
        Ok(call) if call.assemble.is_complete() => call,
        Ok(_) => return Err(Failure::usage(RecordedError::Withheld)),
        Err(error @ RecordedError::Malformed) => return Err(Failure::invalid(error)),
        Err(error) => return Err(Failure::usage(error)),
    };
    let named = call.assemble.literal(binding::CONTRACT_CHANGES);
    let named = named
        .context("the call changed nothing, and a node does not store the input of queries")?;
    // The archive is the server's, which knows a forwarded call by its own seal.
    let served = replay.forwarding().and_then(|it| it.seal).map(|seal| seal.hash);
    let (index, changes) = find(journal.clone(), named, served.unwrap_or(message.seal.hash))?;
    let history = history(journal, index, &changes)?;
    match history.execute(&message.links, &call, &changes) {
        Execution::Same | Execution::SameAfterGap => {}
        Execution::Differs(text) => return Err(Failure::invalid(anyhow!("entry {index}: {text}"))),
        Execution::Limit(stop) => {
            return Err(Failure::usage(anyhow!("not verified: this engine stops at {stop}")));
        }
        Execution::MissingCode => {
            return Err(Failure::usage(anyhow!("not verified: the contract's code has expired")));
        }
    }
    let (read, written) = (changes.read.len(), changes.written.len());
    let source = match history.has_gap() {
        false => "verified against earlier entries",
        true => "as the node reports them, because earlier entries have expired",
    };
    let text = format!(
        "executed again: the same response and the same changes (entry {index})\n  \
         rows written {written}\n  rows read    {read}, {source}\n  {TRUSTED}"
    );
    let result = json!({
        "entry": index,
        "rows_written": written,
        "rows_read": read,
        "after_gap": history.has_gap(),
    });
    format.print(&text, &result)?;
    Ok(Exit::Success)
}

/// Finds the `changes` entry with the hash `named`. It must directly precede the message.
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
        found.context("the archive does not have this message; use a later archive")?;
    let is_named = record.entry.seal.to_string() == named;
    if is_named && !record.hidden.keys.has_content() {
        return Err(Failure::usage(anyhow!("entry {index}, which had its input, has expired")));
    }
    let changes =
        Changes::of(&record).filter(|it| is_named && Digest::of(&it.encode()) == record.entry.seal);
    let other = || Failure::invalid(anyhow!("entry {index} is not the one that the message names"));
    Ok((index, changes.ok_or_else(other)?))
}

/// Replays the entries before `end`. It keeps only the storage and code of the contracts that
/// `changes` touches.
fn history(journal: Journal, end: u64, changes: &Changes) -> Outcome<ContractHistory> {
    let written = changes.written.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let records = changes.read.iter().chain(written);
    let records =
        records.filter_map(|(key, it)| Some((rows::of_record(key)?, String::from_utf8_lossy(it))));
    let (addresses, records): (BTreeSet<_>, String) = records.unzip();
    let history = ContractHistory::default();
    let mut next = 0;
    each(journal, |index, record| {
        // The pruned entries may have written any row.
        if std::mem::replace(&mut next, index + 1) < index.min(end) {
            history.skip();
        }
        if record.entry.entry_type != EntryType::CHANGES {
            return true;
        }
        let is_needed = |key: &[u8]| match rows::of_code(key) {
            // Later entries count, too: if code was deployed twice, the first entry may have
            // expired.
            Some(digest) => records.contains(&digest.to_string()),
            None => index < end && rows::of_storage(key).is_none_or(|it| addresses.contains(it)),
        };
        match Changes::of(&record) {
            Some(other) => {
                history.apply(other.written.into_iter().filter(|(key, _)| is_needed(key)))
            }
            None if index < end => history.skip(),
            None => {}
        }
        index < end || history.has_gap()
    })?;
    Ok(history)
}

/// Passes each record to `proceed` in order, until it returns `false`.
fn each(mut journal: Journal, mut proceed: impl FnMut(u64, Record) -> bool) -> Outcome<()> {
    loop {
        match journal.read().map_err(Failure::usage)? {
            Next::Commit(commit) => {
                let mut records = (commit.first..).zip(commit.pieces);
                if !records.all(|(index, it)| proceed(index, it)) {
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

const TRUSTED: &str =
    "earlier entries were trusted, not executed; `cmtp audit verify --execute` checks them";
