"""The cases of mcp.json."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from typing import Any

from base import LIMIT
from mcp_request import READS

NOTES = {
    "Endpoint": ("BASIC", "the syntax of an endpoint", ""),
    "Path": ("BASIC", "the path and the form of a request", "MCP-5"),
    "Line": ("BYPASS", "another path, method or query might reach a tool", "MCP-2"),
    "Type": ("BYPASS", "a server might decode the body in another way", "MCP-3"),
    "Header": ("BYPASS", "a server might take the call from a header", "MCP-3 MCP-4"),
    "Text": ("BYPASS", "parsers disagree on the text, or find a second message in it", "MCP-4"),
    "Key": ("BYPASS", "parsers disagree on the member that a key names", "MCP-4"),
    "Shape": ("CONFUSION", "not one request, notification or response", "MCP-4"),
    "Name": ("BYPASS", "a method or a tool that would have another's path, or that a server might take for another", "MCP-4"),
}
JSON = ("content-type", "application/json")
NAME_MAX = LIMIT["mcp-name-max"]
START = '{"jsonrpc":"2.0","id":1,'
CALL = START + '"method":"tools/call","params":'
SEARCH = CALL + '{"name":"search"}}'
REFUND = CALL + '{"name":"refund"}}'


def message(method: Any, **params: Any) -> str:
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": method} | ({"params": params} if params else {}))


def with_arguments(arguments: str) -> str:
    return CALL + '{"name":"search","arguments":' + arguments + "}}"


class Requests:
    """Adds the cases of one endpoint."""

    def __init__(self, file: Any, endpoint: str):
        file.group("mcp-request", endpoint=endpoint)
        self.file, self.endpoint = file, endpoint

    def line(self, line: str, expect: str = "valid") -> None:
        method, url = line.split(" ")
        path, _, query = url.partition("?")
        headers, body = ([JSON], SEARCH.encode()) if method == "POST" else ([], b"")
        flag = "Path" if expect == "valid" else "Line"
        self.file.case(line, flag, expect, method=method, path=path, query=query, headers=headers, body=body)

    def send(self, comment: str, flag: str, expect: str, body: str | bytes, headers: Sequence[tuple[str, str]] = (JSON,), method: str = "POST") -> None:
        data = body.encode() if isinstance(body, str) else body
        self.file.case(comment, flag, expect, method=method, path=self.endpoint, query="", headers=list(headers), body=data)


def make(new_file: Any) -> Any:
    file = new_file("mcp", **NOTES)
    file.group("mcp-endpoint")
    for text in ["/", "/mcp", "/mcp/", "/v1.0/My_tools-2", "/a" * 8, "/" + "a" * NAME_MAX]:
        file.case(text[:20], "Endpoint", input=text)
    for text in ["", "mcp", "//", "/mcp//", "/a//b", "/a/../b", "/.well-known/mcp", "/m%63p", "/mcp?a", "/é", "/a" * 9, "/a" + "a" * NAME_MAX]:
        file.case(text[:20], "Endpoint", "invalid", input=text)
    for endpoint, other in [("/", "/mcp"), ("/v1/mcp/", "/v1/mcp//")]:
        requests = Requests(file, endpoint)
        for line in [f"POST {endpoint}", f"GET {endpoint}", f"DELETE {endpoint}", "GET /.well-known/a"]:
            requests.line(line)
        requests.line(f"POST {other}", "MCP-2")
    for line in ["POST /v1/mcp", "GET /v1/mcp"]:
        requests.line(line)
    requests = Requests(file, "/mcp")
    for add in (add_lines, add_messages, add_types, add_headers, add_texts, add_keys, add_shapes, add_names):
        add(requests)
    return file


def add_lines(requests: Requests) -> None:
    for line in ["GET /mcp", "OPTIONS /mcp", "DELETE /mcp", "POST /mcp?", "POST /mcp/", "GET /mcp/", "GET /.well-known/oauth-protected-resource/mcp/", "OPTIONS /.well-known/a"]:
        requests.line(line)
    for path in ["/", "/mcp//", "/MCP", "/m%63p", "/mcp;a", "/mcp/tools/call/search", "/messages", "/.well-known/a", "/mcp?name=refund", "/mcp?_method=DELETE"]:
        requests.line(f"POST {path}", "MCP-2")
    for path in ["/sse", "/mcp/session", "/.well-known/", "/.well-known/../mcp", "/.well-known/%2e%2e/mcp", "/.well-known//a", "/.well-known/a?b", "/mcp?method=tools/call"]:
        requests.line(f"GET {path}", "MCP-2")
    for method in ["HEAD", "PUT", "PATCH", "QUERY", "WEBSOCKET"]:
        requests.line(f"{method} /mcp", "MCP-2")


def add_messages(requests: Requests) -> None:
    for method in [*READS, "tasks/cancel", "tasks/update", "refund", "response", "session", "other/ping", "a/" * 7 + "a", "a" * NAME_MAX]:
        requests.send(method[:40], "Path", "valid", message(method))
    for tool in ["search", "Search", "admin.get-User_2", "...", "0x1", "a" * NAME_MAX, "Order Status", "a " * 31 + "last"]:
        requests.send(f"the tool {tool[:20]}", "Path", "valid", message("tools/call", name=tool))
    for comment, body in {
        "a tool call without an id": REFUND.replace('"id":1,', ""),
        "an id of null": REFUND.replace(":1,", ":null,"),
        "a negative id with a fraction": SEARCH.replace(":1,", ":-1.5,"),
        "the longest id": SEARCH.replace(":1,", f':"{"a" * (LIMIT["mcp-id-max"] - 2)}",'),
        "every key of a tool call": message("tools/call", name="search", arguments={}, _meta={}, task={}, inputResponses={}, requestState=""),
        "an escaped slash": SEARCH.replace("/", r"\/"),
        "an escaped key and name": CALL + r'{"n\u0061me":"r\u0065fund"}}',
        "another call as an argument": with_arguments(REFUND),
        "duplicate arguments": with_arguments('{"name":"refund","name":1,"é":2}'),
        "surrogate pairs and an escaped backslash": with_arguments(r'["\ud83d\uDE00😀","\\ud83d","\u0000"]'),
        "a huge number": with_arguments("[1e999,123456789012345678901234567890]"),
        "deep arguments": with_arguments("[" * 150 + "]" * 150),
        "indented": json.dumps(json.loads(with_arguments('{"a":[{"b":1},{},[]]}')), indent=2),
        "white space around it": f"\r\n {SEARCH}\t\n",
        "a tool's name in a read": message("tools/list", name="refund"),
        "params of null": START + '"method":"ping","params":null}',
        "the most params": message("ping", **{f"k{it}": it for it in range(LIMIT["mcp-members-max"])}),
        "a result": START + '"result":' + REFUND + "}",
        "an error": '{"jsonrpc":"2.0","error":{"code":1,"message":""}}',
    }.items():
        requests.send(comment, "Path", "valid", body)


def add_types(requests: Requests) -> None:
    for kind in ["Application/JSON", "application/json;charset=utf-8", 'application/json \t; Charset="UTF-8"']:
        requests.send(kind, "Type", "valid", SEARCH, [("content-type", kind)])
    others = ["", "text/plain", "application/x-www-form-urlencoded", "multipart/form-data; boundary=a", "application/json-seq", "application/x-ndjson"]
    parameters = [";", "; charset=utf-7", "; charset=utf-16", "; charset=utf-8; charset=utf-7", "; a=multipart/form-data", ", text/plain"]
    for kind in others + ["application/json" + it for it in parameters]:
        requests.send(f"the type {kind}", "Type", "MCP-3", SEARCH, [("content-type", kind)])
    requests.send("no type", "Type", "MCP-3", SEARCH, [])
    for header in [JSON, ("content_type", "text/plain"), ("content-encoding", "gzip"), ("content-encoding", "identity"), ("content.encoding", "br")]:
        requests.send("also {}: {}".format(*header), "Type", "MCP-3", SEARCH, [JSON, header])
    for method in ["GET", "DELETE", "OPTIONS"]:
        requests.send(f"{method} with a type", "Type", "valid", "", method=method)
        requests.send(f"{method} with a body", "Type", "MCP-3", REFUND, method=method)


def add_headers(requests: Requests) -> None:
    def encoded(text: str) -> str:
        return f"=?base64?{base64.b64encode(text.encode()).decode()}?="

    read = message("resources/read", uri="file:///é")
    for expect, body, headers in [
        ("valid", SEARCH, [("mcp-method", "tools/call"), ("mcp-name", "search")]),
        ("valid", SEARCH, [("mcp-name", encoded("search")), ("mcp-param-name", "refund")]),
        ("valid", read, [("mcp-name", encoded("file:///é"))]),
        ("valid", message("tasks/get", taskId="7"), [("mcp-name", "7")]),
        ("MCP-4", SEARCH, [("mcp-name", "refund")]),
        ("MCP-4", REFUND, [("mcp-name", "search")]),
        ("MCP-4", SEARCH, [("mcp-name", "Search")]),
        ("MCP-4", SEARCH, [("mcp-name", "search, refund")]),
        ("MCP-4", SEARCH, [("mcp-name", encoded("refund"))]),
        ("MCP-4", SEARCH, [("mcp-name", "=?BASE64?c2VhcmNo?=")]),
        ("MCP-4", message("tools/call", name="a"), [("mcp-name", "=?base64?YR==?=")]),
        ("MCP-4", message("tools/call", name="a"), [("mcp-name", "=?base64?YQ?=")]),
        ("MCP-4", message("tools/call", name="aa"), [("mcp-name", "=?base64?YQ==YQ==?=")]),
        ("MCP-4", message("tools/call", name="search", requestState="refund"), [("mcp-name", "refund")]),
        ("MCP-4", message("tools/list"), [("mcp-name", "refund")]),
        ("MCP-4", message("tools/list", name="refund"), [("mcp-method", "tools/call"), ("mcp-name", "refund")]),
        ("MCP-4", REFUND, [("mcp-method", "tools/list")]),
        ("MCP-4", START + '"result":{}}', [("mcp-method", "tools/call")]),
        ("MCP-3", SEARCH, [("mcp-name", "search"), ("mcp-name", "refund")]),
        ("MCP-3", SEARCH, [("mcp-method", "tools/call"), ("mcp-method", "tools/call")]),
        ("MCP-3", SEARCH, [("mcp_name", "refund")]),
        ("MCP-3", message("ping"), [("mcp.method", "tools/call")]),
    ]:
        requests.send("; ".join(map(": ".join, headers)), "Header", expect, body, [JSON, *headers])
    for header in [("mcp-method", "tools/call"), ("mcp-name", "refund")]:
        requests.send(f"GET with {header[0]}", "Header", "MCP-3", "", [header], "GET")


def add_texts(requests: Requests) -> None:
    bodies: dict[str, str | bytes] = {
        "empty": "",
        "a batch": f"[{SEARCH},{REFUND}]",
        "a batch of one": f"[{SEARCH}]",
        "two objects": SEARCH + REFUND,
        "two lines": f"{SEARCH}\n{REFUND}",
        "a message in a string": json.dumps(REFUND),
        "a message on a line of its own": with_arguments(f"\n{REFUND}\n"),
        "a batch between carriage returns": with_arguments(f"\r \t[{REFUND}]\r"),
        "a byte order mark": "\ufeff" + SEARCH,
        "a form feed": "\f" + SEARCH,
        "a final zero byte": SEARCH + "\0",
        "a comment": CALL + '{"name":"search"/*,"name":"refund"*/}}',
        "a final comma": CALL + '{"name":"search",}}',
        "single quotes": CALL + "{\"name\":\"search\",'name':'refund'}}",
        "NaN": with_arguments("NaN"),
        "a leading zero": with_arguments("01"),
        "a line break in a string": with_arguments('"\n"'),
        "an unknown escape": with_arguments(r'"\x22"'),
        "a short escape": with_arguments(r'"\u22"'),
        "a lone high surrogate": with_arguments(r'"\ud83d"'),
        "a lone low surrogate": with_arguments(r'{"\ude00":1}'),
        "two high surrogates": with_arguments(r'"\ud83d\ud83d\ude00"'),
        "a surrogate after the name": CALL + r'{"name":"refund\ud800"}}',
        "a lead byte before a quote": with_arguments('"?"').encode().replace(b"?", b"\xe3"),
        "an overlong quote": with_arguments('"?"').encode().replace(b"?", b"\xc0\xa2"),
        "a surrogate in UTF-8": with_arguments('"?"').encode().replace(b"?", b"\xed\xa0\x80"),
    }
    for comment, body in (bodies | {name: SEARCH.encode(name) for name in ("utf-16", "utf-16-le", "utf-32-be")}).items():
        requests.send(comment, "Text", "MCP-4", body)


def add_keys(requests: Requests) -> None:
    for key in ["name", "Name", r"n\u0061me", r"name\u0000", "name ", "tool", "toolName", "__proto__", "\uff4eame"]:
        requests.send(f"{key} after name", "Key", "MCP-4", CALL + f'{{"name":"search","{key}":"refund"}}}}')
        requests.send(f"{key} before name", "Key", "MCP-4", CALL + f'{{"{key}":"refund","name":"search"}}}}')
    for key in ["params", "PARAMS", "param\u017f", r"param\u017f", "name", "_method"]:
        requests.send(f"{key} after params", "Key", "MCP-4", SEARCH[:-1] + f',"{key}":{{"name":"refund"}}}}')
    for key in ["method", "Method", r"m\u0065thod", "me_thod"]:
        requests.send(f"{key} before method", "Key", "MCP-4", START + f'"{key}":"tools/call","method":"ping","params":{{"name":"refund"}}}}')
    for comment, body in {
        "Method in a response": START + '"result":{},"Method":"tools/call","Params":{"name":"refund"}}',
        "only Name": CALL + '{"Name":"refund"}}',
        "two cases in a read": message("resources/read", uri="a", URI="b"),
        "a Kelvin sign in a read": message("tasks/get", taskId="a").replace("kI", "\u212aI"),
        "a long key": message("ping", **{"k" * (NAME_MAX + 1): 1}),
        "too many params": message("ping", **{f"k{it}": it for it in range(LIMIT["mcp-members-max"] + 1)}),
    }.items():
        requests.send(comment, "Key", "MCP-4", body)


def add_shapes(requests: Requests) -> None:
    for comment, body in {
        "an empty object": "{}",
        "only an id": START[:-1] + "}",
        "no version": SEARCH.replace('"jsonrpc":"2.0",', ""),
        "another version": SEARCH.replace("2.0", "1.0"),
        "a version that is a number": SEARCH.replace('"2.0"', "2.0"),
        "an id that is an object": SEARCH.replace(":1,", ":{},"),
        "an id that is true": SEARCH.replace(":1,", ":true,"),
        "a long id": SEARCH.replace(":1,", f':"{"a" * (LIMIT["mcp-id-max"] - 1)}",'),
        "a call with a result": REFUND[:-1] + ',"result":{}}',
        "a response with params": START + '"result":{},"params":{"name":"refund"}}',
        "a response with a method of null": START + '"result":{},"method":null}',
        "a result and an error": START + '"result":{},"error":{}}',
        "params by position": CALL + '["refund"]}',
        "params as a string": message("ping")[:-1] + ',"params":"{}"}',
        "a tool call without params": message("tools/call"),
    }.items():
        requests.send(comment, "Shape", "MCP-4", body)


def add_names(requests: Requests) -> None:
    tools = ["", ".", "..", "search/../refund", "search/refund", "search:refund", "search;refund", "search%2F", "refund ", "refund\n", "refund\0", "\u017fearch"]
    for tool in [*tools, " refund", "re  fund", "re%20fund", "refund ..", "a " * 32 + "a", "a" * (NAME_MAX + 1), ["refund"], 7, None]:
        requests.send(f"the tool {tool!r:.30}", "Name", "MCP-4", message("tools/call", name=tool))
    lookalikes = ["Tools/Call", "tools_call", "tools.call", "toolsCall", "tools/call/search", "tools/call2", "PING", "logging/setlevel"]
    malformed = ["", "/tools/call", "tools//call", "tools/call/", "tools/call ", "../tools/call/search", "tool\u017f/call", "$/cancel", "a/" * 8 + "a"]
    for method in [*lookalikes, *malformed, "a" * (NAME_MAX + 1), ["tools/call"], 7]:
        requests.send(f"the method {method!r:.30}", "Name", "MCP-4", message(method, name="refund"))
