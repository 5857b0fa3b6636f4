//! A call as JSON and as a record of CSV.

use cmtp_client_audit::search::csv;
use cmtp_client_audit::summary::Sender;
use cmtp_view::value;
use serde_json::{Map, Value, json};

use crate::lookup::CallLookup;
use crate::missing::MissingNode;
use crate::selection::{Listed, Skipped};

impl Listed {
    /// Returns an object with the members [`COLUMNS`], and `reason` if the call was not fully searched.
    /// `member` is the name of a caller who is in the team.
    pub(super) fn json(&self, lookup: &CallLookup) -> Value {
        let mut members = Map::from_iter(COLUMNS.map(str::to_owned).into_iter().zip(values(self)));
        members.extend(self.unsearched.clone().map(|it| ("reason".to_owned(), it.into())));
        members.extend(self.member(lookup).map(|it| ("member".to_owned(), it.into())));
        members.into()
    }

    fn member(&self, lookup: &CallLookup) -> Option<String> {
        let Sender::Key(did) = &self.row.start.as_ref()?.sender else { return None };
        let key = did.parse().ok()?;
        let current = lookup.node.latest().ok()?;
        current.node.pipeline().iam.sessions.with_team(|team| team.name(&key).map(str::to_owned))
    }

    /// Returns a record with `note`, or else with the reason that the call was not fully searched.
    pub(super) fn csv(&self, note: Option<String>) -> String {
        let unsearched = || Some(format!("may not match: {}", self.unsearched.as_ref()?));
        let note = note.or_else(unsearched);
        csv::record(&[&values(self)[..], &[json!(note)]].concat())
    }
}

/// Returns the first record of a file. The byte order mark makes Excel read it as UTF-8.
pub(super) fn csv_header() -> String {
    format!("\u{feff}{},note\r\n", COLUMNS.join(","))
}

/// [LOK-8] Returns the last records of a file, which have only a note on the calls that it lacks.
pub(super) fn csv_notes(
    Skipped { erased, damaged, unsearched }: Skipped,
    missing: &[MissingNode],
    lookup: &CallLookup,
) -> String {
    let notes = [
        // Their number would be that of all customers' calls.
        (erased > 0).then(|| "erased and expired calls are never listed".to_owned()),
        (damaged > 0).then(|| format!("damaged calls that may match: {damaged}")),
        lookup
            .expired_before
            .map(|it| format!("calls before {} may have expired", value::time(it))),
    ];
    let unsearched = (unsearched > 0)
        .then(|| format!("calls that were not fully searched, and may match: {unsearched}"));
    let nodes = missing.iter().map(|node| format!("calls to the node {node} may be missing"));
    let record = |note: String| {
        csv::record(&[&[const { Value::Null }; COLUMNS.len()][..], &[note.into()]].concat())
    };
    notes
        .into_iter()
        .flatten()
        .chain(lookup.notes.iter().cloned())
        .chain(nodes)
        .chain(unsearched)
        .map(record)
        .collect()
}

fn values(call: &Listed) -> [Value; COLUMNS.len()] {
    let row = &call.row;
    let start = row.start.as_ref();
    let caller = start.and_then(|start| match &start.sender {
        Sender::Key(did) => Some(did),
        _ => None,
    });
    [
        json!(value::time(row.time)),
        json!(value::message_id(row.id)),
        json!(row.user()),
        json!(caller),
        json!(start.map(|it| &it.method)),
        json!(start.map(|it| &it.path)),
        json!(Some(row.response_status().0).filter(|status| *status != 0)),
        json!(row.outcome()),
        json!(row.duration().map(|micros| micros as f64 / 1000.0)),
        json!(row.progress.request.exact()),
        json!(row.progress.response.exact()),
        json!(call.name().to_string()),
    ]
}

const COLUMNS: [&str; 12] = [
    "time",
    "id",
    "user",
    "caller",
    "method",
    "path",
    "status",
    "outcome",
    "duration_ms",
    "request_bytes",
    "response_bytes",
    "name",
];
