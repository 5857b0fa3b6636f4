"""An MCP server on either version of the Python SDK: server.py RUNS. It appends each run of a tool to that file."""

import socket
import sys
from importlib.metadata import version

import uvicorn
from pydantic import BaseModel

if version("mcp").startswith("1."):
    from mcp.server.fastmcp import Context
    from mcp.server.fastmcp import FastMCP as Server
else:
    from mcp.server.mcpserver import Context
    from mcp.server.mcpserver import MCPServer as Server

server = Server("shop", log_level="WARNING")


class Approval(BaseModel):
    name: str


def record(tool):
    with open(sys.argv[1], "a") as runs:
        print(tool, file=runs)


@server.tool(description="Finds an order")
async def search(query: str, context: Context) -> str:
    record("search")
    await context.report_progress(1, 2)
    return f"found {len(query)} characters"


@server.tool(description="Pays an order back")
def refund(query: str = "") -> str:
    record("refund")
    return "refunded"


@server.tool(description="Asks the user for a name")
async def ask(context: Context) -> str:
    return (await context.elicit("Who approves?", Approval)).data.name


@server.resource("shop://caf%C3%A9", description="The opening hours")
def hours() -> str:
    return "open"


@server.prompt(description="Greets a customer")
def greet() -> str:
    return "hello"


listener = socket.create_server(("127.0.0.1", 0))
print(f"listens on http://127.0.0.1:{listener.getsockname()[1]}", flush=True)
uvicorn.Server(uvicorn.Config(server.streamable_http_app(), log_level="warning")).run([listener])
