"""What a service that speaks HTTP is told of who calls, and how that is signed: chapter 26, RFC 9421."""
from __future__ import annotations

import base64
import hashlib
import hmac
import re

from base import _table
from reader import *

TOLD = list(_table("http-headers", "name"))
NOTES = {
    "Signed": ("BASIC", "what a node signs, and what a service takes from it", "HTP-7"),
    "Text": ("AMBIGUITY", "queries, bodies and headers that are easily written in another way", "HTP-7"),
    "Forged": ("FORGERY", "a request that the node did not make so", "HTP-7"),
    "OtherService": ("CONFUSION", "a request for another service, or by another key", "HTP-7"),
    "Late": ("REPLAY", "a request after its time", "HTP-7"),
}
Headers = list[list[str]]


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def thumbprint(key: bytes) -> str:
    """RFC 7638 of an Ed25519 key."""
    return base64url(H(f'{{"crv":"Ed25519","kty":"OKP","x":"{base64url(key)}"}}'.encode()))


def value(headers: Headers, name: str) -> str:
    """All headers of a name, as one: RFC 9421, section 2.1."""
    values = [value.strip(" \t") for own, value in headers if own == name]
    require(values, "HTP-7", f"no {name}")
    return ", ".join(values)


def wrapped(headers: Headers, name: str) -> str:
    """All headers of a name, each as a byte sequence: RFC 9421, section 2.1.3."""
    values = [value.strip(" \t").encode() for own, value in headers if own == name]
    require(values, "HTP-7", f"no {name}")
    return ", ".join(f":{base64.b64encode(value).decode()}:" for value in values)


def signed_text(request: dict, headers: Headers, parameters: str) -> str:
    """RFC 9421, section 2.5."""
    derived = {"@method": request["method"], "@path": request["path"], "@query": "?" + request["query"]}
    covered = re.findall(r'"([^"]+)"(;bs)?', parameters.partition(")")[0])
    lines = [f'"{name}"{bs}: {derived[name] if name in derived else (wrapped if bs else value)(headers, name)}' for name, bs in covered]
    return "\n".join(lines + [f'"@signature-params": {parameters}'])


def mac_or_signature(case: dict, text: str) -> bytes:
    if "secret" in case:
        return hmac.digest(case["secret"].encode(), text.encode("latin-1"), "sha256")
    return sign_bytes(case["seed"], text.encode("latin-1"))


def run_sign(case: dict) -> dict:
    headers = case["headers"] + [["content-digest", digest(case["payload"])]]
    names = ["@method", "@path", "@query", *dict.fromkeys(name for name, _ in headers)]
    key, algorithm = (did_of(case["node"]), "hmac-sha256") if "secret" in case else (thumbprint(public_key(case["seed"])), "ed25519")
    binary = {name for name, value in headers if not value.isascii()}
    covered = [f'"{name}"' + ";bs" * (name in binary) for name in names]
    parameters = (f'({" ".join(covered)});created={case["created"] // 1_000_000};'
                  f'expires={-(-case["expires"] // 1_000_000)};keyid="{key}";alg="{algorithm}";tag="cmtp"')
    text = signed_text(case, headers, parameters)
    return {"text": text, "added": [["content-digest", digest(case["payload"])], ["signature-input", f"cmtp={parameters}"],
                                    ["signature", f"cmtp=:{base64.b64encode(mac_or_signature(case, text)).decode()}:"]]}


def digest(payload: bytes) -> str:
    return f"sha-256=:{base64.b64encode(hashlib.sha256(payload).digest()).decode()}:"


def run_check(service: str, case: dict) -> dict:
    """The caller's DID, by the checks of a service that knows its route's name and the node's secret or key."""
    headers = case["headers"]
    parameters = value(headers, "signature-input")
    require(parameters.startswith("cmtp="), "HTP-7", "another label")
    parameters = parameters.removeprefix("cmtp=")
    covered = re.findall(r'"([^"]+)"', parameters.partition(")")[0])
    wanted = {"@method", "@path", "@query", "content-digest", *TOLD}
    require(wanted <= set(covered), "HTP-7", "not all is signed")
    text = signed_text(case, headers, parameters).encode("latin-1")
    try:
        signature = base64.b64decode(value(headers, "signature").removeprefix("cmtp=:").removesuffix(":"), validate=True)
        if "secret" in case:
            require(hmac.compare_digest(signature, hmac.digest(case["secret"].encode(), text, "sha256")), "HTP-7", "another secret")
        else:
            verify_bytes(case["key"], text, signature)
    except (Malformed, ValueError) as error:
        raise Malformed("HTP-7", str(error)) from None
    require(value(headers, "content-digest") == digest(case["payload"]), "HTP-7", "another body")
    require(value(headers, "cmtp-service") == service, "HTP-7", "another service")
    require(case["at"] < int(re.search(r";expires=(\d+)", parameters)[1]), "HTP-7", "its time is over")
    return {"caller": value(headers, "cmtp-caller")}


