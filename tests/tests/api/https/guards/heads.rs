//! The checks that need only a request's head.

use cmtp_spec::limits::{FIELD_VALUE_MAX, FIELDS_MAX};
use cmtp_tests::load::Caller;

use super::token;
use crate::api::client::Call;
use crate::api::https::{Public, with};
use crate::api::scene::request;

/// The result of repeating a header, for a user who may do everything.
#[derive(Clone, Copy, PartialEq)]
enum Repeats {
    /// 400.
    Single,
    /// It is a list, or the listener rejects its repeats in another way.
    Other,
}

/// Each request header that the listener or the node interprets, a value, and a part that enlarges it.
const INTERPRETED: [(&str, &str, &str, Repeats); 37] = [
    ("accept", "text/html", ",a/b", Repeats::Other),
    ("access-control-request-headers", "a", ",a", Repeats::Other),
    ("access-control-request-method", "PUT", "T", Repeats::Single),
    ("authorization", "Basic YTpi", "eyJ.", Repeats::Other),
    ("cmtp-user", "corp/root", "t", Repeats::Other),
    ("connection", "keep-alive", ",a", Repeats::Other),
    ("content-encoding", "identity", ",gzip", Repeats::Other),
    ("content-length", "0", "0", Repeats::Other),
    ("content-type", "application/json", ";charset=utf-8", Repeats::Single),
    ("cookie", "a=b", ";cmtp_0", Repeats::Other),
    ("destination", "/a", "/%252F%3B;A%5C%3F\\/", Repeats::Single),
    ("expect", "100-continue", "e", Repeats::Other),
    ("forwarded", "for=a", ",for=a", Repeats::Other),
    ("grpc-timeout", "1H", "H", Repeats::Single),
    ("host", "localhost", "t", Repeats::Single),
    ("idempotency-key", "a", "a", Repeats::Single),
    ("max-forwards", "1", "1", Repeats::Single),
    ("origin", "https://app.example", "e", Repeats::Single),
    ("proxy-authorization", "Bearer a", "eyJ.", Repeats::Other),
    ("referer", "/", ".cmtp/0123456789abcdef0123456789abcdef0", Repeats::Other),
    ("sec-fetch-dest", "empty", "y", Repeats::Single),
    ("sec-fetch-mode", "cors", "s", Repeats::Single),
    ("sec-fetch-site", "none", "e", Repeats::Single),
    ("sec-websocket-extensions", "a", ",a", Repeats::Other),
    ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==", "=", Repeats::Single),
    ("sec-websocket-protocol", "a", ",cmtp.bearer.a", Repeats::Other),
    ("sec-websocket-version", "13", "3", Repeats::Single),
    ("traceparent", "00", "-0", Repeats::Other),
    ("transfer-encoding", "gzip", ",gzip", Repeats::Other),
    ("upgrade", "h2c", ",h2c", Repeats::Other),
    ("user-agent", "git/2", "2", Repeats::Other),
    ("via", "1.1 a", ",1.1 a", Repeats::Other),
    ("x-api-key", "a", "cmtp_", Repeats::Other),
    ("x-forwarded-for", "127.0.0.1", ",127.0.0.1", Repeats::Other),
    ("x-forwarded-proto", "https", ",https", Repeats::Other),
    ("x-http-method-override", "DELETE", "E", Repeats::Other),
    ("x-original-url", "/admin", "n", Repeats::Other),
];

/// Returns the lines of a header in each of its largest forms.
fn at_the_limits(value: &str, part: &str) -> [Vec<String>; 4] {
    let enlarged =
        |bytes: usize| value.to_owned() + &part.repeat((bytes - value.len()) / part.len());
    let lines = FIELDS_MAX as usize - 24;
    [
        vec![value.to_owned(); lines],
        vec![enlarged(400); lines],
        vec![enlarged(FIELD_VALUE_MAX as usize)],
        vec![enlarged(60_000)],
    ]
}

fn with_lines(call: Call, name: &str, lines: &[String]) -> Call {
    lines.iter().fold(call, |call, value| call.header(name, value))
}

