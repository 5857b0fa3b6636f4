"""A private certificate authority, and TLS connections under it."""

import contextlib
import select
import socket
import ssl
import subprocess
import threading


class PrivateAuthority:
    """`root` is its own certificate. It has issued `certificate` for `key` and an IPv4 address or a host name."""

    def __init__(self, folder, address, name="Test authority"):
        folder.mkdir()
        self.root, self.certificate, self.key = (folder / name for name in ("root.pem", "server.pem", "server.key"))
        create = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "2"]
        root = ["-subj", f"/CN={name}", "-keyout", "root.key", "-out", self.root, "-addext", "keyUsage=critical,keyCertSign"]
        server = ["-subj", "/CN=storage", "-keyout", self.key, "-out", self.certificate, "-CA", self.root, "-CAkey", "root.key"]
        kind = "IP" if address.replace(".", "").isdigit() else "DNS"
        server += ["-addext", f"subjectAltName={kind}:{address}", "-addext", "basicConstraints=critical,CA:FALSE"]
        for options in root, server:
            subprocess.run(create + options, cwd=folder, check=True, capture_output=True)
        self.address, self.client = address, ssl.create_default_context(cafile=self.root)
        self.server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.server.load_cert_chain(self.certificate, self.key)

    def connect(self, connection):
        """Starts TLS as a client, and returns a socket with the plain text."""
        return decrypted(self.client.wrap_socket(connection, server_hostname=self.address, do_handshake_on_connect=False))

    def accept(self, connection):
        """Starts TLS as the server, and returns a socket with the plain text."""
        return decrypted(self.server.wrap_socket(connection, server_side=True, do_handshake_on_connect=False))


def decrypted(secure):
    """Returns a socket that one thread can read while another writes, which OpenSSL does not allow."""
    inner, outer = socket.socketpair()

    def relay():
        with secure, inner, contextlib.suppress(OSError):
            secure.do_handshake()
            while True:
                source = secure if secure.pending() else select.select([secure, inner], [], [])[0][0]
                # A record may have no data, such as a session ticket.
                source.setblocking(False)
                try:
                    data = source.recv(1 << 16)
                except ssl.SSLWantReadError:
                    continue
                finally:
                    source.setblocking(True)
                if not data:
                    return
                (inner if source is secure else secure).sendall(data)

    threading.Thread(target=relay, daemon=True).start()
    return outer