def make(File, seed, at: int):
    f = File("http-signature", **NOTES)
    node, until = public_key(seed("root")), at + 30_000_001
    values = (did_of(node), did_of(public_key(seed("caller"))), H(b"message id")[:16].hex(), "0xSW:orders:7", "write", str(until), "0xS:orders:**", H(b"origin").hex())
    told = [list(pair) for pair in zip(TOLD, values)] + [["idempotency-key", base64url(H(b"key"))]]
    asked = {"method": "PUT", "path": "/v1/orders/7", "query": "", "payload": b'{"count": 2}'}
    by_key, by_secret = {"seed": seed("http")}, {"secret": "0123456789abcdef0123456789abcdef", "node": node}

    f.group("http-sign")

    def case(comment, flag, by=by_key, more=(), **change):
        f.case(comment, flag, **asked | change, headers=[*map(list, more), *told], created=at, expires=until, **by)
    case("a write, by the node's key", "Signed")
    case("a write, by a secret", "Signed", by_secret)
    case("a query", "Text", query="page=2&q=%C3%A9")
    case("no body", "Text", payload=b"")
    case("a header that passed", "Text", more=[("content-type", "application/json")])
    case("one header twice", "Text", by_secret, more=[("x-trace", "a"), ("x-trace", "b")])
    case("spaces around a value", "Text", more=[("x-trace", " a  b ")])
    case("a header outside ASCII", "Text", more=[("x-name", "Zoë")])
    case("one header twice, once outside ASCII", "Text", by_secret, more=[("x-name", "Ada, L."), ("x-name", " voilà ")])

    f.group("http-check", service="0xS:orders:**")
    for by, known, how in ((by_key, {"key": public_key(seed("http"))}, "key"), (by_secret, {"secret": by_secret["secret"]}, "secret")):
        _checks(f, (asked, told, at, until), (by, known, how), seed)
    return f


def _checks(f, request: tuple, signer: tuple, seed) -> None:
    (asked, told, at, until), (by, known, how) = request, signer

    def made(by=by, **change) -> Headers:
        one = {**asked, **by, "headers": told, "created": at, "expires": until} | change
        return one["headers"] + run_sign(one)["added"]

    def changed(name: str, value: str, headers: Headers | None = None) -> Headers:
        return [[own, value if own == name else old] for own, old in headers or made()]

    def case(comment, flag, expect="valid", headers=None, at=at // 1_000_000, **change):
        f.case(f"by {how}: {comment}", flag, expect, **asked | change, headers=made() if headers is None else headers, at=at, **known)
    case("a write", "Signed")
    case("in the last second", "Signed", at=until // 1_000_000)
    case("after its time", "Late", "HTP-7", at=until // 1_000_000 + 1)
    case("with a later end", "Forged", "HTP-7", [[name, value.replace(";expires=", ";expires=9")] for name, value in made()])
    case("another method", "Forged", "HTP-7", method="DELETE")
    case("another path", "Forged", "HTP-7", path="/v1/orders/8")
    case("another query", "Forged", "HTP-7", query="force=1")
    case("another body", "Forged", "HTP-7", payload=b'{"count": 3}')
    for name in [*TOLD, "idempotency-key"]:
        case(f"another {name}", "Forged", "HTP-7", changed(name, "0xS:**"))
    case("one more caller", "Forged", "HTP-7", [["cmtp-caller", did_of(public_key(seed("other")))], *made()])
    case("a caller that is not signed", "Forged", "HTP-7", made(headers=told[:1] + told[2:]) + [told[1]])
    named = made(headers=[["x-name", "Ada, L."], ["x-name", " voilà "], *told])
    case("a header outside ASCII", "Text", headers=named)
    case("another header outside ASCII", "Forged", "HTP-7", changed("x-name", "Zoë", named))
    case("two such headers joined", "Forged", "HTP-7", [["x-name", "Ada, L., voilà"], *named[2:]])
    case("no signature", "Forged", "HTP-7", told)
    case("for another service of the same node", "OtherService", "HTP-7", made(headers=changed("cmtp-service", "0xS:stock:**", told)))
    case("by another", "OtherService", "HTP-7", made(by | ({"secret": "f" * 32} if "secret" in by else {"seed": seed("other")})))
