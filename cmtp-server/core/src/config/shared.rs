//! The part of the configuration that all members of a cluster share.

use cmtp_server_store::api_keys::ApiKeysByApi;
use cmtp_spec::JournalMode;

use crate::config::{Config, ConfigError};

/// [CLU-25] Returns the configuration that is in force on this member, given the text of the
/// cluster's newest `config` entry. Only the machine's own settings, and further withheld paths,
/// come from `local`.
pub fn with_shared(local: &Config, entry: &str) -> Result<Config, ConfigError> {
    let (rest, api_keys) = split_api_keys(entry)?;
    // The limits are local too, but those of the entry cap its `body-max`.
    let mut config = Config::from_toml(&without(&rest, &LOCAL_KEYS[1..]))?;
    config.api_keys = Some(api_keys.unwrap_or_default());
    // Stored content can't be taken back, so this does not wait for `cmtpd cluster apply`.
    config.withhold_like(local);
    let Config { listen, threads, data, bus, http, http_hosts, https, policy, limits, .. } =
        local.clone();
    config.journal.segment_bytes = local.journal.segment_bytes;
    // [CLU-8] A receipt of mode `async` is signed before the commit.
    config.journal.mode = JournalMode::WAL;
    (config.timestamp, config.export) = (local.timestamp.clone(), local.export.clone());
    config.archive = local.archive.clone();
    config.access_log = local.access_log;
    Ok(Config {
        listen,
        threads,
        data,
        bus,
        insecure_bus: local.insecure_bus,
        http,
        http_hosts,
        https,
        compiler: local.compiler,
        policy,
        limits,
        ..config
    })
}

/// Returns the text of a `config` entry without the API keys, and without the settings that each
/// member has for itself.
pub fn shared_part(entry: &str) -> String {
    without(entry, &LOCAL_KEYS)
}

/// [DOR-25] Returns the text of a `config` entry without its API keys, and the keys, unless it has never had any.
pub fn split_api_keys(entry: &str) -> Result<(String, Option<ApiKeysByApi>), ConfigError> {
    let invalid = |error| ConfigError::from_parser(error, entry);
    let mut table: toml::Table = entry.parse().map_err(invalid)?;
    let keys = table.remove(API_KEYS).map(toml::Value::try_into).transpose().map_err(invalid)?;
    Ok((table.to_string(), keys))
}

/// Returns the text of a `config` entry with other API keys.
pub fn with_api_keys(entry: &str, keys: &ApiKeysByApi) -> Result<String, ConfigError> {
    let mut table: toml::Table =
        entry.parse().map_err(|error| ConfigError::from_parser(error, entry))?;
    let keys = toml::Value::try_from(keys)
        .map_err(|error| ConfigError::Toml { message: error.to_string() })?;
    table.insert(API_KEYS.to_owned(), keys);
    Ok(table.to_string())
}

/// Parses the text of a `config` entry, and adds the defaults of the release that stored it.
pub fn stored_table(entry: &str) -> Option<toml::Table> {
    let mut table: toml::Table = entry.parse().ok()?;
    let routes = table.get_mut("route").and_then(toml::Value::as_array_mut).into_iter().flatten();
    for route in routes.filter_map(toml::Value::as_table_mut) {
        // Earlier releases hid client addresses by default, and stored neither key. Today's release stores
        // `external = false` for a route that passes addresses by default.
        if route.contains_key("auth") && !route.contains_key("external") {
            route.entry("client-address").or_insert(false.into());
        }
    }
    Some(table)
}

fn without(entry: &str, keys: &[&str]) -> String {
    // The parser of the configuration reports invalid text.
    let Some(mut table) = stored_table(entry) else { return entry.to_owned() };
    table.retain(|key, _| !keys.contains(&key) && key != API_KEYS);
    if let Some(journal) = table.get_mut("journal").and_then(toml::Value::as_table_mut) {
        journal.remove("segment-bytes");
    }
    table.to_string()
}

const LOCAL_KEYS: [&str; 13] = [
    "limits",
    "listen",
    "threads",
    "data",
    "bus",
    "http",
    "https",
    "policy",
    "timestamp",
    "export",
    "archive",
    "fleet",
    "access-log",
];
const API_KEYS: &str = "api-keys";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::config::{ClientAddress, api_of};

    #[test]
    fn an_entry_of_an_earlier_release_passes_no_address() {
        let earlier = "[[route]]\napi = 'a'\nto = 'http://127.0.0.1:1'\nauth = 'api'";
        let local = Config::from_toml(earlier).unwrap();
        for (entry, expected) in
            [(earlier, ClientAddress::Hidden), (&local.to_toml(), ClientAddress::OfListener)]
        {
            let recovered = Config::from_toml(&shared_part(entry)).unwrap();
            for config in [with_shared(&local, entry).unwrap(), recovered] {
                assert_eq!(api_of(&config.routes[0]).unwrap().client_address, expected);
            }
        }
    }

    #[test]
    fn a_member_keeps_only_the_settings_of_its_machine() {
        let parse = |text: &str| Config::from_toml(text).unwrap();
        let shared =
            "[journal]\nmode = \"async\"\n[[route]]\napi = \"a\"\nto = \"http://127.0.0.1:1\"";
        let first =
            parse(&format!("threads = 2\naccess-log = true\nbus = \"nats://u:p@first\"\n{shared}"));
        let local = parse("threads = 3\ndata = \"/d\"\n[names]\n\"x.mcom\" = \"0xS:echo\"");
        let merged = with_shared(&local, &first.to_toml()).unwrap();
        assert_eq!((merged.threads, &merged.bus, &merged.data), (3, &local.bus, &local.data));
        assert_eq!((merged.routes.len(), merged.names.len()), (1, 0));
        assert_eq!(merged.journal.mode, JournalMode::WAL);
        assert!(!merged.access_log && with_shared(&first, &local.to_toml()).unwrap().access_log);
        assert_eq!(shared_part(&first.to_toml()), shared_part(&parse(shared).to_toml()));
    }
}
