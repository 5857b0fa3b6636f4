//! `cmtp verify --asked`: checks that an exchange belongs to the request that the user expects.

use anyhow::{Context, ensure};
use clap::Args;
use cmtp_client::https::HttpsUrl;
use cmtp_client::{Home, HomeError, KnownPeers, PeerRef, text};
use cmtp_codec::http::{Door, header_name};
use cmtp_codec::{Message, PublicKey};
use cmtp_spec::{FieldIndex, limits};
use cmtp_view::{
    Asked, ExpectedBody, ExpectedHeader, HttpRequest, Mismatch, ResponseMatch, printable,
};
use uuid::Uuid;

use crate::commands::verify::expected_body;
use crate::input::read_data;
use crate::{header, http, unlocked};

/// The options that describe the expected request.
#[derive(Args)]
pub(super) struct ExpectedRequest {
    /// The target that you called, such as 0xS:echo or '0xS:orders?page=2', or an API with its
    /// path, such as 'orders/v1/orders?page=2', or the https:// URL that you called. In @bank/0xS:rates, the name must be pinned in
    /// CMTP_HOME/known_peers, or else means --peer. A response to any other request exits 4.
    #[arg(long, value_name = "TARGET", value_parser = AskedOption::parse)]
    asked: Option<AskedOption>,
    /// The HTTP method that you used [default: GET; POST for a write, or for a path with a body]
    #[arg(short = 'X', long, requires = "asked", value_parser = http::method)]
    method: Option<String>,
    /// The body that you sent: text, @FILE, or @- for standard input [default: no body]
    #[arg(short, long, value_name = "TEXT", requires = "asked", allow_hyphen_values = true)]
    data: Option<String>,
    /// A file of any size with the body that you sent, or - for standard input. It also works on
    /// its own. Exits 4 if the body differs, or if the upload did not end.
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    body: Option<String>,
    /// A file with the body of the response that you received, or - for standard input. It may be
    /// compressed or not. Exits 4 if the body differs, and 5 if it can't be compared.
    #[arg(long, value_name = "FILE")]
    response: Option<String>,
    /// The request's message id, or its Idempotency-Key at a door without --for. An older response to the same request exits 4.
    #[arg(long, value_name = "UUID", requires = "asked")]
    id: Option<Uuid>,
    /// A field or HTTP header of the request, such as 'x-tenant: 7'; may be repeated. Name all
    /// except accept, journal, trace-parent, secret headers and the content-type that curl -d adds.
    /// For an API, host, user-agent, accept-encoding, accept-language, sec-fetch-* and traceparent
    /// are optional too.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", requires = "asked", value_parser = parse_header)]
    headers: Vec<ExpectedHeader>,
    /// The caller's DID [default: any of your personas, if you have an identity and the caller has signed]
    #[arg(long, value_name = "DID", requires = "asked", value_parser = text::did)]
    by: Option<PublicKey>,
}

/// The value of `--asked`.
#[derive(Clone)]
struct AskedOption {
    peer: Option<PeerRef>,
    target: Asked,
    /// The URL, in place of `target`.
    url: Option<HttpsUrl>,
    /// `target` with the escapes that a door to an `https://` URL adds.
    as_sent: Option<Asked>,
}

/// An [`ExpectedRequest`] with its files loaded, which can check any number of exchanges.
pub(super) struct RequestMatcher<'a> {
    expected: &'a ExpectedRequest,
    body: Option<ExpectedBody>,
    response: Option<ExpectedBody>,
    callers: Vec<PublicKey>,
    /// The value of `--peer`.
    peer: Option<PublicKey>,
}

impl ExpectedRequest {
    /// Returns the number of options that read standard input.
    pub(super) fn stdin_readers(&self) -> usize {
        let options = [(&self.body, "-"), (&self.data, "@-"), (&self.response, "-")];
        options.iter().filter(|(value, stdin)| value.as_deref() == Some(*stdin)).count()
    }