#[test]
fn no_repeated_or_enlarged_header_gets_a_denied_request_through() {
    // [HTP-43] [DOR-16]
    let public = Public::guarded(
        "",
        "anonymous = true\nproxies = [\"127.0.0.1\"]\ncors = [\"https://app.example\"]",
    );
    let keys = ["cmtp_0000".to_owned(), public.nobody(), public.reader()];
    let callers = keys.iter().map(|key| Call::new("DELETE /a").header("x-api-key", key));
    for caller in callers.chain([Call::new("DELETE /a")]) {
        for (name, value, part, _) in INTERPRETED {
            for lines in at_the_limits(value, part) {
                let response = public.send(&with_lines(caller.clone(), name, &lines));
                let label = format!(
                    "{} lines of {name} with {} bytes: {response}",
                    lines.len(),
                    lines[0].len()
                );
                assert!([400, 401, 403, 421, 431, 501].contains(&response.status()), "{label}");
                let size = response.headers.iter().map(|(_, value)| value.len()).sum::<usize>();
                assert!(size + response.body.len() < 2048, "{label}");
            }
        }
    }
    assert!(public.scene.upstream.take().is_empty());
    public.passes(&public.call("GET /a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_header_that_must_appear_once_is_rejected_on_every_way_in() {
    // [HTP-43]
    let public = Public::guarded("", "cors = [\"https://app.example\"]");
    let own = public.scene.door(&[]);
    let connection = Caller::new(&public.scene.node).connect().await;
    for (name, value, ..) in INTERPRETED.into_iter().filter(|it| it.3 == Repeats::Single) {
        let twice = [(name, value); 2];
        public.passes(&public.call("PUT /a").header(name, value));
        let text = public.rejects(&public.call("PUT /a").headers(&twice), 400).text();
        assert!(text.contains(&format!("duplicate {name} header")), "{text}");
        assert_ne!(Call::new("PUT /a").headers(&twice).to(&own).status(), 200, "{name}");

        let is_prefixed = ["host", "idempotency-key"].contains(&name);
        let field = if is_prefixed { format!("http-{name}") } else { name.to_owned() };
        let answer = connection.call(request("0xSW:shop:a", &[(field.as_str(), value); 2])).await;
        assert!(answer.is_err() || answer.is_ok_and(|it| it.status().0 == 400), "{name}");
        assert!(public.scene.upstream.take().is_empty(), "{name}");
    }
}

#[test]
fn the_user_is_judged_before_the_readings_of_a_destination() {
    // [HTP-32] [DOR-16]
    let public = Public::guarded("", "");
    let moved = |credential, destination: &str| {
        with(credential, "MOVE /a").header("destination", destination)
    };
    let (staff, nobody) = (token("ada"), public.nobody());
    for name in ["50%25%20off%3B%20%231%5C2.txt", &"%C3%89".repeat(1300)] {
        public.passes(&moved(&staff, &format!("https://dav.example/files/{name}")));
    }
    for costly in
        ["/a%252Fb%3Bc/d%5Ce;f//g%3Fh".to_owned(), format!("/a%2Fb;c/{}", "d".repeat(8000))]
    {
        assert!(public.rejects(&moved(&staff, &costly), 400).text().contains("too many ways"));
        assert!(public.rejects(&moved(&nobody, &costly), 403).text().contains("api_key/nobody"));
    }
}

#[test]
fn a_large_body_is_not_awaited_if_its_head_is_rejected() {
    // [HTP-44]
    let public = Public::guarded("methods = [\"GET\", \"POST\"]\nupload-max = 100000", "");
    let reader = public.reader();
    for (call, length, status) in [
        (public.call("GET /a"), 100_001, 413),
        (public.call("PUT /a"), 50_000, 405),
        (public.call("POST /a?_method=PUT"), 50_000, 400),
        (public.call("POST /a").header("x-original-url", "/b"), 50_000, 400),
        (
            public.call("POST /a").header("content-type", "application/json; charset=utf-16"),
            50_000,
            400,
        ),
        (with(&reader, "GET /a").header("destination", "/b"), 50_000, 403),
    ] {
        // The body is announced, but never sent.
        public.rejects(&call.header("content-length", &length.to_string()), status);
    }
    let wide = public.call("POST /a").header("content-type", "application/json; charset=utf-16");
    public.rejects(&wide.header("transfer-encoding", "chunked"), 400);
    public.passes(&public.call("POST /a").body(vec![b'a'; 100_000]));
}

#[test]
fn the_journal_stores_no_large_body_that_the_api_did_not_get() {
    // [HTP-44]
    let public = Public::guarded("methods = [\"GET\", \"POST\"]\nupload-max = 100000", "");
    let own = public.scene.door(&[]);
    let body = |mark: &str, bytes| format!("{mark}={}&_method=PUT", "a".repeat(bytes));
    for (door, key) in [(&public.door, Some(&public.key)), (&own, None)] {
        let call = |line| key.map_or_else(|| Call::new(line), |key| with(key, line));
        public.scene.rejects(door, &call("GET /a").body(body("unwanted", 200_000)), 413);
        public.scene.rejects(door, &call("PUT /a").body(body("unwanted", 50_000)), 405);
        let searched =
            public.scene.rejects(door, &call("POST /a").body(body("unwanted", 50_000)), 400);
        let mut chunked = call("GET /a").header("transfer-encoding", "chunked");
        let large = body("unwanted", 200_000);
        chunked.0.body = format!("{:x}\r\n{large}\r\n0\r\n\r\n", large.len()).into();
        public.scene.rejects(door, &chunked, 413);
        public.scene.rejects(door, &call("PUT /a").body(body("small", 1000)), 405);
        if key.is_some() {
            public.proof(searched.header("cmtp-proof"));
        }
    }
    assert!(public.scene.journal_has("small=aaa") && !public.scene.journal_has("unwanted=aaa"));
    public.scene.audit();
}

#[test]
fn denied_readings_add_little_to_the_journal() {
    // [DOR-16]
    let public = Public::guarded("", "");
    let call = with(&public.reader(), "GET /a")
        .header("destination", "/b")
        .header("x-large", &"a".repeat(15_000));
    let has_proof =
        |_: &_| !public.rejects(&call, 403).values("cmtp-proof").iter().all(|it| *it == "lost");
    assert!((10..40).contains(&(0..60).filter(has_proof).count()));
    public.scene.audit();
}

#[test]
fn a_header_that_the_route_sends_has_no_other_spelling() {
    let role = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&role, "viewer").unwrap();
    let public =
        Public::guarded(&format!("send = {{ x-role = {{ file = {:?} }} }}", role.path()), "");
    let spellings = ["x-role", "x_role", "X.Role"].map(|name| (name, "administrator"));
    let arrived = public.passes(&public.call("GET /").headers(&spellings));
    assert!(
        arrived.header("x-role") == "viewer" && !arrived.to_string().contains("administrator"),
        "{arrived}"
    );
}
