//! `cmtp verify --asked`: checks that an exchange belongs to the request that the user expects.

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use cmtp_client::{Home, HomeError, text};
use cmtp_codec::{Body, Field, Link, Private, PublicKey, Replay};
use cmtp_spec::{FieldIndex, LayerFlags, binding, limits};
use cmtp_view::HttpRequest;
use uuid::Uuid;

use crate::commands::verify::asked::{Asked, Meaning};
use crate::commands::verify::expected_fields::{ExpectedFields, HeaderOption, other_request};
use crate::{http, terminal, unlocked};

/// The options that describe the expected request.
#[derive(Args)]
pub(super) struct ExpectedRequest {
    /// The target that you called, such as 0xS:echo or '0xS:orders?page=2', or an API with its
    /// path, such as 'orders/v1/orders?page=2'. In @bank/0xS:rates, the name must be pinned in
    /// CMTP_HOME/known_peers, or else means --peer. A response to any other request exits 4.
    #[arg(long, value_name = "TARGET", value_parser = Asked::parse)]
    asked: Option<Asked>,
    /// The HTTP method that you used [default: GET; POST for a write, or for a path with --data]
    #[arg(short = 'X', long, requires = "asked", value_parser = http::method)]
    method: Option<String>,
    /// The body that you sent: text, @FILE, or @- for standard input [default: no body]
    #[arg(short, long, value_name = "TEXT", requires = "asked", allow_hyphen_values = true)]
    data: Option<String>,
    /// The request's message id or Idempotency-Key. An older response to the same request exits 4.
    #[arg(long, value_name = "UUID", requires = "asked")]
    id: Option<Uuid>,
    /// A field or HTTP header of the request, such as 'x-tenant: 7'; may be repeated. Name all
    /// except accept, journal, trace-parent, secret headers and the content-type that curl -d adds.
    /// For an API, host, user-agent, accept-encoding, accept-language, sec-fetch-* and traceparent
    /// are optional too.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", requires = "asked", value_parser = HeaderOption::parse)]
    headers: Vec<HeaderOption>,
    /// The caller's DID [default: any of your personas, if you have an identity]
    #[arg(long, value_name = "DID", requires = "asked", value_parser = text::did)]
    by: Option<PublicKey>,
}

/// An [`ExpectedRequest`] with its files loaded, which can check any number of exchanges.
pub(super) struct RequestMatcher<'a> {
    expected: &'a ExpectedRequest,
    asked: &'a Asked,
    body: Option<Vec<u8>>,
    callers: Vec<PublicKey>,
    /// The value of `--peer`.
    peer: Option<PublicKey>,
}

impl ExpectedRequest {
    /// Returns `None` without `--asked`.
    pub(super) fn read(
        &self,
        peer: Option<PublicKey>,
    ) -> anyhow::Result<Option<RequestMatcher<'_>>> {
        let Some(asked) = &self.asked else { return Ok(None) };
        for header in &self.headers {
            header.field(asked.has_path()).context("invalid -H")?;
        }
        let body = self.data.as_deref().map(|data| match data.strip_prefix('@') {
            Some("-") => terminal::read_in(limits::BODY_CEILING),
            Some(path) => terminal::read_file(path, limits::BODY_CEILING),
            None => Ok(data.as_bytes().to_vec()),
        });
        let callers = match self.by {
            Some(by) => vec![by],
            None => own_personas()?,
        };
        Ok(Some(RequestMatcher { expected: self, asked, body: body.transpose()?, callers, peer }))
    }
}

impl RequestMatcher<'_> {
    /// Compares a verified exchange with the expected request. The error names the difference.
    pub(super) fn check(&self, replay: &Replay) -> anyhow::Result<()> {
        let origin = replay.message.links.first().and_then(Link::layer);
        let origin = origin.ok_or_else(|| anyhow!("the file withholds the request"))?;
        let shown = |text: &str| terminal::printable(text);
        // A withheld field has no name, so it could be any field.
        let is_withheld = origin.private.iter().any(|it| matches!(it, Private::Withheld(_)));
        ensure!(!is_withheld, "the file withholds a field of the request");
        let asked = self.asked.at_peer(origin, self.peer)?;
        let meaning = asked.meaning(&replay.message, self.path_method())?;
        let api = HttpRequest::of(&replay.message);
        let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
        match &api {
            _ if target == meaning.target.target() => {}
            Some(request) => return Err(other_request(request, origin)),
            None => bail!("the request was for {}", shown(target)),
        }
        let named = self.named_fields(&meaning, api.is_some())?;
        ensure!(!origin.has(LayerFlags::BODY_UNREAD), "the node did not read the request's body");
        if origin.text(FieldIndex::ARGS) != meaning.target.args() {
            let args = origin.text(FieldIndex::ARGS).map(shown);
            bail!("its arguments were {}", args.as_deref().unwrap_or("none"));
        }
        match (&origin.body, &self.body) {
            (Body::Withheld(_), _) => bail!("the file withholds the request's body"),
            (Body::Present { data, .. }, Some(body)) if data[..] == body[..] => {}
            (Body::Absent, None) => {}
            // HTTP does not distinguish an empty body from none.
            (Body::Absent, Some(body)) if body.is_empty() && api.is_some() => {}
            (Body::Absent, Some(_)) => bail!("the request had no body"),
            (Body::Present { data, .. }, _) => {
                bail!("the request had a different body ({} bytes)", data.len())
            }
        }
        let (target, has_body) = (&meaning.target, self.body.is_some());
        ExpectedFields { named, target, has_body, api }.check(origin)?;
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

    /// Returns the fields that the options name.
    fn named_fields(&self, meaning: &Meaning, is_api: bool) -> anyhow::Result<Vec<Field>> {
        let headers = self.expected.headers.iter().map(|header| header.field(is_api));
        let mut fields = headers.collect::<anyhow::Result<Vec<_>>>()?;
        let mut method = self.expected.method.as_deref();
        if let Some(path) = &meaning.path {
            fields.push(Field::new(binding::HTTP_PATH, path.clone())?);
            method = method.or(self.header_method().is_none().then(|| self.path_method()));
        }
        fields.extend(http::fields(method, meaning.query.as_deref())?);
        Ok(fields)
    }

    /// Returns the method to expect with the path of an API. The default is that of curl.
    fn path_method(&self) -> &str {
        let default = if self.body.is_some() { "POST" } else { "GET" };
        self.expected.method.as_deref().or(self.header_method()).unwrap_or(default)
    }

    fn header_method(&self) -> Option<&str> {
        self.expected.headers.iter().find_map(|header| header.value_of(binding::HTTP_METHOD))
    }
}

fn own_personas() -> anyhow::Result<Vec<PublicKey>> {
    let home = match Home::from_env() {
        Err(HomeError::Nowhere) => return Ok(Vec::new()),
        home => home?,
    };
    let keys = unlocked::persona_keys(&home)?;
    Ok(keys.iter().flat_map(|keys| keys.personas()).map(|persona| persona.did()).collect())
}
