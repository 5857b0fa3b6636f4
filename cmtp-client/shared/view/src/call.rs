//! The description of a call that every command, page and export shows.

mod body;
mod caveats;

use std::fmt;

use cmtp_codec::http::{Door, DoorUser, header_name, is_dropped, is_service_error, served_literal};
use cmtp_codec::{Field, Layer, Link};
use cmtp_spec::{FieldIndex, Status, Step, binding};

pub use crate::call::body::{BodyRun, CallBody};
use crate::http::HttpRequest;
use crate::status::StatusText;
use crate::value::{self, printable};

/// Who sent which request, and what the response was. It is displayed as `acme POST /v1/orders 201`,
/// safe for a terminal.
///
/// [STO-13] A copy that withholds parts has a subset of the original's facts, and [`Call::withheld`]
/// says so. The layers are not verified here.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Call<'a> {
    /// The method, path and query, if the call was for an HTTP service.
    pub request: Option<HttpRequest<'a>>,
    /// The user that the HTTPS listener, a shared door or the API names. It is not escaped.
    pub user: Option<String>,
    /// The final status. That of a cut stream also has the status that began the response.
    pub status: StatusText,
    /// The status that the HTTP service sent. It is `None` for an error of the node.
    pub api_status: Option<Status>,
    links: &'a [Link],
}

/// A header of an HTTP message, or a field of another call. Text is not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallHeader {
    /// The name in lower case.
    pub name: String,
    /// The value.
    pub value: String,
    /// A clause that limits what the header shows.
    pub note: Option<&'static str>,
}

impl<'a> Call<'a> {
    /// Describes the layers of an exchange, which need not have ended.
    pub fn of(links: &'a [Link]) -> Self {
        let request = HttpRequest::of_links(links);
        // [RCP-20] Only `detail` tells a service's error from the node's.
        let is_services = |serve: &&Link| {
            serve.status() < Status::BAD_REQUEST || serve.layer().is_some_and(is_service_error)
        };
        let serve = links.iter().find(|link| link.step() == Step::SERVE);
        let serve = serve.filter(|_| request.is_some_and(|it| it.is_dispatched));
        Self {
            request,
            user: Door::of(links).and_then(|door| door.user_id().map(str::to_owned)),
            status: StatusText::of_call(links),
            api_status: serve.filter(is_services).map(Link::status),
            links,
        }
    }

    /// Returns the user without the prefix `api_key/`, unless it would then read as another user.
    pub fn short_user(&self) -> Option<&str> {
        let user = self.user.as_deref()?;
        let name = user.strip_prefix(DoorUser::API_KEY).and_then(|it| it.strip_prefix('/'));
        Some(
            name.filter(|it| !it.contains(['/', ':']) && *it != DoorUser::ANONYMOUS)
                .unwrap_or(user),
        )
    }

    /// Returns the request's HTTP headers, or the fields of another call.
    pub fn request_headers(&self) -> Vec<CallHeader> {
        let mut headers = self.headers(self.origin());
        // [HTP-34] A reader could take such a header for the word of a proxy.
        for header in
            headers.iter_mut().filter(|it| self.request.is_some() && is_dropped(&it.name, &[]))
        {
            header.note = Some("may not have reached the API");
        }
        headers
    }

    /// Returns the response's HTTP headers and trailers, or the fields of another call.
    pub fn response_headers(&self) -> Vec<CallHeader> {
        self.headers(self.response_links().filter_map(Link::layer))
    }

