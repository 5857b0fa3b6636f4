"""A server on the package websockets. It prints its port."""

from contextlib import suppress

from websockets.exceptions import ConnectionClosed
from websockets.sync.server import serve


def handle(socket):
    socket.send(f"welcome to {socket.request.path}")
    with suppress(ConnectionClosed):
        while (message := socket.recv()) != "leave":
            socket.send(message)
        socket.close(4001, "as you wish")


def reject_private(socket, request):
    return socket.respond(403, "members only\n") if request.path == "/private" else None


with serve(handle, "127.0.0.1", 0, subprotocols=["chat"], process_request=reject_private, max_size=None) as server:
    print(server.socket.getsockname()[1], flush=True)
    server.serve_forever()
