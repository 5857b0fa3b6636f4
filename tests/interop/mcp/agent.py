"""An agent on either version of the Python SDK: agent.py URL REVISION CREDENTIAL. It prints what it has seen, as JSON.

CREDENTIAL is a bearer token, `login` for OAuth, or `none`.
"""

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from http.cookiejar import CookieJar
from importlib.metadata import version
from urllib import request
from urllib.parse import parse_qsl, urlsplit

import mcp
from mcp.client.auth import OAuthClientProvider
from mcp.client.streamable_http import streamable_http_client
from mcp.shared import auth
from mcp.types import ElicitResult

IS_FIRST = version("mcp").startswith("1.")
if IS_FIRST:
    import httpx
    from mcp import McpError
else:
    import httpx2 as httpx
    from mcp import MCPError as McpError

URL, REVISION, CREDENTIAL = sys.argv[1:]
CURRENT = "2026-07-28"
CALLBACK = "http://127.0.0.1/callback"


class Login(request.HTTPRedirectHandler):
    """A browser that follows the provider's redirects up to the callback, and the store of tokens."""

    tokens = client = callback = None

    def http_error_303(self, sent, response, code, message, headers):
        if not headers["location"].startswith(CALLBACK):
            return super().http_error_303(sent, response, code, message, headers)
        self.callback = dict(parse_qsl(urlsplit(headers["location"]).query))
        return response

    async def open(self, url):
        request.build_opener(self, request.HTTPCookieProcessor(CookieJar())).open(url).close()

    async def result(self):
        assert "code" in self.callback, self.callback
        return (self.callback["code"], self.callback["state"]) if IS_FIRST else auth.AuthorizationCodeResult(**self.callback)

    async def get_tokens(self):
        return self.tokens

    async def set_tokens(self, tokens):
        self.tokens = tokens

    async def get_client_info(self):
        return self.client

    async def set_client_info(self, client):
        self.client = client


async def approve(_context, _question):
    return ElicitResult(action="accept", content={"name": "ada"})


@asynccontextmanager
async def connect(login):
    options = {}
    if CREDENTIAL == "login":
        metadata = auth.OAuthClientMetadata(redirect_uris=[CALLBACK], token_endpoint_auth_method="none")
        options["auth"] = OAuthClientProvider(URL, metadata, login, login.open, login.result)
    elif CREDENTIAL != "none":
        options["headers"] = {"authorization": f"Bearer {CREDENTIAL}"}
    async with httpx.AsyncClient(timeout=60, **options) as http:
        transport = streamable_http_client(URL, http_client=http)
        if IS_FIRST:
            async with transport as (read, write, _), mcp.ClientSession(read, write, elicitation_callback=approve) as session:
                yield session, (await session.initialize()).protocolVersion
        else:
            async with mcp.Client(transport, mode="auto" if REVISION == CURRENT else "legacy", elicitation_callback=approve) as client:
                yield client, client.protocol_version


async def main():
    login, progress = Login(), []

    async def note(done, _total, _message):
        progress.append(done)

    async with connect(login) as (client, revision):

        async def call(tool, size=0, **options):
            try:
                return (await client.call_tool(tool, {"query": "é" * size}, **options)).content[0].text
            except McpError as error:
                return {"code": error.error.code, "message": error.error.message}

        seen = {
            "revision": revision,
            "tools": [tool.name for tool in (await client.list_tools()).tools],
            "resource": (await client.read_resource("shop://caf%C3%A9")).contents[0].text,
            "prompt": (await client.get_prompt("greet")).messages[0].content.text,
            "refunds": [await call("refund", 3), await call("refund", 50_000)],
            "searches": [await call("search", 3, progress_callback=note), await call("search", 50_000)],
            "progress": progress,
            "approver": None if revision == CURRENT else await call("ask"),
            "token": login.tokens and login.tokens.access_token,
        }
    print(json.dumps(seen))


asyncio.run(main())
