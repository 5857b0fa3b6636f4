//! `cmtpd init`.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;

use crate::output::{Output, print_json};
use crate::terminal::{note, write_out};

/// Create a configuration file that documents every key and its default.
///
/// The file sets nothing. To set a key, remove the # before it. An existing file is never overwritten.
///
///   cmtpd init                     # writes cmtpd.toml
///   cmtpd init /etc/cmtpd/cmtpd.toml
///   cmtpd init - | less
///
/// --json prints the path as `file`. With -, `file` is null and `text` has the configuration.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Init {
    /// File to create; - writes to standard output.
    #[arg(default_value = "cmtpd.toml")]
    file: PathBuf,
    #[command(flatten)]
    output: Output,
}

impl Init {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let name = self.file.display();
        if self.file.as_os_str() == "-" {
            if self.output.is_json() {
                return print_json(&json!({ "file": null, "text": CONFIGURATION }));
            }
            return write_out(CONFIGURATION.as_bytes());
        }
        let written = File::create_new(&self.file)
            .and_then(|mut file| file.write_all(CONFIGURATION.as_bytes()));
        match written {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!("{name} already exists and was not changed; choose another name")
            }
            written => written.with_context(|| name.to_string())?,
        }
        if self.output.is_json() {
            return print_json(&json!({ "file": name.to_string() }));
        }
        note(format_args!("wrote {name}; start the node with: cmtpd serve --config {name}"));
        Ok(())
    }
}

/// The sample configuration. A `#` that is not followed by a space comments out a key.
const CONFIGURATION: &str = include_str!("cmtpd.toml");

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_server::Config;
    use toml::{Table, Value};

    use super::*;

    /// Returns the sample configuration with every key uncommented.
    fn uncommented() -> String {
        let key = |line: &str| {
            let set = line.strip_prefix('#').filter(|it| !it.is_empty() && !it.starts_with(' '));
            set.unwrap_or(line).to_owned() + "\n"
        };
        CONFIGURATION.lines().map(key).collect()
    }

    #[test]
    fn the_file_has_only_defaults_and_every_key_in_it_can_be_set() {
        let expected = Config::default();
        assert_eq!(Config::from_toml(CONFIGURATION).unwrap().to_toml(), expected.to_toml());
        Config::from_toml(&uncommented()).unwrap().check().unwrap();
    }

    #[test]
    fn the_file_has_an_api_route_with_its_own_keys() {
        let effective = Config::from_toml(&uncommented()).unwrap().to_toml();
        let effective: Table = toml::from_str(&effective).unwrap();
        for key in ["api", "to", "reads", "secrets", "hosts", "methods"] {
            assert!(effective["route"][0].get(key).is_some(), "{key}");
        }
    }

    #[test]
    fn the_file_has_every_key_and_its_default() {
        let (all, default) = (uncommented(), Config::default().to_toml());
        let (all, default): (Table, Table) =
            (toml::from_str(&all).unwrap(), toml::from_str(&default).unwrap());
        for (name, value) in &default {
            match (value, &all[name]) {
                (Value::Table(keys), Value::Table(all)) => {
                    for (key, value) in keys {
                        assert!(all.contains_key(key), "{name}.{key}");
                        let is_number = matches!(value, Value::Integer(_) | Value::Boolean(_));
                        assert!(!is_number || all[key] == *value, "{name}.{key}: {}", all[key]);
                    }
                }
                (Value::Integer(_), set) => assert_eq!(set, value, "{name}"),
                _ => {}
            }
        }
    }
}
