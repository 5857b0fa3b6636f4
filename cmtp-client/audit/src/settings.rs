//! The settings and policies that a journal records, and their changes.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_base::text::period;
use cmtp_codec::PolicyFiles;
use cmtp_codec::audit::{RecordedSettings, Withholding};
use cmtp_codec::http::is_secret;
use cmtp_codec::journal::{Record, RecordedSetting, SettingReader};
use cmtp_spec::EntryType;
use toml::{Table, Value};

/// The latest policies, and the latest settings that decide what the journal keeps.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    reader: SettingReader,
    values: BTreeMap<String, String>,
    /// The values that the auditor needs.
    pub(super) recorded: RecordedSettings,
    pub(super) policies: PolicyFiles,
}

impl Settings {
    /// Takes a readable `config` or `policy` entry, and describes its changes. Returns `None` for any other entry.
    ///
    /// Content that can't be parsed counts as no retention, no withholding and no policies.
    pub(super) fn read(&mut self, record: &Record) -> Option<Vec<String>> {
        let RecordedSetting { kind, content, .. } = self.reader.read(record)?;
        let content = content?;
        if kind == EntryType::POLICY {
            let policies = PolicyFiles::from_listing(&content).unwrap_or_default();
            let changes = file_changes(&self.policies, &policies, "removed", |_, _| true);
            self.policies = policies;
            return Some(changes);
        }
        let config = String::from_utf8_lossy(&content).parse::<Table>().unwrap_or_default();
        let values = values(&config);
        let keys = BTreeSet::from_iter(values.keys().chain(self.values.keys()));
        let change = |key: &String| match (self.values.get(key), values.get(key)) {
            (Some(old), Some(new)) => (old != new).then(|| format!("{key} = {new} (was {old})")),
            (Some(old), None) => Some(format!("no {key} (was {old})")),
            (None, new) => new.map(|new| format!("{key} = {new}")),
        };
        let changes = keys.into_iter().filter_map(change).collect();
        self.values = values;
        self.recorded = recorded(&config);
        Some(changes)
    }
}

/// Describes each file that differs between two sets of policies, among those for whose name and text `counts` holds.
///
/// `absent` is the verb for a file that only `old` has.
pub(super) fn file_changes(
    old: &PolicyFiles,
    new: &PolicyFiles,
    absent: &str,
    counts: impl Fn(&str, &[u8]) -> bool,
) -> Vec<String> {
    let old = BTreeMap::from_iter(old.iter().filter(|(name, text)| counts(name, text)));
    let new = BTreeMap::from_iter(new.iter().filter(|(name, text)| counts(name, text)));
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()).copied());
    let change = |name: &str| match (old.get(name), new.get(name)) {
        (None, _) => Some(format!("added {name}")),
        (_, None) => Some(format!("{absent} {name}")),
        (old, new) => (old != new).then(|| format!("changed {name}")),
    };
    names.into_iter().filter_map(change).collect()
}

/// Returns each setting that makes the journal keep less or more than its default.
fn values(config: &Table) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    for (table, key) in TABLE_KEYS {
        let value = config.get(table).and_then(|it| it.get(key));
        values.extend(value.map(|it| (format!("{table}.{key}"), it)));
    }
    for route in routes(config) {
        let name = route.get("api").or(route.get("target")).and_then(Value::as_str);
        for key in ROUTE_KEYS {
            let value = route.get(key);
            values.extend(value.map(|it| (format!("{key} of {}", name.unwrap_or_default()), it)));
        }
    }
    values.retain(|_, value| value.as_str() != Some(DEFAULT_MODE));
    values.into_iter().map(|(key, value)| (key, value.to_string())).collect()
}

fn recorded(config: &Table) -> RecordedSettings {
    let retention = |key: &str| config.get("retention")?.get(key);
    let mut withholding = Vec::new();
    for route in routes(config) {
        let list = |key: &str| route.get(key).and_then(Value::as_array).into_iter().flatten();
        if list("headers").filter_map(Value::as_str).any(|it| is_secret(&it.to_lowercase(), &[])) {
            withholding.push(Withholding::SecretHeaders);
        }
        let Some(api) = route.get("api").and_then(Value::as_str) else { continue };
        if list("withhold-request").chain(list("withhold-response")).next().is_some() {
            withholding.push(Withholding::Paths(api.to_owned()));
        }
        if route.get("journal-body-max").is_some() {
            withholding.push(Withholding::LargeResponses(api.to_owned()));
        }
    }
    RecordedSettings {
        age: retention("age").and_then(Value::as_str).and_then(|it| period(it).ok()),
        limits_versions: retention("versions").is_some(),
        withholding,
    }
}

fn routes(config: &Table) -> impl Iterator<Item = &Value> {
    config.get("route").and_then(Value::as_array).into_iter().flatten()
}

const TABLE_KEYS: [(&str, &str); 4] = [
    ("retention", "age"),
    ("retention", "log-age"),
    ("retention", "versions"),
    ("journal", "mode"),
];
const ROUTE_KEYS: [&str; 6] = [
    "withhold-request",
    "withhold-response",
    "journal-body-max",
    "store-max",
    "keep-secrets",
    "journal",
];
/// The journal's mode in which a response waits for its entry.
const DEFAULT_MODE: &str = "wal";
