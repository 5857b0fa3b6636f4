"""MCP routes (chapter 41): the path and the form of a request."""

from __future__ import annotations

import base64
import json
import re
from typing import Any, NoReturn

from base import BINDING, LIMIT, Malformed, require

READS = BINDING["mcp-reads"].split()
CALL_PARAMS = BINDING["mcp-call-params"].split()
SINGLE_HEADERS = ("content-type", "mcp-method", "mcp-name")
SHAPES = [{"method"}, {"method", "params"}, {"result"}, {"error"}]

Headers = list[tuple[str, str]]


class Members(list[tuple[str, Any]]):
    """A JSON object with all of its members."""


class Rejected(Malformed):
    def __init__(self, rule: str, why: str, status: int):
        super().__init__(rule, why)
        self.extra = {"status": status}


def run_mcp_endpoint(_group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    text = case["input"]
    names = text[1:].removesuffix("/")
    require(text == "/" or (text.startswith("/") and _is_list(names) and names[0] != "."), None, "not an endpoint")
    return {}


def run_mcp_request(group: dict[str, Any], case: dict[str, Any]) -> dict[str, Any]:
    endpoint, method, headers = group["endpoint"], case["method"], case["headers"]
    _check_line(endpoint, method, case["path"], case["query"])
    _check_headers(method, headers, case["body"])
    if method in ("GET", "OPTIONS"):
        return {"derived": endpoint if _is_endpoint(endpoint, case["path"]) else case["path"], "isWrite": False}
    rest, is_write = ("session", True) if method == "DELETE" else _derive(_read(case["body"]), dict(headers))
    return {"derived": f"{endpoint.removesuffix('/')}/{rest}", "isWrite": is_write}


def _check(holds: object, rule: str, why: str, status: int = 400) -> None:
    if not holds:
        raise Rejected(rule, why, status)


def _is_endpoint(endpoint: str, path: str) -> bool:
    return bool(path) and path.removesuffix("/") == endpoint.removesuffix("/")


def _check_line(endpoint: str, method: str, path: str, query: str) -> None:
    names = path.removeprefix("/.well-known/").removesuffix("/").split("/")
    is_metadata = method in ("GET", "OPTIONS") and path.startswith("/.well-known/") and all(map(_is_name, names))
    _check(_is_endpoint(endpoint, path) or is_metadata, "MCP-2", "another path", 404)
    _check(method in ("POST", "GET", "DELETE", "OPTIONS"), "MCP-2", "another method", 405)
    _check(not query, "MCP-2", "a query")


def _check_headers(method: str, headers: Headers, body: bytes) -> None:
    names = [name for name, _ in headers]
    for name in names:
        dashed = re.sub(r"[^0-9A-Za-z]", "-", name)
        _check(dashed != "content-encoding", "MCP-3", "a coding")
        _check(dashed not in SINGLE_HEADERS or (name == dashed and names.count(name) == 1), "MCP-3", "an ambiguous header")
    if method == "POST":
        kind = dict(headers).get("content-type", "")
        _check(re.fullmatch(r'(?ai)application/json([ \t]*;[ \t]*charset=(utf-8|"utf-8"))?', kind), "MCP-3", "another type")
    else:
        _check(not body and not {"mcp-method", "mcp-name"} & set(names), "MCP-3", "a message without POST")


def _read(body: bytes) -> dict[str, Any]:
    def no_constant(name: str) -> NoReturn:
        raise ValueError(name)

    try:
        text = body.decode()
        value = json.loads(text, object_pairs_hook=Members, parse_constant=no_constant)
        # A lone surrogate has no UTF-8.
        json.dumps(value, ensure_ascii=False).encode()
    except ValueError as error:
        raise Rejected("MCP-4", str(error), 400) from error
    lines = re.split("[\r\n]", text.lstrip())[1:]
    _check(not any(re.match(r"[ \t]*[{\[].*:", line) for line in lines), "MCP-4", "a line could be a message")
    message = _object(value)
    _check(message.get("jsonrpc") == "2.0" and message.keys() - {"jsonrpc", "id"} in SHAPES, "MCP-4", "no message")
    _check(type(message.get("id")) in (str, int, float, type(None)), "MCP-4", "no id")
    # No case has an id whose length depends on how it is written.
    _check(len(json.dumps(message.get("id"))) <= LIMIT["mcp-id-max"], "MCP-4", "a long id")
    return message


def _object(value: Any) -> dict[str, Any]:
    _check(isinstance(value, Members), "MCP-4", "no object")
    keys = [key for key, _ in value]
    _check(len({key.lower() for key in keys}) == len(keys) <= LIMIT["mcp-members-max"], "MCP-4", "duplicate or too many keys")
    _check(all(re.fullmatch("[ -~]*", key) and len(key) <= LIMIT["mcp-name-max"] for key in keys), "MCP-4", "a key")
    return dict(value)


def _derive(message: dict[str, Any], headers: dict[str, str]) -> tuple[str, bool]:
    method = message.get("method")
    params = {} if message.get("params") is None else _object(message["params"])
    names = [params.get("name")] if method == "tools/call" else list(params.values())
    _check(headers.get("mcp-method", method) == method, "MCP-4", "mcp-method differs")
    _check("mcp-name" not in headers or _decoded(headers["mcp-name"]) in names, "MCP-4", "mcp-name differs")
    if "method" not in message:
        return "response", False
    _check(isinstance(method, str) and _is_list(method), "MCP-4", "no method")
    if method in READS:
        return str(method), False
    if method == "tools/call":
        tool = params.get("name")
        _check(isinstance(tool, str) and all(map(_is_name, tool.split(" "))) and params.keys() <= set(CALL_PARAMS), "MCP-4", "no tool call")
        segment = str(tool).replace(" ", "%20")
        _check(len(segment) <= LIMIT["mcp-name-max"], "MCP-4", "a long name")
        return f"tools/call/{segment}", True
    folded = _folded(str(method))
    _check(folded not in map(_folded, READS) and not folded.startswith("toolscall"), "MCP-4", "a lookalike")
    return f"other/{method}", True


def _decoded(value: str) -> str:
    if not (match := re.fullmatch(r"=\?base64\?(.*)\?=", value)):
        return value
    try:
        data = base64.b64decode(match[1], validate=True)
        _check(base64.b64encode(data).decode() == match[1], "MCP-4", "not canonical")
        return data.decode()
    except ValueError as error:
        raise Rejected("MCP-4", "not Base64", 400) from error


def _folded(method: str) -> str:
    return re.sub("[^a-z0-9]", "", method.lower())


def _is_name(text: str) -> bool:
    return bool(re.fullmatch(r"[A-Za-z0-9_.-]+", text) and len(text) <= LIMIT["mcp-name-max"] and text not in (".", ".."))


def _is_list(text: str) -> bool:
    names = text.split("/")
    return bool(all(map(_is_name, names)) and len(names) <= LIMIT["mcp-segments-max"] and len(text) <= LIMIT["mcp-name-max"])
