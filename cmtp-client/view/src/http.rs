//! The HTTP request in an exchange. See `cmtp-spec/spec/26-http.md`.

use std::fmt;

use cmtp_codec::http::Secrets;
use cmtp_codec::{Fqmn, Layer, Link, Message, Private};
use cmtp_spec::{FieldIndex, Status, Step, binding};

use crate::value::printable;

/// A request to an API route. It is displayed as `GET /v1/orders?page=2`, safe for a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpRequest<'a> {
    /// The method.
    pub method: &'a str,
    /// The path, as it was sent.
    pub path: &'a str,
    /// The query, without its `?`.
    pub query: Option<&'a str>,
    /// Whether the query is missing and a field is withheld, which could be the query.
    pub may_hide_query: bool,
}

impl<'a> HttpRequest<'a> {
    /// Returns the request of an exchange with an API route, or `None` for any other exchange.
    pub fn of(message: &'a Message) -> Option<Self> {
        let request = Self::of_origin(message.origin()?)?;
        // Older nodes ignore `http-path`, and may have served something else.
        let is_honored = match message.links.iter().find_map(subject) {
            Some(subject) => subject.ends_with(&format!(" {} {}", request.method, request.path)),
            None => {
                let is_dispatched = message.links.iter().any(|it| it.step() == Step::DISPATCH);
                is_dispatched || message.status() >= Status::BAD_REQUEST
            }
        };
        is_honored.then_some(request)
    }

    /// Returns the request that an origin describes, or `None` if it shows no `http-path`.
    pub fn of_origin(origin: &'a Layer) -> Option<Self> {
        let path = origin.literal(binding::HTTP_PATH)?;
        let method = origin.literal(binding::HTTP_METHOD).unwrap_or_else(|| {
            let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
            if Fqmn::parse_target(target).is_ok_and(|it| it.is_write()) { "POST" } else { "GET" }
        });
        let query = origin.literal(binding::HTTP_QUERY);
        let withholds = origin.private.iter().any(|it| matches!(it, Private::Withheld(_)));
        Some(Self { method, path, query, may_hide_query: withholds && query.is_none() })
    }

    /// Returns the path with its query. It is not escaped.
    pub fn path_and_query(&self) -> String {
        match self.query {
            Some(query) => format!("{}?{query}", self.path),
            None => self.path.to_owned(),
        }
    }
}

impl fmt::Display for HttpRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", printable(self.method), printable(&self.path_and_query()))?;
        if self.may_hide_query { f.write_str(" (a query may be withheld)") } else { Ok(()) }
    }
}

/// The names of the secret headers of an exchange. Their values are not part of the evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretNames<'a> {
    /// Those of the request.
    pub request: Vec<&'a str>,
    /// Those of the response.
    pub response: Vec<&'a str>,
}

impl<'a> SecretNames<'a> {
    /// Collects the names from the origin and the serve layer.
    pub fn of(message: &'a Message) -> Self {
        let named_at = |step| {
            let layers = message.links.iter().filter_map(Link::layer);
            layers.filter(|layer| layer.step == step).flat_map(Secrets::named_by).collect()
        };
        Self { request: named_at(Step::ORIGIN), response: named_at(Step::SERVE) }
    }

    /// Lists the names on one line that is safe for a terminal, or returns `None` if there are
    /// none.
    pub fn text(&self) -> Option<String> {
        let sides = [(&self.request, "request"), (&self.response, "response")];
        let sides = sides.into_iter().filter(|(names, _)| !names.is_empty());
        let sides = sides.map(|(names, side)| format!("{} ({side})", printable(&names.join(", "))));
        Some(sides.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
    }
}

/// Returns whether a layer shows that the request was passed to an HTTP service.
pub fn is_http_dispatch(link: &Link) -> bool {
    // The subject is the pattern, the method and the path. A NATS subject has no spaces.
    subject(link).is_some_and(|subject| subject.contains(' '))
}

fn subject(link: &Link) -> Option<&str> {
    link.layer().filter(|layer| layer.step == Step::DISPATCH)?.text(FieldIndex::SUBJECT)
}
