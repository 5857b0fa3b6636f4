//! Compares the fields of a request with those that the user expects.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail, ensure};
use cmtp_codec::http::{Headers, Secrets, header_name};
use cmtp_codec::{Field, Fqmn, Layer, Name};
use cmtp_spec::{FieldIndex, binding};
use cmtp_view::HttpRequest;

use crate::header;
use crate::terminal::printable;

/// A `-H` option. It names a field, or an HTTP header if the file is of an API route.
#[derive(Clone)]
pub(super) struct HeaderOption {
    name: Name,
    value: String,
}

impl HeaderOption {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (name, value) = header::split(text)?;
        Ok(Self { name, value: value.to_owned() })
    }

    /// Returns the value if the option has this name.
    pub(super) fn value_of(&self, name: &str) -> Option<&str> {
        (self.name.as_str() == name).then_some(&self.value)
    }

    /// Returns the field that carries it.
    pub(super) fn field(&self, is_api: bool) -> anyhow::Result<Field> {
        if !is_api || REQUEST_LINE.contains(&self.name.as_str()) {
            return header::encoded(&self.name, &self.value);
        }
        // [HTP-20] Some headers travel under another name.
        let mut headers = Headers::default();
        headers.push(self.name.as_str(), self.value.as_bytes())?;
        headers.fields.pop().ok_or_else(|| anyhow!("{} is not a header", self.name))
    }
}

/// The fields to expect in one file.
pub(super) struct ExpectedFields<'a> {
    /// The fields that the options name.
    pub(super) named: Vec<Field>,
    pub(super) target: &'a Fqmn,
    pub(super) has_body: bool,
    /// The file's request, if it is of an API route.
    pub(super) api: Option<HttpRequest<'a>>,
}

impl ExpectedFields<'_> {
    /// Compares the named fields with those of `origin`, in both directions.
    pub(super) fn check(&self, origin: &Layer) -> anyhow::Result<()> {
        let default_method = Field::new(binding::HTTP_METHOD, self.default_method())?;
        let (named, mut sent) = (by_name(&self.named), by_name(origin.fields()));
        sent.entry(binding::HTTP_METHOD).or_insert_with(|| vec![&default_method]);
        let unnamed = sent.iter().filter(|(name, _)| !named.contains_key(*name));
        let unnamed = unnamed.flat_map(|(_, fields)| fields).filter(|it| !self.is_implied(it));
        let unnamed: Vec<&Field> = unnamed.copied().collect();
        let different = named.iter().filter(|(name, fields)| sent.get(*name) != Some(fields));
        let different: Vec<&Field> = different.flat_map(|(_, fields)| fields).copied().collect();
        if let Some(request) = &self.api
            && different.iter().chain(&unnamed).any(|it| REQUEST_LINE.contains(&it.name.as_str()))
        {
            return Err(other_request(request, origin));
        }
        if let Some(field) = different.first() {
            let name = self.http_name(field).unwrap_or(field.name.as_str());
            ensure!(
                Secrets::named_by(origin).all(|secret| secret != name),
                "the header {name} was sent, but its value is not part of the evidence; remove \
                 this -H"
            );
            bail!("the {} {name} differs", self.noun());
        }
        let options: Vec<_> = unnamed.iter().map(|field| self.option(field)).collect();
        ensure!(
            options.is_empty(),
            "the request had more {}s; if they are yours, add: {}",
            self.noun(),
            options.join(" ")
        );
        Ok(())
    }

    /// Whether a request may have this field without an option that names it.
    fn is_implied(&self, field: &Field) -> bool {
        let is_automatic = |name: &str| AUTOMATIC.contains(&name) || name.starts_with("sec-fetch-");
        if self.http_name(field).is_some_and(is_automatic) {
            return true;
        }
        match (field.name.index(), field.name.as_str()) {
            (Some(FieldIndex::CONTENT_TYPE), _) => self.has_body && field.value == CURL_DATA,
            (Some(index), _) => IMPLIED.contains(&index),
            (None, binding::HTTP_METHOD) => field.value == self.default_method(),
            (None, binding::HTTP_PATH) => {
                self.api.is_some() && plain_path(self.target).is_some_and(|it| field.value == it)
            }
            // A door adds these, and the verdict names its user.
            (None, name) => {
                [binding::HTTP_SECRETS, binding::HTTP_SCHEME, binding::DOOR_USER].contains(&name)
            }
        }
    }

    /// Returns the option that names a field, safe to paste into a shell.
    fn option(&self, field: &Field) -> String {
        let text = match self.http_name(field) {
            Some(name) => format!("{name}: {}", String::from_utf8_lossy(&field.value)),
            None => header::typed(field),
        };
        format!("-H {}", quoted(&text))
    }

    fn http_name<'f>(&self, field: &'f Field) -> Option<&'f str> {
        self.api.and(header_name(field))
    }

    fn default_method(&self) -> &'static str {
        if self.target.is_write() { "POST" } else { "GET" }
    }

    const fn noun(&self) -> &'static str {
        if self.api.is_some() { "header" } else { "field" }
    }
}

/// Returns the error for a request to an API that has another method, path or query.
pub(super) fn other_request(request: &HttpRequest<'_>, origin: &Layer) -> anyhow::Error {
    let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
    let api = target.split(':').nth(1).unwrap_or_default();
    anyhow!(
        "the request was {request}; if that is expected, pass: -X {} --asked {}",
        quoted(request.method),
        quoted(&format!("{api}{}", request.path_and_query()))
    )
}

/// Returns the path that a target of an API spells, unless that needs any escapes.
fn plain_path(target: &Fqmn) -> Option<String> {
    let segments: Vec<_> = target.target().split(':').skip(2).collect();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    segments.iter().all(|it| it.bytes().all(is_plain)).then(|| format!("/{}", segments.join("/")))
}

/// Escapes text from a file, and quotes it for a shell if necessary.
fn quoted(text: &str) -> String {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        true => text.to_owned(),
        false => format!("'{}'", printable(text).replace('\'', r"'\''")),
    }
}

/// Groups fields by name. Those of one name keep their order.
fn by_name<'a>(fields: impl IntoIterator<Item = &'a Field>) -> BTreeMap<&'a str, Vec<&'a Field>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for field in fields {
        groups.entry(field.name.as_str()).or_default().push(field);
    }
    groups
}

const REQUEST_LINE: [&str; 3] = [binding::HTTP_METHOD, binding::HTTP_PATH, binding::HTTP_QUERY];
/// Fields that do not affect the request's meaning, or that are compared separately.
const IMPLIED: [FieldIndex; 8] = [
    FieldIndex::TARGET,
    FieldIndex::ARGS,
    FieldIndex::MESSAGE_ID,
    FieldIndex::AUDIENCE,
    FieldIndex::NOT_AFTER,
    FieldIndex::JOURNAL,
    FieldIndex::ACCEPT,
    FieldIndex::TRACE_PARENT,
];
/// Headers that HTTP clients add by themselves, besides `sec-fetch-*`.
const AUTOMATIC: [&str; 6] =
    ["accept", "accept-encoding", "accept-language", "host", "traceparent", "user-agent"];
/// The default content type of `curl --data`.
const CURL_DATA: &str = "application/x-www-form-urlencoded";
