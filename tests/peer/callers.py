"""What `cmtp_caller.py` of docs/guides/nats-callers.md says of requests: JSON on standard input and output.

    {"node": DID, "services": [[{"subject", "headers", "payload" (hex), "at" (microseconds since 1970; now without it)}]]}

Each list of requests goes to a service that knows nothing but the DID.
"""

import json
import sys
import time

from cmtp_caller import Node

CLOCK = time.time_ns


def said(node, request):
    at = request.get("at")
    time.time_ns = CLOCK if at is None else lambda: at * 1000
    try:
        return node.caller(request["subject"], request["headers"], bytes.fromhex(request["payload"]))
    except PermissionError as error:
        return f"refused: {error}"


asked = json.load(sys.stdin)
services = [(Node(asked["node"]), requests) for requests in asked["services"]]
print(json.dumps([[said(node, request) for request in requests] for node, requests in services]))
