//! `cmtp verify --asked`: checks that an exchange belongs to the request that the user expects.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use cmtp_client::{Home, HomeError, text};
use cmtp_codec::{Body, Field, Fqmn, Layer, Link, Private, PublicKey, Replay};
use cmtp_spec::{FieldIndex, LayerFlags, binding, limits};
use uuid::Uuid;

use crate::{header, terminal, unlocked};

/// The options that describe the expected request.
#[derive(Args)]
pub(super) struct ExpectedRequest {
    /// The target that you called, such as 0xS:echo. A response to any other request exits 4.
    #[arg(long, value_name = "TARGET", value_parser = Fqmn::from_sugar)]
    asked: Option<Fqmn>,
    /// The body that you sent: text, @FILE, or @- for standard input [default: no body]
    #[arg(short, long, value_name = "TEXT", requires = "asked", allow_hyphen_values = true)]
    data: Option<String>,
    /// The request's message id or Idempotency-Key. An older response to the same request exits 4.
    #[arg(long, value_name = "UUID", requires = "asked")]
    id: Option<Uuid>,
    /// A field of the request, such as 'http-query: page=2'; may be repeated. Name every field
    /// except accept, journal, trace-parent, the default http-method (GET or POST) and the
    /// content-type that curl -d adds.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", requires = "asked", value_parser = header::field)]
    fields: Vec<Field>,
    /// The caller's DID [default: any of your personas, if you have an identity]
    #[arg(long, value_name = "DID", requires = "asked", value_parser = text::did)]
    by: Option<PublicKey>,
}

/// An [`ExpectedRequest`] with its files loaded, which can check any number of exchanges.
pub(super) struct RequestMatcher<'a> {
    expected: &'a ExpectedRequest,
    target: &'a Fqmn,
    body: Option<Vec<u8>>,
    callers: Vec<PublicKey>,
}

impl ExpectedRequest {
    /// Returns `None` without `--asked`.
    pub(super) fn read(&self) -> anyhow::Result<Option<RequestMatcher<'_>>> {
        let Some(target) = &self.asked else { return Ok(None) };
        let body = self.data.as_deref().map(|data| match data.strip_prefix('@') {
            Some("-") => terminal::read_in(limits::BODY_CEILING),
            Some(path) => terminal::read_file(path, limits::BODY_CEILING),
            None => Ok(data.as_bytes().to_vec()),
        });
        let callers = match self.by {
            Some(by) => vec![by],
            None => own_personas()?,
        };
        Ok(Some(RequestMatcher { expected: self, target, body: body.transpose()?, callers }))
    }
}

impl RequestMatcher<'_> {
    /// Compares a verified exchange with the expected request. The error names the difference.
    pub(super) fn check(&self, replay: &Replay) -> anyhow::Result<()> {
        let origin = replay.message.links.first().and_then(Link::layer);
        let origin = origin.ok_or_else(|| anyhow!("the file withholds the request"))?;
        let shown = |text: &str| terminal::printable(text);
        let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
        ensure!(target == self.target.target(), "the request was for {}", shown(target));
        // A withheld field has no name, so it could be any field.
        let is_withheld = origin.private.iter().any(|it| matches!(it, Private::Withheld(_)));
        ensure!(!is_withheld, "the file withholds a field of the request");
        ensure!(!origin.has(LayerFlags::BODY_UNREAD), "the node did not read the request's body");
        if origin.text(FieldIndex::ARGS) != self.target.args() {
            let args = origin.text(FieldIndex::ARGS).map(shown);
            bail!("its arguments were {}", args.as_deref().unwrap_or("none"));
        }
        match (&origin.body, &self.body) {
            (Body::Withheld(_), _) => bail!("the file withholds the request's body"),
            (Body::Present { data, .. }, Some(body)) if data[..] == body[..] => {}
            (Body::Absent, None) => {}
            (Body::Absent, Some(_)) => bail!("the request had no body"),
            (Body::Present { data, .. }, _) => {
                bail!("the request had a different body ({} bytes)", data.len())
            }
        }
        self.check_fields(origin)?;
        let id = Uuid::from_bytes(origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default());
        if self.expected.id.is_some_and(|asked| asked != id) {
            bail!("it responds to a different request, with the id {id}");
        }
        ensure!(
            self.callers.is_empty() || self.callers.contains(&origin.actor),
            "the caller was {}; if that is expected, pass: --by {0}",
            origin.actor
        );
        Ok(())
    }

    /// Compares the request's fields with those given by `-H`, in both directions.
    fn check_fields(&self, origin: &Layer) -> anyhow::Result<()> {
        let (named, sent) = (by_name(&self.expected.fields), by_name(origin.fields()));
        if let Some((name, _)) = named.iter().find(|(name, fields)| sent.get(*name) != Some(fields))
        {
            bail!("the field {name} differs");
        }
        let unnamed = sent.iter().filter(|(name, _)| !named.contains_key(*name));
        let unnamed = unnamed.flat_map(|(_, fields)| fields).filter(|it| !self.is_implied(it));
        let options: Vec<_> = unnamed.map(|it| format!("-H '{}'", header::typed(it))).collect();
        ensure!(
            options.is_empty(),
            "the request had more fields; if they are yours, add: {}",
            terminal::printable(&options.join(" "))
        );
        Ok(())
    }

    /// Whether a request may have this field without `-H` naming it.
    fn is_implied(&self, field: &Field) -> bool {
        let method = if self.target.is_write() { "POST" } else { "GET" };
        match field.name.index() {
            Some(FieldIndex::CONTENT_TYPE) => self.body.is_some() && field.value == CURL_DATA,
            Some(index) => IMPLIED.contains(&index),
            None => field.name.as_str() == binding::HTTP_METHOD && field.value == method,
        }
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

fn own_personas() -> anyhow::Result<Vec<PublicKey>> {
    let home = match Home::from_env() {
        Err(HomeError::Nowhere) => return Ok(Vec::new()),
        home => home?,
    };
    let keys = unlocked::persona_keys(&home)?;
    Ok(keys.iter().flat_map(|keys| keys.personas()).map(|persona| persona.did()).collect())
}

/// Fields that do not affect the request's meaning, or that [`RequestMatcher::check`] compares
/// separately.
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
/// The default content type of `curl --data`.
const CURL_DATA: &str = "application/x-www-form-urlencoded";
