//! Mapping of a CMTP request to an HTTP method, path and query, as a target route does it.

use cmtp_codec::{Fqmn, Layer, Pattern};
use cmtp_server_core::config::{HttpRoute, is_read};
use cmtp_server_core::upstream::fields::{bad, literal, query};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status, binding, remedies};
use hyper::{Method, Uri};

/// Maps the requests of one route to HTTP.
pub(super) struct RequestMapper {
    /// The route's base path.
    path: String,
    /// Number of leading target elements that are literal in the route's pattern.
    fixed: usize,
    methods: Vec<String>,
}

/// The method, path and query of an HTTP request.
pub(super) struct RequestLine {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) query: String,
    /// Path and query.
    pub(super) uri: Uri,
}

impl RequestLine {
    /// Adds the origin's query to a method and a path.
    pub(super) fn new(
        method: Method,
        path: String,
        target: &Fqmn,
        origin: &Layer,
    ) -> Result<Self, Refusal> {
        // [HTP-4] A node MUST reject anything that it can't forward, rather than drop it.
        if target.args().is_some() || origin.text(FieldIndex::ARGS).is_some() {
            return Err(bad(
                "this service speaks HTTP and takes no arguments; give it a query or a body",
            ));
        }
        if origin.number(FieldIndex::IF_STATE_VERSION).is_some_and(|version| version != 0) {
            return Err(bad("this service speaks HTTP and has no state-version; use if-match"));
        }
        let query = query(origin)?;
        let uri = query.map_or_else(|| path.parse(), |query| format!("{path}?{query}").parse());
        let uri = uri
            .map_err(|error| bad(format!("the path and query do not form a valid URL: {error}")))?;
        Ok(Self { method, path, query: query.unwrap_or_default().to_owned(), uri })
    }
}

impl RequestMapper {
    pub(super) fn new(pattern: &Pattern, http: &HttpRoute) -> Self {
        let pattern = pattern.to_string();
        let fixed = pattern.split(':').take_while(|element| !["*", "**"].contains(element));
        // An API's base path is added after the request is authorized.
        let path = if http.api().is_some() { "/".to_owned() } else { http.path().to_owned() };
        Self { path, fixed: fixed.count(), methods: http.methods.clone() }
    }

    /// Maps a request, or rejects it if any part can't be forwarded.
    pub(super) fn map(&self, target: &Fqmn, origin: &Layer) -> Result<RequestLine, Refusal> {
        let method = self.method(target, literal(origin, binding::HTTP_METHOD)?)?;
        if is_read(method.as_str()) && origin.data().is_some() {
            return Err(bad(format!("a {method} request cannot have a body; use a query")));
        }
        RequestLine::new(method, self.path(target)?, target, origin)
    }

    /// [HTP-2] Returns the method, if it matches the target's read or write form and the route
    /// allows it.
    fn method(&self, target: &Fqmn, requested: Option<&str>) -> Result<Method, Refusal> {
        let is_write = target.is_write();
        let method = requested.unwrap_or(if is_write { "POST" } else { "GET" });
        let reject = |detail| Refusal::new(Status::WRITE_FORM_REQUIRED, detail).without_effect();
        if is_read(method) == is_write {
            let form = if is_write {
                "reads; call the read form, such as 0xS for 0xSW"
            } else {
                "writes; call the write form, such as 0xSW for 0xS"
            };
            return Err(reject(format!("{method:?} {form}")));
        }
        if !self.methods.iter().any(|allowed| allowed == method) {
            let listed = self.methods.join(", ");
            let detail = format!("{method:?} is not one of the route's methods: {listed}");
            let refusal = reject(detail).with_remedy(remedies::FIX_REQUEST);
            return Err(Refusal { allow: Some(listed), ..refusal });
        }
        method.parse().map_err(|_no_method| bad("http-method is not a method"))
    }

