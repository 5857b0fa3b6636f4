"""TLS from a private certificate authority, in front of a plain server."""

import contextlib
import select
import socket
import socketserver
import ssl
import threading

from control_plane import GATEWAY, make_certificate, run


class TlsProxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, folder, port):
        self.authority, signer, certificate, key = (folder / name for name in ("ca.crt", "ca.key", "tls.crt", "tls.key"))
        make_certificate(self.authority, signer, "DNS:authority")
        options = ["-subj", "/CN=storage", "-addext", f"subjectAltName=IP:{GATEWAY}", "-addext", "basicConstraints=CA:FALSE"]
        options += ["-CA", self.authority, "-CAkey", signer, "-keyout", key, "-out", certificate]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *options)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate, key)
        super().__init__((GATEWAY, 0), None)
        self.target, self.url = (GATEWAY, port), f"https://{GATEWAY}:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request, _address):
        with contextlib.suppress(OSError), self.tls.wrap_socket(request, server_side=True) as client, socket.create_connection(self.target) as server:
            while True:
                # One read takes a whole TLS record, so none waits in a buffer that `select` can't see.
                source = select.select([client, server], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (server if source is client else client).sendall(data)

    def close(self):
        self.shutdown()
        self.server_close()
