"""The package websockets: websockets_client.py URL"""

import os
import random
import ssl
import sys

from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

TIMEOUT_SECONDS = 120
options = {"subprotocols": ["other", "chat"], "max_size": None, "proxy": None}
options |= {"open_timeout": TIMEOUT_SECONDS, "close_timeout": TIMEOUT_SECONDS}
if key := os.environ.get("API_KEY"):
    options["additional_headers"] = {"authorization": f"Bearer {key}"}
    options["ssl"] = ssl.create_default_context(cafile=os.environ["CERTIFICATE"])
url = sys.argv[1].replace("http", "ws", 1)

with connect(f"{url}/room?name=a%20b", **options) as socket:
    print(socket.subprotocol, socket.recv(TIMEOUT_SECONDS))
    for message in ["", "grüße 😈", b"\0\xff", random.Random(1).randbytes(5_000_000)]:
        socket.send(message)
        assert socket.recv(TIMEOUT_SECONDS) == message
    socket.send(["in ", "three ", "fragments"])
    print(socket.recv(TIMEOUT_SECONDS))
    assert socket.ping().wait(TIMEOUT_SECONDS)
    for number in range(200):
        socket.send(str(number))
    assert [socket.recv(TIMEOUT_SECONDS) for _ in range(200)] == [str(number) for number in range(200)]
    socket.close(4000, "done")
print("the client closed:", socket.close_code, socket.close_reason)

with connect(url, **options) as socket:
    socket.send("leave")
    try:
        while True:
            print(socket.recv(TIMEOUT_SECONDS))
    except ConnectionClosed as closed:
        print("the server closed:", closed.rcvd)

try:
    connect(f"{url}/private", **options).close()
except InvalidStatus as error:
    print("rejected:", error.response.status_code, error.response.body.decode())
