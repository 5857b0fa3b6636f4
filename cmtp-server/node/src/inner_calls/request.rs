//! Conversion of a NATS message to the request of an inner call.

use async_nats::Message;
use cmtp_client_core::Request;
use cmtp_codec::Field;
use cmtp_codec::http::{
    ApiDescription, ApiName, ApiPath, DoorUser, Headers, is_reserved, is_safe_method,
    is_supported_method,
};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, binding};

/// The tokens of an inner call's subject, after the node's prefix.
pub(super) struct CallSubject<'a> {
    /// The parent's API.
    pub(super) parent: &'a str,
    pub(super) secret: &'a str,
    pub(super) api: &'a str,
    /// The remaining tokens, as a path.
    pub(super) path: String,
}

impl<'a> CallSubject<'a> {
    /// Returns `None` if tokens are missing.
    pub(super) fn parse(subject: &'a str, prefix: &str) -> Option<Self> {
        let rest = subject.strip_prefix(prefix)?;
        // [INR-11] A service that repeats `cmtp-via` would put a secret into the path, which is stored.
        if rest.contains(prefix.trim_end_matches('.')) {
            return None;
        }
        let mut tokens = rest.splitn(4, '.');
        let parent = tokens.next()?;
        let secret = tokens.next()?;
        let api = tokens.next()?;
        let path = format!("/{}", tokens.next().unwrap_or_default());
        // A slash in a token would give one path two subjects, and so escape a NATS permission.
        let path = (!path[1..].contains('/')).then(|| path.replace('.', "/"))?;
        Some(Self { parent, secret, api, path })
    }
}

/// [INR-13] Returns the request for `path` of `api`, and whether it is a write.
pub(super) fn convert(
    message: &Message,
    live: &LiveConfig,
    api: &ApiName,
    path: &str,
    user: &DoorUser,
) -> Result<(Request, bool), Refusal> {
    // No server reads such a path as another, which `calls` might not list.
    if !path.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_/".contains(&it)) {
        return Err(Refusal::bad_request("a token may have only letters, digits, - and _"));
    }
    let parsed = ApiPath::parse(path).map_err(|it| Refusal::new(it.status(), it.to_string()))?;
    let route = live.routes.find(&parsed.target(api, false));
    let route = route.and_then(|it| it.gateway.as_ref()?.api.as_ref());
    let route = route.ok_or_else(|| Refusal::forbidden("an earlier route serves this path"))?;
    if message.payload.len() as u64 > live.body_max {
        return Err(Refusal::new(Status::BODY_TOO_LARGE, "its payload exceeds body-max"));
    }
    let method = headers_of(message).find(|(name, _)| name == binding::HTTP_METHOD);
    let method = method.map_or("POST", |(_, value)| value);
    if !is_supported_method(method) {
        return Err(Refusal::bad_request("http-method must be a method in capitals, such as GET"));
    }
    // [HTP-18]
    let is_read = is_safe_method(method) || method == "POST" && parsed.is_listed_read(&route.reads);
    let query = headers_of(message).find(|(name, _)| name == binding::HTTP_QUERY);
    let query = query.map(|(_, value)| (binding::HTTP_QUERY, value));
    let mut headers = passed_headers(message, route)?;
    for (name, value) in
        [(binding::HTTP_METHOD, method), (binding::HTTP_PATH, path)].into_iter().chain(query)
    {
        headers.fields.push(Field::new(name, value.to_owned()).map_err(too_large)?);
    }
    headers.fields.push(user.field().map_err(too_large)?);
    let mut request = Request::with_fields(parsed.target(api, !is_read), headers.fields);
    if !headers.secrets.is_empty() {
        request = request.secrets(headers.secrets);
    }
    if !message.payload.is_empty() {
        request = request.body(message.payload.clone());
    }
    // [DOR-21] A write is signed anyway.
    Ok((request.unsigned(), !is_read))
}

/// [HTP-20] Every header passes, unless it is reserved, as `cmtp-via` is.
fn passed_headers(message: &Message, route: &ApiDescription) -> Result<Headers, Refusal> {
    let mut headers = Headers::default();
    for (name, value) in headers_of(message) {
        if is_reserved(&name) && name != "idempotency-key" {
            continue;
        }
        match route.is_secret(&name) {
            true => headers.push_secret(&name, value.as_bytes()).map_err(too_large)?,
            false => headers.push(&name, value.as_bytes()).map_err(too_large)?,
        }
    }
    Ok(headers)
}

/// Returns the headers, with their names in lower case.
fn headers_of(message: &Message) -> impl Iterator<Item = (String, &str)> {
    message.headers.iter().flat_map(|headers| headers.iter()).flat_map(|(name, values)| {
        let name = AsRef::<str>::as_ref(name).to_ascii_lowercase();
        values.iter().map(move |value| (name.clone(), value.as_str()))
    })
}

/// The cause is dropped, because it would quote the service's header in the log.
fn too_large<E>(_cause: E) -> Refusal {
    Refusal::new(Status::FIELDS_TOO_LARGE, "a header is invalid, or the headers are too large")
}
