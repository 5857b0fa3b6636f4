"""Every endpoint and method of httpbin, under waitress, called by requests."""

import gzip
import json
import zlib
from dataclasses import replace
from urllib.parse import unquote, urlsplit

import brotlicffi
import requests
from compare import (
    DOOR_CREDENTIAL,
    TIMEOUT_SECONDS,
    compare,
    door_tap,
    mask_body,
    mask_header,
    serve_wsgi,
    service_port,
)
from httpbin import app
from requests.auth import HTTPDigestAuth

SECRET = "credential-marker-5d1c7e90b2a4"
BINARY = bytes(range(256))

# A value for each variable of httpbin's rules.
VARIABLES = {
    "algorithm": "SHA-256",
    "anything": "a/b.c",
    "codes": "418",
    "delay": "0.01",
    "etag": "tag",
    "filename": "favicon.ico",
    "n": 2,
    "name": "colour",
    "numbytes": 100,
    "offset": 1,
    "passwd": "pass",
    "qop": "auth",
    "stale_after": "never",
    "user": "ada",
    "value": "12",
}
# The parameters that an endpoint needs, or that make it fast or repeatable.
PARAMETERS = {
    "decode_base64": {"value": "SGVsbG8="},
    "delete_cookies": {"colour": ""},
    "drip": {"duration": 0.02, "numbytes": 3, "delay": 0},
    "random_bytes": {"n": 5000, "seed": 7},
    "redirect_to": {"url": "/get"},
    "response_headers": {"x-repeated": ["b", "a"]},
    "set_cookies": {"a": "1", "b": "2"},
    "stream_random_bytes": {"n": 5000, "seed": 7, "chunk_size": 1000},
}
# The endpoints whose body repeats the request's headers.
ECHOES = {
    "delay_response",
    "stream_n_messages",
    "view_anything",
    "view_brotli_encoded_content",
    "view_deflate_encoded_content",
    "view_delete",
    "view_get",
    "view_gzip_encoded_content",
    "view_headers",
    "view_patch",
    "view_post",
    "view_put",
}
# [HTP-6] The node tells the service who calls. httpbin itself hides `via` and `x-forwarded-proto`.
ADDED = {f"Cmtp-{it}" for it in ("Action", "Caller", "Deadline", "Message-Id", "Node", "Origin", "Service", "Target")}
ADDED |= {"Cmtp-User", "Idempotency-Key"}
DECODERS = {"": bytes, "br": brotlicffi.decompress, "deflate": zlib.decompress, "gzip": gzip.decompress}

URLS = app.url_map.bind("localhost")


def every_rule():
    """Yields each rule of httpbin with a path for it."""
    for rule in app.url_map.iter_rules():
        values = {name: VARIABLES[name] for name in rule.arguments} | PARAMETERS.get(rule.endpoint, {})
        yield rule, URLS.build(rule.endpoint, values)


def rule_of(exchange):
    return URLS.match(unquote(urlsplit(exchange.target).path), exchange.method, return_rule=True)[0]


def new_session():
    session = requests.Session()
    # A hop-by-hop header, which httpbin would echo only for a direct call.
    del session.headers["Connection"]
    return session


def calls(base):
    session = new_session()

    def call(status, method, path, follow=False, **options):
        response = session.request(method, base + path, allow_redirects=follow, timeout=TIMEOUT_SECONDS, **options)
        assert status in (None, response.status_code), f"{method} {base}{path}: {response.status_code} {response.text}"
        session.cookies.clear()
        return response

    for rule, path in every_rule():
        for method in sorted(rule.methods - {"TRACE"}):
            body = {"json": {"name": "Zoë"}} if method in ("DELETE", "PATCH", "POST", "PUT") else {}
            assert call(None, method, path, **body).status_code < 500, f"{method} {base}{path}"

    for status in 200, 201, 202, 204, 301, 302, 303, 304, 307, 308, 400, 401, 402, 403, 404, 405, 406, 409, 429:
        call(status, "GET", f"/status/{status}")
    for status in 201, 204, 303, 409, 422, 500, 502, 503, 504:
        call(status, "POST", f"/status/{status}")
    for status in 500, 502, 503, 504:
        call(status, "GET", f"/status/{status}")

    for path in "a%2Fb", "a%20b/%C3%BC", "a:b;c=d/@e,f", "0x1/~x/*", "trailing/", "%25", "A.JSON":
        call(200, "GET", f"/anything/{path}")
    call(200, "GET", "/get?a=1&a=2&empty=&flag&text=%C3%BC+%26&list[]=x")
    call(200, "GET", "/anything", data=b"a body with GET")
    call(200, "POST", "/post")
    call(200, "POST", "/post", data={"a": ["1", "2"], "text": "ü &"})
    call(200, "POST", "/post", data=BINARY * 1024)
    call(200, "POST", "/post", data=iter([b"sent in ", b"chunks"]))
    part = b'--part\r\nContent-Disposition: form-data; name="f"; filename="f.bin"\r\n\r\n' + BINARY + b"\r\n--part--\r\n"
    call(200, "POST", "/post", data=part, headers={"Content-Type": "multipart/form-data; boundary=part"})
    own = {"X-Custom": "a, b", "X-Empty": "", "X-Latin": "ü", "Detail": "named like a field", "Origin": base}
    call(200, "GET", "/headers", headers=own | {"X-Api-Key": SECRET})
    call(200, "GET", "/response-headers?Retry-After=7&Detail=x&Http-Path=y&Link=%3C/get%3E%3B+rel%3Dnext")

    call(200, "GET", "/redirect/3", follow=True)
    call(200, "GET", "/absolute-redirect/2", follow=True)
    call(200, "POST", "/redirect-to?url=/post&status_code=307", follow=True, data=b"sent twice")
    call(302, "GET", "/redirect-to?url=https://elsewhere.invalid/x")
    assert call(200, "GET", "/cookies/set?a=1&b=2", follow=True).json() == {"cookies": {"a": "1", "b": "2"}}
    call(200, "GET", "/html", cookies={"session": SECRET}, headers={"X-Api-Key": SECRET})

    call(200, "GET", f"/basic-auth/ada/{SECRET}", auth=("ada", SECRET))
    call(401, "GET", "/basic-auth/ada/pass", auth=("ada", SECRET))
    call(200, "GET", f"/hidden-basic-auth/ada/{SECRET}", auth=("ada", SECRET))
    call(200, "GET", "/bearer", headers={"Authorization": f"Bearer {SECRET}"})
    for algorithm in "MD5", "SHA-256":
        call(200, "GET", f"/digest-auth/auth/ada/pass/{algorithm}", auth=HTTPDigestAuth("ada", "pass"))

    call(206, "GET", "/range/100", headers={"Range": "bytes=10-19"})
    call(416, "GET", "/range/100", headers={"Range": "bytes=200-"})
    call(304, "GET", "/etag/tag", headers={"If-None-Match": '"tag"'})
    call(412, "GET", "/etag/tag", headers={"If-Match": '"other"'})
    call(304, "GET", "/cache", headers={"If-Modified-Since": "Thu, 01 Jan 2015 00:00:00 GMT"})
    call(200, "GET", "/image", headers={"Accept": "image/webp"})


