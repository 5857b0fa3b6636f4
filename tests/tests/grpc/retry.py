"""Calls `Crash` once with a retry policy, and prints the name of the code:  retry.py DOOR_PORT"""

import json
import sys

from common import SERVICE, TIMEOUT_SECONDS, connect_door

POLICY = {
    "maxAttempts": 5,
    "initialBackoff": "0.05s",
    "maxBackoff": "0.2s",
    "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE", "INTERNAL", "RESOURCE_EXHAUSTED"],
}
config = json.dumps({"methodConfig": [{"name": [{"service": SERVICE}], "retryPolicy": POLICY}]})
channel, metadata = connect_door(sys.argv[1], [("grpc.enable_retries", 1), ("grpc.service_config", config)])
with channel:
    print(channel.unary_unary(f"/{SERVICE}/Crash").future(b"", TIMEOUT_SECONDS, metadata).code().name)