    /// Returns `None` without `--asked`, `--body` and `--response`.
    pub(super) fn read(
        &self,
        peer: Option<PublicKey>,
    ) -> anyhow::Result<Option<RequestMatcher<'_>>> {
        let read = |option, path: &Option<String>| {
            path.as_deref().map(|it| expected_body::read(option, it)).transpose()
        };
        let file = read("--body", &self.body)?;
        let response = read("--response", &self.response)?;
        let Some(asked) = &self.asked else {
            let matcher =
                RequestMatcher { expected: self, body: file, response, callers: Vec::new(), peer };
            return Ok(file.or(response).and(Some(matcher)));
        };
        for header in &self.headers {
            header.field(asked.peer.is_none() && asked.target.has_path()).context("invalid -H")?;
        }
        let body = self.data.as_deref().map(|data| read_data(data, limits::BODY_CEILING));
        let callers = match self.by {
            Some(by) => vec![by],
            None => own_personas()?,
        };
        let body = body.transpose()?.as_deref().map(ExpectedBody::of).or(file);
        Ok(Some(RequestMatcher { expected: self, body, response, callers, peer }))
    }
}

impl AskedOption {
    fn parse(text: &str) -> anyhow::Result<Self> {
        if HttpsUrl::has_scheme(text) {
            let url = text.parse()?;
            return Ok(Self {
                peer: None,
                target: at_api("api", &url)?,
                url: Some(url),
                as_sent: None,
            });
        }
        let (peer, text) = PeerRef::split(text)?;
        let as_sent = text.split_once('/').filter(|_| peer.is_none()).and_then(|(api, rest)| {
            at_api(api, &format!("https://host/{rest}").parse().ok()?).ok()
        });
        let target = Asked::parse(text).or_else(|error| as_sent.clone().ok_or(error))?;
        Ok(Self { peer, target, url: None, as_sent })
    }

    /// Replaces `@peer/` with the peer's key. A name is the one pinned for the node that the request
    /// addresses, or else means `fallback`.
    fn resolve(&self, message: &Message, fallback: Option<PublicKey>) -> anyhow::Result<Asked> {
        if let Some((url, origin)) = self.url.as_ref().zip(message.origin()) {
            let request = HttpRequest::of(message).context("the request was not for a URL")?;
            let host = origin.fields().find(|it| header_name(it) == Some("host"));
            let host = host.map(|it| String::from_utf8_lossy(&it.value)).unwrap_or_default();
            // A node may have several APIs with the same paths.
            let scheme = if url.origin().starts_with("https") { "https" } else { "http" };
            let called = format!("{scheme}://{host}").parse::<HttpsUrl>().ok();
            ensure!(
                called.is_some_and(|it| it.origin() == url.origin()),
                "the request does not have this host; if a proxy has replaced it, pass: --asked {}",
                quoted(&format!("{}{}", request.api, request.path_and_query()))
            );
            return at_api(request.api, url);
        }
        let key = match (&self.peer, message.origin()) {
            // No target matches a withheld request.
            (None, _) | (_, None) => return Ok(self.target.clone()),
            (Some(PeerRef::Key(key)), _) => *key,
            (Some(PeerRef::Name(name)), Some(origin)) => {
                let known =
                    Home::from_env().map(|home| KnownPeers::in_home(&home)).unwrap_or_default();
                let node = origin.key(FieldIndex::AUDIENCE).context("the request names no node")?;
                known.lookup(&node, name)?.or(fallback).with_context(|| {
                    format!("the peer {name} of this node is unknown; pass its DID with --peer")
                })?
            }
        };
        Ok(self.target.at_peer(key)?)
    }
}