def normalize(exchange):
    endpoint = rule_of(exchange).endpoint
    if exchange.method == "OPTIONS":
        # Flask lists the methods in the order of a set.
        return mask_header(exchange, "allow", ".+", lambda it: ", ".join(sorted(it[0].split(", "))))
    if endpoint == "view_uuid":
        return mask_body(exchange, rb"[0-9a-f-]{36}", b"*" * 36)
    if endpoint.startswith("digest_auth"):
        return mask_header(exchange, "www-authenticate", r'(?<=nonce=")\w+|(?<=opaque=")\w+')
    if endpoint == "cache":
        # The current time, and a random tag.
        exchange = mask_header(mask_header(exchange, "last-modified", ".+"), "etag", "[0-9a-f]{32}")
    if endpoint in ECHOES or endpoint in ("cache", "cache_control", "etag"):
        return without_added_headers(exchange)
    return exchange


def without_added_headers(exchange):
    """Removes the node's headers from an echo. They also change its length."""
    if exchange.status != 200:
        return exchange
    text = DECODERS[exchange.header("content-encoding")](exchange.body).decode() if exchange.body else ""
    echoes = []
    while text := text.lstrip():
        echo, end = json.JSONDecoder().raw_decode(text)
        # The framing of a request body is hop-by-hop, and a proxy need not state the length 0.
        if echo["headers"].get("Content-Length") == "0":
            del echo["headers"]["Content-Length"]
        # The node closes its connection after a body that the service might not read (HTP-24).
        if echo["headers"].get("Connection") == "close":
            del echo["headers"]["Connection"]
        echo["headers"] = {name: value for name, value in echo["headers"].items() if name not in ADDED}
        echoes.append(echo)
        text = text[end:]
    # The order of headers with different names has no meaning, and the node does not preserve it.
    body = json.dumps(echoes, sort_keys=True).encode()
    return mask_header(replace(exchange, body=body), "content-length", r"\d+", str(len(body)))


def check_calls_that_differ():
    """Checks the status of each call that cannot pass, and returns the rules and methods that this covers."""
    traced = [(rule, path) for rule, path in every_rule() if "TRACE" in rule.methods]
    # [HTP-18] TRACE would put credentials into the response.
    cases = [(501, "TRACE", path, {}) for _, path in traced] + [
        # Other sites' pages must not call with the identity of the door's user.
        (403, "GET", "/get", {"Origin": "https://elsewhere.invalid"}),
        # [HTP-19]
        (400, "GET", "/get", {"X-HTTP-Method-Override": "DELETE"}),
        (400, "GET", "/get", {"X-Original-URL": "/deny"}),
        # [HTP-15]
        (400, "GET", "/anything/a%2F..%2Fb", {}),
        (400, "GET", "/anything/a%09b", {}),
    ]
    # A shared door has a public name, and a link to it carries no credential.
    if not DOOR_CREDENTIAL:
        cases += [(403, "GET", "/get", {"Sec-Fetch-Site": "cross-site"}), (421, "GET", "/get", {"Host": "elsewhere.invalid"})]
    urls = [f"http://127.0.0.1:{service_port()}", door_tap().url]
    for status, method, path, headers in cases:
        direct, door = (
            new_session().request(method, url + path, headers=headers, allow_redirects=False) for url in urls
        )
        assert direct.status_code != status, f"{method} {path} {headers}: {direct.status_code}"
        assert door.status_code == status, f"{method} {path} {headers}: {door.status_code} {door.text}"
    print(f"{len(cases)} calls are rejected by the door")
    return {(rule.rule, "TRACE") for rule, _ in traced}


serve_wsgi(app)
called = {(rule_of(exchange).rule, exchange.method) for exchange in compare(calls, normalize)}
called |= check_calls_that_differ()
offered = {(rule.rule, method) for rule in app.url_map.iter_rules() for method in rule.methods}
assert called == offered, called ^ offered
print(f"{len(offered)} methods of {len({rule for rule, _ in offered})} rules")
