"""A grpcio server with each kind of call, whose messages are plain bytes. It prints its port."""

import hashlib
from concurrent.futures import ThreadPoolExecutor

import grpc


def digest(requests, context):
    total = hashlib.sha256()
    for request in requests:
        total.update(request)
    return total.hexdigest().encode()


def ping_pong(requests, context):
    for request in requests:
        if request == b"fail":
            context.abort(grpc.StatusCode.FAILED_PRECONDITION, "as you wish")
        yield request[::-1]
    context.set_trailing_metadata([("x-ending", "the client's")])


def greet(requests, context):
    yield b"who is there?"
    # The call ends while the client's direction is open.
    yield b"hello, " + next(requests)


METHODS = {
    "Reverse": grpc.unary_unary_rpc_method_handler(lambda request, context: request[::-1]),
    "Split": grpc.unary_stream_rpc_method_handler(lambda request, context: iter(request.split())),
    "Digest": grpc.stream_unary_rpc_method_handler(digest),
    "PingPong": grpc.stream_stream_rpc_method_handler(ping_pong),
    "Greet": grpc.stream_stream_rpc_method_handler(greet),
}
server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("test.Duplex", METHODS)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
server.wait_for_termination()
