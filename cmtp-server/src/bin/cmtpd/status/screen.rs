//! The text output of `cmtpd status`, which fits one 80-column screen.

use std::time::Duration;

use cmtp_server_core::upstream::peer::PeerStatus;

use crate::amounts::{bytes, count, latency, span, time};
use crate::peer::list::link;
use crate::status::snapshot::{Bus, Disk, JournalStatus, KeyStatus, LogStatus, Requests, Snapshot};
use crate::status::usage::Usage;

/// Formats a snapshot as rows of a name and a value. Long values wrap within their column.
pub(crate) fn text(snapshot: &Snapshot) -> String {
    let Snapshot { did, address, version, started, now, journal, .. } = snapshot;
    let up = span(now.saturating_sub(*started));
    let mut rows = vec![
        ("node", did.clone()),
        ("address", format!("{address}, cmtpd {version}")),
        ("up", format!("{up}, since {}", time(*started))),
        ("health", snapshot.trouble.clone().unwrap_or_else(|| "ok".to_owned())),
    ];
    rows.extend(snapshot.warnings.iter().map(|warning| ("warning", warning.clone())));
    rows.push(("connections", snapshot.connections.to_string()));
    rows.extend(requests(&snapshot.requests));
    rows.extend(
        snapshot.unshared.iter().map(|(api, percent)| ("upstream", unshared(api, *percent))),
    );
    rows.push((
        "journal",
        format!(
            "{}, {} including preallocated space",
            count(journal.entries, "entry", "entries"),
            bytes(journal.size)
        ),
    ));
    rows.extend(
        journal.retention.map(|it| ("retention", format!("calls expire after {}", span(it)))),
    );
    rows.extend(pruning(journal).map(|it| ("pruning", it)));
    rows.extend(journal.filter_lag.map(|lag| ("search", filters(lag, journal.entries))));
    rows.push(("disk", snapshot.disk.as_ref().map_or_else(|| "not responding".to_owned(), disk)));
    rows.extend(usage(&snapshot.usage));
    rows.extend(log(&snapshot.log));
    rows.push(("keys", keys(&snapshot.keys, *now)));
    rows.push(("bus", snapshot.bus.as_ref().map_or_else(|| "none".to_owned(), bus)));
    rows.extend(snapshot.peers.iter().map(|it| ("peer", peer(it))));
    let rows = rows.iter().flat_map(|(name, text)| {
        let names = [*name].into_iter().chain(std::iter::repeat(""));
        names.zip(wrapped(text)).map(|(name, line)| format!("{name:<NAME$}{line}"))
    });
    rows.collect::<Vec<_>>().join("\n")
}

fn requests(requests: &Requests) -> Vec<(&'static str, String)> {
    let Requests { in_flight, total, by_status, per_second, per_second_now, p50, p99 } = requests;
    let by_status: Vec<_> =
        by_status.iter().map(|(status, count)| format!("{status} {count}")).collect();
    let now = per_second_now.map(|rate| format!("{rate:.1}/s now, ")).unwrap_or_default();
    let mut rows = vec![
        ("requests", format!("{total}, {per_second:.1}/s on average; {now}{in_flight} in flight")),
        ("by status", by_status.join(", ")),
    ];
    if let (Some(p50), Some(p99)) = (p50, p99) {
        let [p50, p99] = [p50, p99].map(|it| latency(Duration::from_secs_f64(*it)));
        rows.push(("latency", format!("p50 {p50}, p99 {p99}")));
    }
    rows
}

fn filters(lag: u64, entries: u64) -> String {
    if lag == 0 {
        return "the Bloom filters are up to date".to_owned();
    }
    let share = 100 * u128::from(entries.saturating_sub(lag)) / u128::from(entries.max(1));
    format!("Bloom filters cover {share} % of the journal; the rest is scanned")
}

fn disk(disk: &Disk) -> String {
    let share = 100 * u128::from(disk.free) / u128::from(disk.size.max(1));
    format!("{} ({share} %) free of {}", bytes(disk.free), bytes(disk.size))
}

fn unshared(api: &str, percent: u64) -> String {
    format!(
        "{api}: {percent}% of the calls open a connection, because callers share none that has carried a body; \
         if the service reads every body, set keepalive = true"
    )
}

fn pruning(journal: &JournalStatus) -> Option<String> {
    let hashes = journal.log_age.map(|it| format!("the log keeps hashes for {}", span(it)));
    let entries =
        journal.pruned_until.map(|it| format!("expired entries are gone up to {}", time(it)));
    entries.into_iter().chain(hashes).reduce(|entries, hashes| format!("{entries}; {hashes}"))
}

fn usage(usage: &Usage) -> [(&'static str, String); 2] {
    let Usage { journal, kept, log, index, summaries, added_per_day } = *usage;
    let parts = [
        ("journal", journal),
        ("kept commits", kept),
        ("log", log),
        ("index", index),
        ("summaries", summaries),
    ];
    let parts = parts.iter().filter(|(_, size)| *size > 0);
    let parts = Vec::from_iter(parts.map(|(name, size)| format!("{name} {}", bytes(*size))));
    let growth = format!("{} a day since the start, before retention", bytes(added_per_day));
    [("used by", parts.join(", ")), ("growth", growth)]
}

fn log(log: &LogStatus) -> Vec<(&'static str, String)> {
    let entries = count(log.entries, "entry", "entries");
    let mut rows = vec![("log", format!("{entries}, {} behind", log.behind))];
    if !log.witnesses.is_empty() {
        let missing = log.witnesses.iter().filter(|(_, cosigned)| !**cosigned);
        let missing: Vec<_> = missing.map(|(name, _)| name.as_str()).collect();
        let (all, cosigned) = (log.witnesses.len(), log.witnesses.len() - missing.len());
        let missing = match missing.as_slice() {
            [] => String::new(),
            missing => format!("; missing: {}", missing.join(", ")),
        };
        rows.push(("witnesses", format!("{cosigned} of {all} cosigned{missing}")));
    }
    rows
}

fn keys(keys: &KeyStatus, now: u64) -> String {
    let age = keys.changed.map(|changed| format!(", {} old", span(now.saturating_sub(changed))));
    format!("list {}{}", keys.list, age.unwrap_or_default())
}

fn bus(bus: &Bus) -> String {
    let Bus { connections, connected } = bus;
    if *connected {
        format!("connected, {}", count(connections, "connection", "connections"))
    } else {
        "disconnected".to_owned()
    }
}

fn peer(peer: &PeerStatus) -> String {
    let name = &peer.name;
    let keys =
        peer.key_list.map_or_else(|| "no key list".to_owned(), |it| format!("key list {it}"));
    match link(peer) {
        Some(link) => format!(
            "{name}: {link}, {keys}, {}",
            count(peer.open_forwards, "open write", "open writes")
        ),
        None => format!("{name}: calls this node, {keys}"),
    }
}

/// Wraps text to the width of the value column, breaking words that are too long.
fn wrapped(text: &str) -> Vec<String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let options =
        textwrap::Options::new(WIDTH - NAME).word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::wrap(&text, options).into_iter().map(Into::into).collect()
}

const WIDTH: usize = 80;
const NAME: usize = 13;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_wraps_beside_the_names() {
        let text = format!("can't reach {}: {}", "nats://".repeat(20), "and so on ".repeat(12));
        let lines = wrapped(&text);
        assert!(lines.iter().all(|line| line.chars().count() <= WIDTH - NAME), "{lines:?}");
        let without_spaces = |text: &str| text.replace(' ', "");
        assert_eq!(without_spaces(&lines.concat()), without_spaces(&text));
    }
}
