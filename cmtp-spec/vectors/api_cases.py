"""The cases of api.json and idempotency-key.json."""

from __future__ import annotations

from typing import Any, Protocol

import api
from base import LIMIT

NOTES = {
    "Target": ("BASIC", "the target of a path", "HTP-16"),
    "Escaped": ("AMBIGUITY", "a segment that the FQMN grammar would reject or read as an opcode", "HTP-16"),
    "Readings": ("BYPASS", "a path that servers read in different ways", "HTP-17"),
    "Folded": ("BYPASS", "a path that a server which ignores case reads as another", "HTP-17"),
    "Truncated": ("OFF_BY_ONE", "a path at or above a limit of targets", "HTP-16 FQN-5"),
    "Syntax": ("CONFUSION", "not a path, or one that may be read as a host", "HTP-15"),
    "Climbs": ("BYPASS", "a dot segment or a control byte in some reading", "HTP-15"),
    "Variants": ("DENIAL_OF_SERVICE", "a path with so many readings that its checks are expensive", "HTP-15"),
    "Reads": ("BYPASS", "a POST is taken for a read although the route does not list it", "HTP-18"),
    "Field": ("CONFUSION", "a header is lost, or is taken for one of CMTP's own fields", "HTP-5 HTP-20"),
    "Secret": ("LEAK", "a credential is stored, or another header is kept out of the evidence", "HTP-12"),
    "Grpc": ("CONFUSION", "a failed gRPC call is taken for a success", "HTP-27"),
    "User": ("AMBIGUITY", "two readers find different users in one field", "DOR-1"),
}
KEY_NOTES = {
    "Key": ("CONFUSION", "two callers share an idempotency key, or a retry gets another", "HTP-21"),
}

ACCEPTED = {
    "Target": r"""/ /v1/orders/7 /v1/orders/7/ /a.b/.../..a/.c /a+b /%61 /caf%c3%a9 /a%20b /100% /%zz%4 /a:b/*/**/[1]/"q" """,
    "Escaped": """/users//ada /a// /a/// /~ada /~ /~- /%7Eada /0x /0x1 /0xS/x /0xSW /0xabc /0xABC /0X1 /%30x1
        /%FF /a%c3 /~%ff /%C3%A9%FF:x /%C0%AE%C0%AE /%ED%A0%80""",
    "Readings": r"""/@scope%2Fname /a%2fb /a\b /a%5Cb /%2561 /a%252Fb /%25252e /a;x/b /a%3Bx/b /a%253Bx /;x /a/;x /a/;x/b
        /%2F /%2Fa /a%2F /a%2F%2Fb /a%2Fb;x%2Fy/c /%25%36%31 /a%2Fb%252Fc /a%2Fb\c /a\b%2Fc /a%2F%2562%3B%252Fx/c
        /a%3F/b /a%23b/c /a//\b%255Cc /a//b%252F%252Fc /get/https%3A%2F%2Fa%2Fb%252Fc%3Fq%3D1
        /db/.%2Fsrc%2Fa.js /a%2F. /a%2F%2F. /.;x/a /%252e/a /.\a /.%2F.%252Fa /.%2F /.%2F%2Fa""",
    "Folded": """/ADMIN/Users /%41 /%2541 /%C3%89 /u%C5%BFers /adm%C4%B1n /%E2%84%AAey /%C4%B0 /stra%C3%9Fe
        /%CE%9F%CE%A3 /A%FF/B /A%2FB /adm%C4%B0n /admI%CC%87n /cla%E1%BA%9E /stra%C3%9Fe/adm%C4%B0n""",
}
MALFORMED = ["", "a", "*", "http://a/", "/a b", "/a?b", "/a#b", "/a\tb", "/a\x7f", "/é", "//", "//a", "/\\a"]
CLIMBING = r"""/. /.. /a/./b /a/../b /a/.. /%2e /%2E%2e/a /.%2e /%252e%252e /a%2F..%2Fb /a\..\b /a%5C.. /a%255C..
    /..;x/a /..%3Bx /..%253Bx /a%2F..;x /a;%2F.. /a/..%3Fb /%00 /a%0d%0ab /%1f /%7F /%2500 /a;%00 /a/%2E/b /.%2F..%2Fa"""
HEADERS = """x-tenant x_tenant content-type path method subject target journal retry-after message_id http-path http-secrets
    http-base http-host http-x http_x host idempotency-key idempotency_key connection content-digest expect forwarded
    http-method http_query keep-alive te trailer transfer_encoding upgrade cmtp-caller cmtp_caller cmtp nats-msg-id
    proxy-authorization signature signature-input x-forwarded-for x_forwarded_host x-forwarded signature_input"""
SECRET_HEADERS = """cookie set-cookie set_cookie x-cookie-banner authorization www-authenticate x-author x-credentials
    x-jwt-assertion x-api-key x-password client_secret mcp-session-id x-csrftoken idempotency-key idempotency_key
    x-idempotency-key x-tenant x-pin x_pin x-pin-2 x-otp"""


class File(Protocol):
    """The part of make.py's `File` that is used here."""

    def group(self, type: str, **keys: Any) -> None: ...

    def case(self, comment: str, flags: str, expect: str = "valid", **inputs: Any) -> None: ...


