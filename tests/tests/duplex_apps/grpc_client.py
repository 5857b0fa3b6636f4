"""All four kinds of call with grpcio: grpc_client.py URL"""

import contextlib
import os
import queue
import random
import sys
from pathlib import Path

import grpc

address, settings = sys.argv[1].split("//")[1], [("grpc.enable_http_proxy", 0)]
options = {"timeout": 120}
if key := os.environ.get("API_KEY"):
    options["metadata"] = [("authorization", f"Bearer {key}")]
    credentials = grpc.ssl_channel_credentials(Path(os.environ["CERTIFICATE"]).read_bytes())
    channel = grpc.secure_channel(address, credentials, settings)
else:
    channel = grpc.insecure_channel(address, settings)


@contextlib.contextmanager
def converse(method):
    """Yields a function that sends, and the call. Prints the end of the call."""
    requests = queue.SimpleQueue()
    call = channel.stream_stream(f"/test.Duplex/{method}")(iter(requests.get, None), **options)
    yield requests.put, call
    with contextlib.suppress(grpc.RpcError):
        assert not list(call)
    trailers = [tuple(it) for it in call.trailing_metadata() if it[0].startswith("x-")]
    print(method, call.code().name, repr(call.details() or ""), trailers)
    requests.put(None)


with channel:
    print(channel.unary_unary("/test.Duplex/Reverse")(b"stressed", **options))
    print(list(channel.unary_stream("/test.Duplex/Split")(b"one two three", **options)))
    # The second call exceeds body-max.
    for size in [10, 1_000_000]:
        requests = (random.Random(number).randbytes(size) for number in range(20))
        print(channel.stream_unary("/test.Duplex/Digest")(requests, **options))

    for ending in [None, b"fail"]:
        with converse("PingPong") as (send, call):
            for size in [27182, 0, 8, 1_000_000]:
                send(message := random.Random(size).randbytes(size))
                assert next(call) == message[::-1]
            send(ending)

    with converse("Greet") as (send, call):
        print(next(call))
        send(b"ada")
        print(next(call))
