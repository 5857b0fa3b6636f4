"""A TCP relay that records the bytes that it passes, so that no client needs a hook."""

import contextlib
import socket
import threading
from dataclasses import dataclass

import h11


@dataclass
class Exchange:
    """A request and its response. Header names are in lower case, and bodies keep their content coding."""

    method: str
    target: str
    request_headers: list[tuple[str, str]]
    request_body: bytes
    status: int
    headers: list[tuple[str, str]]
    body: bytes

    def header(self, name):
        return next((value for key, value in self.headers if key == name), "")


class Tap:
    """Relays connections from a free port to a loopback port. Clients must not pipeline requests.

    With `credential`, it adds the one header that a shared door needs to each request.
    """

    def __init__(self, port, credential=None):
        self._port = port
        self._header = f"proxy-authorization: Bearer {credential}\r\n".encode() if credential else b""
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._recorded = []
        self.authority = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.url = f"http://{self.authority}"
        spawn(self._accept)

    def exchanges(self):
        """Returns the exchanges so far, in the order in which their requests began."""
        return [parse(bytes(request), bytes(response)) for request, response in self._recorded]

    def _accept(self):
        while True:
            spawn(self._relay, self._listener.accept()[0])

    def _relay(self, client):
        request, response, parser = None, None, None

        def record_request(data):
            nonlocal request, response, parser
            # A response may precede the end of its request, so only the parser can tell where the next begins.
            if parser is None or parser.their_state in (h11.DONE, h11.MUST_CLOSE):
                request, response, parser = bytearray(), bytearray(), h11.Connection(h11.SERVER)
                self._recorded.append((request, response))
            request.extend(data)
            parser.receive_data(data)
            while isinstance(parser.next_event(), h11.Request | h11.Data):
                pass
            if parser.their_state is h11.DONE and (following := parser.trailing_data[0]):
                del request[-len(following) :]
                record_request(following)

        def pass_request(data):
            before = request
            record_request(data)
            return data.replace(b"\r\n", b"\r\n" + self._header, 1) if request is not before else data

        def pass_response(data):
            response.extend(data)
            return data

        with client, socket.create_connection(("127.0.0.1", self._port)) as server:
            responses = spawn(copy, server, client, pass_response)
            copy(client, server, pass_request)
            responses.join()


def spawn(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def copy(source, sink, convert):
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(convert(data))
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def parse(request_bytes, response_bytes):
    request, request_body = read(h11.Connection(h11.SERVER), request_bytes)
    client = h11.Connection(h11.CLIENT)
    client.send(request)
    response, body = read(client, response_bytes)
    method, target = request.method.decode(), request.target.decode()
    return Exchange(method, target, headers(request), request_body, response.status_code, headers(response), body)


def read(connection, data):
    """Returns the head and the body of the message in `data`."""
    connection.receive_data(data)
    head, body = connection.next_event(), b""
    assert isinstance(head, h11.Request | h11.Response), data
    while isinstance(event := connection.next_event(), h11.Data):
        body += event.data
    # A client may leave an event stream after the API's own end marker.
    assert isinstance(event, h11.EndOfMessage) or body.endswith(b"data: [DONE]\n\n"), data
    return head, body


def headers(head):
    return [(name.decode(), value.decode("latin-1")) for name, value in head.headers]