def run_path(name: str, path: str) -> dict[str, Any]:
    data = path.encode()
    api.check_path(data)
    found = {}
    for form, root in (("read", f"0xS:{name}"), ("write", f"0xSW:{name}")):
        readings = api.readings(root, data)
        folded = api.folded_readings(root, data) - readings
        found[form] = {"target": api.target(root, data), "readings": sorted(readings), "folded": sorted(folded)}
    return found


def add_cases(file: File) -> File:
    """Fills api.json."""
    _paths(file)
    _limits(file)
    _reads(file)
    file.group("api-field")
    for header in HEADERS.split():
        file.case(header, "Field", header=header)
    file.group("api-secret", secrets=["x-pin", "x_otp", "idempotency-key"])
    for header in SECRET_HEADERS.split():
        file.case(header, "Secret", header=header)
    file.group("api-field")
    file.case("door-user", "Field", header="door-user")
    file.group("grpc-status")
    for value in [*map(str, range(18)), "", "+0", "-0", "OK", "4294967296"]:
        file.case(value or "empty", "Grpc", value=value)
    _users(file)
    return file


def add_key_cases(file: File) -> File:
    """Fills idempotency-key.json."""
    file.group("idempotency-key")
    file.case("another caller", "Key", caller=bytes(32), value=b"order-7")
    for value in (b"order-7", b"order-8", b'"order-7"', b'""', b'"', b'"order-7', b'order-7"', b"", b"\xff"):
        file.case(repr(value), "Key", caller=bytes(range(32)), value=value)
    return file


def _users(file: File) -> None:
    def case(comment: str, user: str = "corp/ada", attributes: str = "", groups: str = "", more: str = "") -> None:
        file.case(comment, "User", value=f'{{"attributes":{{{attributes}}},"groups":[{groups}],"id":"{user}"{more}}}')

    file.group("door-user")
    case("groups and attributes", attributes='"a":"é\\n","b":"/"', groups='"corp/a","corp/b"')
    for user in ("anonymous", "api_key/ci", "corp/a%20b/c", "ada", "/ada", "corp/", "corp/a b", "corp/é", "did:key:z6Mk/a"):
        case(f"the id {user}", user)
    for length in (LIMIT["door-user-max"], LIMIT["door-user-max"] + 1):
        case(f"an id of {length} bytes", "c/".ljust(length, "a"))
    case("an escape that is not needed", "corp/\\u0061da")
    case("a second id", more=',"id":"corp/bob"')
    case("another member", more=',"name":"Ada"')
    case("white space", more=" ")
    case("an attribute twice", attributes='"a":"1","a":"2"')
    case("groups out of order", groups='"corp/b","corp/a"')
    case("a group twice", groups='"corp/a","corp/a"')
    case("a group that is a number", groups="1")


def _paths(file: File) -> None:
    file.group("api-path", api="shop")
    for flag, text in ACCEPTED.items():
        for path in text.split():
            file.case(path, flag, path=path)
    for flag, paths in (("Syntax", MALFORMED), ("Climbs", CLIMBING.split())):
        for path in paths:
            file.case(path, flag, "HTP-15", path=path)
    file.case("64 variants", "Variants", path=r"/a%253B%2F%252F\%255C/%3F")
    file.case("65 variants", "Variants", "HTP-15", path="/a%255C/%2F%3F%3B%252F\\")


def _limits(file: File) -> None:
    def case(comment: str, path: str, expect: str = "valid") -> None:
        file.case(comment, "Truncated", expect, path=path)

    count = LIMIT["target-segments-max"] - 2
    case("the most segments", "/a" * count)
    case("the most segments, and a final slash", "/a" * count + "/")
    case("one segment too many", "/a" * (count + 1))
    case("too many segments in one reading", "/a" * count + "%2Fb")
    case("too many segments unless the empty ones are dropped", "/a" + "/" * 40 + "b")
    case("a dot segment beyond the limit", "/a" * 40 + "/..", "HTP-15")
    room = LIMIT["target-max"] - len("0xS:shop:")
    for spare in (1, 0, -1):
        case(f"one segment, {spare} bytes to spare in the read form", "/" + "a" * (room - spare))
    for spare in (4, 3, 2):
        case(f"the first segment leaves {spare} bytes in the read form", "/" + "a" * (room - spare) + "/long")
    case("too long once it is encoded", "/a/" + ":" * (room // 3))
    case("too long once it is folded", "/a/" + "%C4%B0" * (room // 3))
    case("the longest path", "/" + "a" * (LIMIT["http-path-max"] - 1))
    case("one byte more", "/" + "a" * LIMIT["http-path-max"], "HTP-15")


def _reads(file: File) -> None:
    file.group("api-reads", reads=["/graphql", "/search/*", "/v1/find*"])
    paths = r"""/graphql /graphql/ /graphql/x /GraphQL /graphq%6c /search /search/ /search/a/b /search/a%20b /v1/finder
        /search/a%2Fb /search/a;b /search//a /search/a\b /search/%2561 /orders"""
    for path in paths.split():
        file.case(path, "Reads", path=path)
    file.case("readings that differ beyond the limit of a target", "Reads", path="/search" + "/a" * 40 + "%2Fb")