    /// Returns the node's explanation of its own error. It is not escaped.
    pub fn node_error(&self) -> Option<&'a str> {
        let layer = self.links.iter().rfind(|link| link.status() != Status::NONE)?.layer()?;
        let is_own = self.request.is_some() && layer.refuses() && !is_service_error(layer);
        layer.text(FieldIndex::DETAIL).filter(|_| is_own && layer.step != Step::SEGMENT)
    }

    /// [HTP-48] Returns the origin of another party's API, if the node says that the response is from
    /// there. It is not escaped.
    pub fn upstream(&self) -> Option<&'a str> {
        served_literal(self.links, binding::UPSTREAM_FIELD)
    }

    /// Returns a clause that names [`Call::upstream`] and who attests it. It is safe for a terminal.
    pub fn upstream_note(&self) -> Option<String> {
        let is_forwarded = self.links.iter().any(|link| link.step() == Step::FORWARD);
        let attester = if is_forwarded { "peer" } else { "node" };
        Some(format!("the {attester} says that {} answered", printable(self.upstream()?)))
    }

    /// [HTP-51] Returns the names of the request's headers that the API did not get, separated by commas.
    /// They are not escaped.
    pub fn replaced_headers(&self) -> Option<&'a str> {
        served_literal(self.links, binding::REPLACED_FIELD)
    }

    /// Returns a clause that names [`Call::replaced_headers`]. It is safe for a terminal.
    pub fn replaced_note(&self) -> Option<String> {
        let names = printable(self.replaced_headers()?).replace(',', ", ");
        Some(format!("the node replaced or removed these headers of the request: {names}"))
    }

    /// Returns the request's body, which is the input in a duplex call.
    pub fn request_body(&self) -> CallBody<'a> {
        CallBody::of_request(self.links)
    }

    /// Returns the response's body.
    pub fn response_body(&self) -> CallBody<'a> {
        CallBody::of_response(self.links)
    }

    /// Returns the method with the path and query, or else the target. It is safe for a terminal.
    pub(crate) fn request_line(&self) -> String {
        match (&self.request, self.origin().and_then(|it| it.text(FieldIndex::TARGET))) {
            (Some(it), _) => {
                format!("{} {}", printable(it.method), printable(&it.path_and_query()))
            }
            (None, Some(target)) => printable(target),
            (None, None) => "(request withheld)".to_owned(),
        }
    }

    fn origin(&self) -> Option<&'a Layer> {
        self.links.first().and_then(Link::layer)
    }

    /// Returns the layers with the response's body, and the one that rejected the request.
    fn response_links(&self) -> impl Iterator<Item = &'a Link> + use<'a> {
        let deciding = self.links.iter().rposition(|link| link.status() != Status::NONE);
        let links = self.links.iter().enumerate().skip(1);
        links
            .filter(move |(at, link)| link.is_of_response() || Some(*at) == deciding)
            .map(|(_, link)| link)
    }

    fn headers(&self, layers: impl IntoIterator<Item = &'a Layer>) -> Vec<CallHeader> {
        // [FLD-7] A field that belongs to another step has no effect in this layer.
        let fields =
            layers.into_iter().flat_map(|it| it.fields().filter(|field| field.counts_in(it.step)));
        let read = if self.request.is_some() { CallHeader::of_http } else { CallHeader::of_field };
        fields.filter_map(read).collect()
    }
}

impl fmt::Display for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = self.short_user() {
            write!(f, "{} ", printable(user))?;
        }
        f.write_str(&self.request_line())?;
        match self.api_status {
            Some(status) if status == self.status.status() => write!(f, " {}", status.0),
            _ => write!(f, " {}", self.status),
        }
    }
}

impl CallHeader {
    fn of_http(field: &Field) -> Option<Self> {
        let value = String::from_utf8_lossy(&field.value);
        let (name, value, note) = match value.split_once(": ") {
            Some((name, value)) if field.name.as_str() == binding::HTTP_TRAILER => {
                (name, value, Some("trailer"))
            }
            // [NAT-31] They take the place of the body for an API on NATS.
            _ if field.name.index() == Some(FieldIndex::ARGS) => {
                (field.name.as_str(), &*value, Some("the call's arguments"))
            }
            _ => (header_name(field)?, &*value, None),
        };
        Some(Self { name: name.to_owned(), value: value.to_owned(), note })
    }

    fn of_field(field: &Field) -> Option<Self> {
        let name = field.name.as_str();
        (!INTERNAL_FIELDS.contains(&name)).then(|| Self {
            name: name.to_owned(),
            value: value::plain(field),
            note: None,
        })
    }

    /// Returns the name, with the note in parentheses.
    pub fn label(&self) -> String {
        match self.note {
            Some(note) => format!("{} ({note})", self.name),
            None => self.name.clone(),
        }
    }
}

/// `name: value`, not escaped.
impl fmt::Display for CallHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.label(), self.value)
    }
}

/// Fields that say nothing about a call's content. The list of layers has them.
pub(crate) const INTERNAL_FIELDS: [&str; 19] = [
    "audience",
    "connection-kind",
    "exporter-digest",
    "journal",
    "message-id",
    "not-after",
    "policy-digest",
    "target",
    "token-digest",
    binding::CALLS_FIELD,
    binding::DOOR_CREDENTIAL,
    binding::DOOR_IN_NODE,
    binding::DOOR_USER,
    binding::HTTP_BASE,
    binding::HTTP_CLIENT,
    binding::HTTP_INPUT,
    binding::HTTP_SCHEME,
    binding::HTTP_SECRETS,
    binding::USER_HEADER,
];
