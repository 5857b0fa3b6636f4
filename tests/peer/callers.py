"""Verifies NATS requests with the Python package. Standard input has this JSON:

    {"node": DID, "services": [[{"subject", "headers", "payload" (hex), "at" (microseconds since 1970; now without it)}]]}

Each list of requests goes to a service that knows nothing but the DID. The output has a caller or an error for each.
"""

import dataclasses
import json
import sys
import time

import cmtp

CLOCK = time.time_ns


def result(signed, request):
    at = request.get("at")
    time.time_ns = CLOCK if at is None else lambda: at * 1000
    try:
        caller = signed.verify(request["subject"], request["headers"], bytes.fromhex(request["payload"]))
    except cmtp.VerificationError as error:
        return {"error": str(error)}
    fields = {name.rstrip("_").replace("_", "-"): value for name, value in dataclasses.asdict(caller).items() if value is not None}
    return fields | {"deadline": str(round(caller.deadline * 1_000_000))}


given = json.load(sys.stdin)
services = [(cmtp.nats.RequireCaller(node=given["node"]), requests) for requests in given["services"]]
print(json.dumps([[result(signed, request) for request in requests] for signed, requests in services]))
