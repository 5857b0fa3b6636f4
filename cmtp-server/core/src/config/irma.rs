//! The `[[issuer]]` tables of kind `irma`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use super::issuer_table::{Groups, IssuerTable, check_text, required};
use super::issuers::{GRANT_SECONDS, IssuerSettingsError, is_secure_url};

/// A trusted IRMA server: `cmtp-spec/spec/24-issuers.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IrmaSettings {
    /// The prefix of its groups in policies: `NAME/group`.
    pub name: String,
    /// The server's base URL, without a final slash.
    pub url: String,
    /// The server's `jwt_issuer`.
    pub iss: String,
    /// The file with the server's public key, in PEM.
    pub key: PathBuf,
    /// The node's name among the server's requestors.
    pub requestor: String,
    /// The file with that requestor's HMAC key, in base64.
    pub secret_file: PathBuf,
    /// The groups, each with the credential or attribute value that proves it.
    pub groups: BTreeMap<String, IrmaId>,
    /// The grant's attributes, each with the IRMA attribute that supplies it.
    pub attributes: BTreeMap<String, IrmaId>,
    /// The credentials whose scheme has no revocation. All others need a proof of non-revocation.
    pub irrevocable: Vec<String>,
    /// Maximum lifetime of a session that this provider contributed to.
    pub grant_seconds: u64,
}

/// An IRMA credential or attribute that a login must disclose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct IrmaId {
    /// `SCHEME.ISSUER.CREDENTIAL`.
    pub credential: String,
    /// The attribute's name within the credential.
    pub attribute: Option<String>,
    /// The value that the attribute must have.
    pub value: Option<String>,
}

impl IrmaSettings {
    /// Returns everything that a login must disclose.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &IrmaId> {
        self.groups.values().chain(self.attributes.values())
    }

    /// Returns whether a login must prove that the credential of `id` is not revoked.
    pub(crate) fn is_revocable(&self, id: &IrmaId) -> bool {
        !self.irrevocable.contains(&id.credential)
    }

    /// Validates the keys that are specific to this kind.
    pub(super) fn of_table(table: IssuerTable) -> Result<Self, IssuerSettingsError> {
        let url = required("url", table.url)?;
        if !is_secure_url(&url) || url.contains(['?', '#']) {
            return Err(IssuerSettingsError::Url { key: "url" });
        }
        let groups = match table.groups {
            None => BTreeMap::new(),
            Some(Groups::Irma(groups)) => groups,
            Some(Groups::Claim(_)) => {
                return Err(invalid("groups", "a table such as { GROUP = \"CREDENTIAL\" }"));
            }
        };
        if !groups.keys().all(|group| cmtp_codec::team::check_group(group).is_ok()) {
            return Err(invalid("groups", "names from A-Z, a-z, 0-9 and . _ -"));
        }
        // An attribute without a value would put a holder of over18 = "No" into the group.
        let is_group = |id: &IrmaId| id.attribute.is_some() == id.value.is_some();
        let is_attribute = |id: &IrmaId| id.attribute.is_some() && id.value.is_none();
        let settings = Self {
            name: table.name,
            url: check_text("url", url)?.trim_end_matches('/').to_owned(),
            iss: table.iss,
            key: required("key", table.key)?,
            requestor: check_text("requestor", required("requestor", table.requestor)?)?,
            secret_file: required("secret-file", table.secret_file)?,
            groups: parse_all(groups, is_group).ok_or_else(|| invalid("groups", GROUP_FORM))?,
            attributes: parse_all(table.attributes, is_attribute)
                .ok_or_else(|| invalid("attributes", ATTRIBUTE_FORM))?,
            irrevocable: table.irrevocable.unwrap_or_default(),
            grant_seconds: table.grant_seconds.unwrap_or(GRANT_SECONDS),
        };
        settings.check()?;
        Ok(settings)
    }

    fn check(&self) -> Result<(), IssuerSettingsError> {
        if !(1..=IDS_MAX).contains(&self.ids().count()) {
            return Err(invalid("groups and attributes", "1 to 16 entries in total"));
        }
        let values: Vec<_> = self.ids().filter(|id| id.value.is_some()).collect();
        if values.iter().any(|a| values.iter().any(|b| a.id() == b.id() && a.value != b.value)) {
            let expected = "one value per attribute, because a login must prove every group; use \
                            a second [[issuer]] for an alternative";
            return Err(invalid("groups", expected));
        }
        if self.grant_seconds == 0 {
            return Err(invalid("grant-seconds", "1 or more"));
        }
        Ok(())
    }

    pub(super) fn to_table(&self) -> IssuerTable {
        let texts = |ids: &BTreeMap<String, IrmaId>| {
            ids.iter().map(|(name, id)| (name.clone(), id.to_string())).collect()
        };
        IssuerTable {
            name: self.name.clone(),
            kind: Some("irma".to_owned()),
            iss: self.iss.clone(),
            url: Some(self.url.clone()),
            key: Some(self.key.clone()),
            requestor: Some(self.requestor.clone()),
            secret_file: Some(self.secret_file.clone()),
            irrevocable: Some(self.irrevocable.clone()).filter(|it| !it.is_empty()),
            grant_seconds: Some(self.grant_seconds),
            groups: Some(Groups::Irma(texts(&self.groups))),
            attributes: texts(&self.attributes),
            ..IssuerTable::default()
        }
    }
}

