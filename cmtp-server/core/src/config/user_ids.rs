//! The forms of the users' IDs, on which the removal of a user depends.

use super::{Config, ConfigError, IssuerSettingsError, stored_table};

/// Returns the form of the users' IDs at each OpenID Connect provider, as `NAME/CLAIM ISS`.
pub fn of(config: &Config) -> Vec<String> {
    let forms = config.issuers.iter().map(|it| {
        let options = config.issuer_options.get(&it.name);
        id_form(&it.name, options.and_then(|it| it.user_claim.as_deref()), &it.iss)
    });
    forms.collect()
}

/// Like [`of`], for the text of a `config` entry.
pub fn in_entry(entry: &str) -> Vec<String> {
    let stored = stored_table(entry).unwrap_or_default();
    let tables = stored.get("issuer").and_then(toml::Value::as_array).into_iter().flatten();
    let forms = tables.filter_map(|table| {
        let text = |key: &str| table.get(key).and_then(toml::Value::as_str);
        Some(id_form(text("name")?, text("user"), text("iss")?))
    });
    forms.collect()
}

/// [ISS-33] Checks that the users' IDs have the `previous` forms, for which users were removed.
///
/// # Errors
/// A provider has another form, and its table does not confirm that the removals cover it.
pub fn check(config: &Config, previous: &[String]) -> Result<(), ConfigError> {
    for (settings, form) in config.issuers.iter().zip(of(config)) {
        let ids = &form[..form.len() - settings.iss.len() - 1];
        let options = config.issuer_options.get(&settings.name);
        let covered = options.and_then(|it| it.removals_cover.as_deref());
        if !previous.contains(&form) && covered != Some(ids) {
            let error = IssuerSettingsError::NewUserIds { ids: ids.to_owned() };
            return Err(ConfigError::Issuer { name: settings.name.clone(), error });
        }
    }
    Ok(())
}

fn id_form(name: &str, claim: Option<&str>, iss: &str) -> String {
    format!("{name}/{} {iss}", claim.unwrap_or("sub"))
}