    /// [HTP-3] Builds the path. Each element from the pattern's first wildcard on becomes one
    /// segment.
    pub(super) fn path(&self, target: &Fqmn) -> Result<String, Refusal> {
        let mut path = self.path.clone();
        for (number, element) in target.elements().skip(self.fixed).enumerate() {
            let element = element.decoded();
            let is_safe = ![".", ".."].contains(&&*element)
                && !element.contains(|it: char| it.is_control() || ['/', '\\'].contains(&it));
            if !is_safe {
                return Err(bad(format!(
                    "{element:?} is not a valid path segment: it would change the path"
                )));
            }
            if number > 0 || !path.ends_with('/') {
                path.push('/');
            }
            for byte in element.bytes() {
                if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                    path.push(char::from(byte));
                } else {
                    path.push_str(&format!("%{byte:02X}"));
                }
            }
        }
        Ok(path)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Field, PublicKey, Salt};
    use cmtp_server_core::config::{Config, Destination};
    use cmtp_server_core::service::fields::reject_http_fields;
    use cmtp_spec::Step;

    use super::*;

    const SALT: Salt = Salt([0; 16]);

    fn mapper(target: &str, to: &str) -> RequestMapper {
        let config = format!("[[route]]\ntarget = \"{target}\"\nto = \"{to}\"");
        let route = Config::from_toml(&config).unwrap().routes.remove(0);
        let Destination::Http(http) = &route.to else { unreachable!("it is HTTP") };
        RequestMapper::new(&route.target, http)
    }

    fn origin() -> Layer {
        Layer::new(Step::ORIGIN, PublicKey([7; 32]), 0, SALT)
    }

    fn field(name: &str, value: &str) -> Field {
        Field::new(name, value.to_owned()).unwrap()
    }

    #[test]
    fn maps_elements_to_segments_without_path_traversal() {
        // [HTP-3]
        let files = mapper("0xS:files:**", "http://127.0.0.1/files/");
        let all = mapper("0xS:**", "http://127.0.0.1");
        let one = mapper("0xS:orders", "http://127.0.0.1/v1/orders");
        let table = [
            (&files, "0xS:files:a", Ok("/files/a")),
            (&files, "0xS:files:a:b.c:0x001", Ok("/files/a/b.c/0x001")),
            (&files, "0xS:files:50%25%20off?&é", Ok("/files/50%25%20off%3F%26%C3%A9")),
            (&files, "0xS:files:%2525", Ok("/files/%2525")),
            (&files, "0xS:files:0xR:x", Ok("/files/0xR/x")),
            (&all, "0xS:a:b", Ok("/a/b")),
            (&one, "0xS:orders", Ok("/v1/orders")),
            (&files, "0xS:files:..:admin", Err(())),
            (&files, "0xS:files:.", Err(())),
            (&files, "0xS:files:../admin", Err(())),
            (&files, "0xS:files:..\\admin", Err(())),
            (&files, "0xS:files:a%0Ab", Err(())),
        ];
        for (mapper, target, path) in table {
            let line = mapper.map(&Fqmn::parse(target).unwrap(), &origin());
            let found = line.as_ref().map(|line| line.path.as_str()).map_err(|refusal| {
                assert_eq!((refusal.status, refusal.no_effect), (Status::BAD_REQUEST, true));
            });
            assert_eq!(found, path, "{target}");
        }
    }

    #[test]
    fn rejects_requests_that_cannot_be_forwarded() {
        // [HTP-1] [HTP-2] [HTP-4]
        let reads = mapper("0xS:a", "http://127.0.0.1");
        let writes = mapper("0xSW:a", "http://127.0.0.1");
        let method = |method| origin().with_public(field("http-method", method));
        let query = |query| origin().with_private(SALT, field("http-query", query));
        let args = Field::bytes(FieldIndex::ARGS, "[1]");
        let version = |version| Field::number(FieldIndex::IF_STATE_VERSION, version);
        let (bad, form) = (Status::BAD_REQUEST, Status::WRITE_FORM_REQUIRED);
        let table = [
            (&reads, origin(), Ok("GET /")),
            (&reads, method("HEAD"), Ok("HEAD /")),
            (&reads, query("page=2&sort=name"), Ok("GET /?page=2&sort=name")),
            (&writes, origin().with_public(version(0)), Ok("POST /")),
            (&writes, method("DELETE"), Ok("DELETE /")),
            (&reads, method("DELETE"), Err(form)),
            (&writes, method("GET"), Err(form)),
            (&writes, method("BREW"), Err(form)),
            (&reads, method("get"), Err(form)),
            (&reads, method("GET").with_public(field("http-method", "GET")), Err(bad)),
            (&reads, origin().with_private(SALT, field("http-method", "GET")), Err(bad)),
            (&reads, origin().with_public(field("http-query", "a")), Err(bad)),
            (&reads, query("a b"), Err(bad)),
            (&reads, query("a#b"), Err(bad)),
            (&reads, query("a\r\nhost: b"), Err(bad)),
            (&reads, origin().with_body(SALT, "a"), Err(bad)),
            (&reads, origin().with_private(SALT, args), Err(bad)),
            (&writes, origin().with_public(version(7)), Err(bad)),
        ];
        for (mapper, origin, expected) in table {
            let is_read = std::ptr::eq(mapper, &raw const reads);
            let target = Fqmn::parse(if is_read { "0xS:a" } else { "0xSW:a" }).unwrap();
            let line = mapper.map(&target, &origin);
            let line = line.map(|line| format!("{} {}", line.method, line.uri));
            let found = line.as_deref().map_err(|refusal| refusal.status);
            assert_eq!(found, expected, "{origin:?}");
        }
        assert!(reject_http_fields(&origin()).is_ok() && reject_http_fields(&query("a")).is_err());
    }
}