impl RequestMatcher<'_> {
    /// Compares a verified exchange with the expected request. The error names the difference.
    pub(super) fn check(&self, message: &Message) -> Result<(), Mismatch> {
        self.check_request(message)?;
        self.response.map(|it| it.check_response(message)).transpose().map(drop)
    }

    /// Returns the reason that `--response` could not be compared, if there is one.
    pub(super) fn uncompared(&self, message: &Message) -> Option<String> {
        match self.response?.check_response(message) {
            Ok(ResponseMatch::NotCompared(cause)) => Some(cause),
            _ => None,
        }
    }

    fn check_request(&self, message: &Message) -> Result<(), Mismatch> {
        let Some(asked) = &self.expected.asked else {
            return match self.body {
                Some(body) => body.check(message),
                None => Ok(()),
            };
        };
        let resolved = asked.resolve(message, self.peer);
        let resolved = resolved.map_err(|error| Mismatch::Other(format!("{error:#}")))?;
        // The key of a listener or a shared door is never that of its user.
        let is_signed = self.expected.by.is_some() || Door::of(&message.links).is_none();
        let expected = cmtp_view::ExpectedRequest {
            asked: &resolved,
            method: self.expected.method.as_deref(),
            body: self.body,
            headers: &self.expected.headers,
            id: self.expected.id.map(Uuid::into_bytes),
            callers: if is_signed { &self.callers } else { &[] },
        };
        let is_as_sent =
            |asked| cmtp_view::ExpectedRequest { asked, ..expected }.check_message(message).is_ok();
        expected.check_message(message).or_else(|mismatch| {
            asked.as_sent.as_ref().is_some_and(is_as_sent).then_some(()).ok_or(mismatch)
        })
    }

    /// Returns the lines that confirm `--body` and `--response`.
    pub(super) fn confirmations(&self, message: &Message) -> Vec<String> {
        let name =
            |file: &String| if file == "-" { "standard input".to_owned() } else { printable(file) };
        let request = self
            .expected
            .body
            .as_ref()
            .map(|it| format!("the request's body matches {}", name(it)));
        let compared = self.response.and_then(|it| it.check_response(message).ok());
        let response =
            self.expected.response.as_ref().map(name).zip(compared).map(|(name, it)| match it {
                ResponseMatch::Equal => format!("the response's body matches {name}"),
                ResponseMatch::StartOfCut => {
                    format!("the response's body begins with {name}, and has more before its cut")
                }
                _ => format!("the response's body was not compared with {name}"),
            });
        request.into_iter().chain(response).collect()
    }
}

/// Returns the path and the query of `url` at the API `name`.
fn at_api(name: &str, url: &HttpsUrl) -> anyhow::Result<Asked> {
    let query = url.query().map(|it| format!("?{it}")).unwrap_or_default();
    Ok(Asked::parse(&format!("{name}{}{query}", url.path()))?)
}

fn parse_header(text: &str) -> anyhow::Result<ExpectedHeader> {
    let (name, value) = header::split(text)?;
    // An HTTP header may have the name of one of CMTP's own fields, with any value.
    let value = header::unquoted(&name, value).unwrap_or(value).to_owned();
    Ok(ExpectedHeader { name, value })
}

/// Adds the options that would make the exchange match.
pub(super) fn with_advice(mismatch: &Mismatch) -> String {
    match mismatch {
        Mismatch::HttpRequest { method, asked, .. } => format!(
            "{mismatch}; if that is expected, pass: -X {} --asked {}",
            quoted(method),
            quoted(asked)
        ),
        Mismatch::MoreFields { noun, fields } => {
            let options: Vec<_> = fields.iter().map(|it| format!("-H {}", quoted(it))).collect();
            format!("the request had more {noun}s; if they are yours, add: {}", options.join(" "))
        }
        Mismatch::SecretHeader(_) => format!("{mismatch}; remove this -H"),
        Mismatch::Caller(caller) => format!("{mismatch}; if that is expected, pass: --by {caller}"),
        Mismatch::Field(_) | Mismatch::Withheld(_) | Mismatch::Other(_) => mismatch.to_string(),
    }
}

/// Escapes text from a file, and quotes it for a shell if necessary.
fn quoted(text: &str) -> String {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        true => text.to_owned(),
        false => format!("'{}'", printable(text).replace('\'', r"'\''")),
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