impl IrmaId {
    /// Returns the ID of the attribute or, without one, of the credential.
    pub(crate) fn id(&self) -> String {
        let credential = &self.credential;
        self.attribute
            .as_ref()
            .map_or_else(|| credential.clone(), |it| format!("{credential}.{it}"))
    }

    fn parse(text: &str) -> Option<Self> {
        let (id, value) = text.split_once('=').map_or((text, None), |(id, it)| (id, Some(it)));
        let is_part = |part: &&str| {
            !part.is_empty()
                && part.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
        };
        let parts: Vec<_> = id.split('.').collect();
        let is_valid = text.len() <= ID_MAX
            && (3..=4).contains(&parts.len())
            && parts.iter().all(is_part)
            && value != Some("");
        is_valid.then(|| Self {
            credential: parts[..3].join("."),
            attribute: parts.get(3).map(|it| (*it).to_owned()),
            value: value.map(str::to_owned),
        })
    }
}

impl fmt::Display for IrmaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id())?;
        if let Some(value) = &self.value {
            write!(f, "={value}")?;
        }
        Ok(())
    }
}

fn parse_all(
    texts: BTreeMap<String, String>,
    is_allowed: impl Fn(&IrmaId) -> bool,
) -> Option<BTreeMap<String, IrmaId>> {
    let parse =
        |(name, text): (String, String)| Some((name, IrmaId::parse(&text).filter(&is_allowed)?));
    texts.into_iter().map(parse).collect()
}

const fn invalid(key: &'static str, expected: &'static str) -> IssuerSettingsError {
    IssuerSettingsError::Value { key, expected }
}

const GROUP_FORM: &str = "\"SCHEME.ISSUER.CREDENTIAL\" or \
                          \"SCHEME.ISSUER.CREDENTIAL.ATTRIBUTE=VALUE\", of at most 128 bytes";
const ATTRIBUTE_FORM: &str = "\"SCHEME.ISSUER.CREDENTIAL.ATTRIBUTE\", of at most 128 bytes";
/// With `ID_MAX`, this keeps a signed request near 4 kB, and a result below `outside-token-max`.
const IDS_MAX: usize = 16;
const ID_MAX: usize = 128;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use crate::config::Config;

    const TABLE: &str = "[[issuer]]\nname = \"yivi\"\nkind = \"irma\"\nurl = \"https://irma.example/\"\n\
                         iss = \"irma\"\nkey = \"a.pem\"\nrequestor = \"node\"\nsecret-file = \"a.key\"\n";

    #[test]
    fn the_journalled_form_reads_back() {
        let more = "groups = { a = \"s.i.card\", b = \"s.i.card.level=A=B\" }\nattributes = { id = \"s.i.card.id\" }";
        let config = Config::from_toml(&format!("{TABLE}{more}")).unwrap();
        assert_eq!(config.irma[0].groups["b"].value.as_deref(), Some("A=B"));
        assert_eq!(Config::from_toml(&config.to_toml()).unwrap().irma, config.irma);
    }

    #[test]
    fn errors_name_the_key_and_the_fix() {
        let card = format!("{TABLE}groups = {{ a = \"s.i.card\" }}\n");
        for (text, expected) in [
            (TABLE.to_owned(), "1 to 16 entries"),
            (card.replace("s.i.card", "s.i.card.over18"), "ATTRIBUTE=VALUE"),
            (
                card.replace("\"s.i.card\"", "\"s.i.c.a=1\", b = \"s.i.c.a=2\""),
                "one value per attribute",
            ),
            (format!("{card}attributes = {{ a = \"s.i.card\" }}"), "CREDENTIAL.ATTRIBUTE\""),
            (card.replace("https:", "http:"), "url: expected https://"),
            (card.replace("kind = \"irma\"\n", ""), "url applies only to kind = \"irma\""),
            (format!("{card}jwks = \"a\""), "jwks applies only to kind = \"oidc\""),
            (card.replace("requestor = \"node\"\n", ""), "missing field `requestor`"),
            (card.repeat(2), "the same name"),
        ] {
            let error = Config::from_toml(&text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
