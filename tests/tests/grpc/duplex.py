"""Plays ping-pong without a deadline, and prints the name of the code and the details:  duplex.py DOOR_PORT [stay]

With "stay", the request does not end.
"""

import contextlib
import queue
import sys

import grpc
from common import SERVICE, connect_door, encode, payload

channel, metadata = connect_door(sys.argv[1])
requests = queue.SimpleQueue()
with channel:
    call = channel.stream_stream(f"/{SERVICE}/FullDuplexCall")(iter(requests.get, None), metadata=metadata)
    with contextlib.suppress(grpc.RpcError):
        for padding, size in [(27182, 31415), (8, 9), (1828, 2653), (45904, 58979)]:
            requests.put(encode({"padding": padding, "sizes": [size]}))
            assert next(call) == payload(size)
    if sys.argv[2:] != ["stay"]:
        requests.put(None)
    print(call.code().name, call.details() or "")
