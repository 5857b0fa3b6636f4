"""A throwaway certificate authority, and `openssl ts` as a timestamp authority on loopback.

    authority.py DIRECTORY serve             prints the address
    authority.py DIRECTORY issue NAME        writes NAME.pem and NAME.key; see PROFILES
    authority.py DIRECTORY crl [NAME]        writes root.crl, after revoking NAME

The root is DIRECTORY/root.pem. Each request adds a line to DIRECTORY/requests. DIRECTORY/mode, if it
exists, selects a certificate of PROFILES or one of the faults in `reply`, optionally followed by a time.
The mode `limit STATUS SECONDS [date]` allows one request in that time, and adds each status to DIRECTORY/statuses.
"""

import math
import re
import subprocess
import sys
import threading
from collections.abc import Callable
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from time import time as now

P256 = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
P384 = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-384"]
RSA = ["-newkey", "rsa:2048"]
LATER = "20990101000000Z"
# The key, the extensions, the issuer and the end of the validity.
PROFILES = {
    "root": (P256, "issuer", "root", LATER),
    "intermediate": (RSA, "issuer", "root", LATER),
    "tsa": (P256, "tsa", "root", LATER),
    "tsa-rsa": (RSA, "tsa", "intermediate", LATER),
    "tsa-p384": (P384, "tsa", "root", LATER),
    "tsa-expired": (P256, "tsa", "root", "20210101000000Z"),
    "tsa-expired-later": (P256, "tsa", "root", "20220101000000Z"),
    "tsa-of-bank": (P256, "tsa", "bank", LATER),
    "no-issuer": (P256, "no_issuer", "root", LATER),
    "tsa-of-no-issuer": (P256, "tsa", "no-issuer", LATER),
    "bank": (P256, "seal", "root", LATER),
    "bank-rsa": (RSA, "seal", "root", LATER),
    "bank-expired": (P256, "seal", "root", "20210101000000Z"),
}
CONFIG = """
[ca]
default_ca = ca_default
[ca_default]
database = index
new_certs_dir = .
rand_serial = yes
crlnumber = crlnumber
default_crl_days = 7
default_md = sha256
policy = policy
unique_subject = no
[policy]
organizationName = supplied
commonName = supplied
[issuer]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign, cRLSign
[no_issuer]
basicConstraints = critical, CA:true
keyUsage = critical, cRLSign
[tsa]
keyUsage = critical, digitalSignature, nonRepudiation
extendedKeyUsage = critical, timeStamping
[seal]
keyUsage = critical, digitalSignature, nonRepudiation
[plain]
serial = serial
default_policy = 1.2.3.4
digests = sha256
signer_digest = sha256
ess_cert_id_alg = sha256
accuracy = secs:1
[older]
serial = serial
default_policy = 1.2.3.4
digests = sha256
signer_digest = sha512
ess_cert_id_alg = sha1
clock_precision_digits = 3
accuracy = secs:1, millisecs:500, microsecs:100
ordering = yes
tsa_name = yes
[rejecting]
serial = serial
default_policy = 1.2.3.4
digests = sha512
signer_digest = sha256
"""
directory = Path(sys.argv[1])
lock = threading.Lock()
limit_lock = threading.Lock()


def openssl(*arguments: str, data: bytes | None = None) -> bytes:
    return subprocess.run(["openssl", *arguments], cwd=directory, input=data, capture_output=True, check=True).stdout


def issue(name: str) -> list[str]:
    """Returns the options that name the certificate and its key. NAME.csr may exist already."""
    key, extensions, issuer, end = PROFILES.get(name, PROFILES["bank"])
    if not (directory / f"{name}.pem").exists():
        if not (directory / f"{name}.csr").exists():
            openssl("req", "-new", *key, "-nodes", "-subj", f"/O=Example/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
        if name != "root":
            issue(issuer)
        signer = ["-selfsign"] if name == "root" else ["-cert", f"{issuer}.pem"]
        period = ["-startdate", "20190101000000Z", "-enddate", end]
        openssl("ca", "-batch", "-notext", "-config", "openssl.cnf", "-extensions", extensions, *period, *signer,
                "-keyfile", f"{issuer}.key", "-in", f"{name}.csr", "-out", f"{name}.pem")
    return ["-signer", f"{name}.pem", "-inkey", f"{name}.key"]


def stamp(request: bytes, name: str = "tsa", section: str = "plain") -> bytes:
    (directory / "request").write_bytes(request)
    issuer = PROFILES[name][2]
    chain = [] if issuer == "root" else ["-chain", f"{issuer}.pem"]
    return openssl("ts", "-reply", "-config", "openssl.cnf", "-section", section, "-queryfile", "request", *issue(name), *chain)


def sign_again(reply: bytes, name: str, time: str | None, *options: str) -> bytes:
    """Returns a reply that `openssl ts` would not make: with another time, or by an unsuitable certificate."""
    (directory / "reply").write_bytes(reply)
    token = openssl("ts", "-reply", "-in", "reply", "-token_out")
    info = openssl("cms", "-verify", "-noverify", "-inform", "DER", data=token)
    info = re.sub(rb"\d{14}Z", time.encode() + b"Z", info) if time else info
    token = openssl("cms", "-sign", "-cades", "-binary", "-nodetach", "-econtent_type", "id-smime-ct-TSTInfo",
                    "-outform", "DER", *issue(name), *options, data=info)
    granted = bytes.fromhex("3003020100")
    return b"\x30\x82" + (len(granted) + len(token)).to_bytes(2, "big") + granted + token


def flip(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1:]


def reply(request: bytes, mode: str = "tsa", time: str | None = None) -> bytes:
    if time or mode == "bank":
        return sign_again(stamp(request), mode, time)
    faults: dict[str, Callable[[], bytes]] = {
        "other-hash": lambda: stamp(flip(request, 30)),
        "other-nonce": lambda: stamp(flip(request, len(request) - 4)),
        "bad-signature": lambda: flip(good := stamp(request), len(good) - 1),
        "no-certificate": lambda: stamp(bytes([0x30, request[1] - 3]) + request[2:-3]),
        "rejected": lambda: stamp(request, section="rejecting"),
        "html": lambda: b"<html>Please log in</html>",
        "huge": lambda: bytes(1_000_000),
        "pss": lambda: sign_again(stamp(request), "tsa-rsa", None, "-keyopt", "rsa_padding_mode:pss",
                                  "-keyopt", "rsa_pss_saltlen:digest", "-certfile", "intermediate.pem"),
        "tsa-rsa": lambda: stamp(request, mode, "older"),
    }
    return faults.get(mode, lambda: stamp(request, mode))()


class Handler(BaseHTTPRequestHandler):
    last_granted = 0.0

    def is_limited(self, status: str, seconds: str, form: str = "seconds") -> bool:
        """Rejects a request that is too early. Like most limiters, it is a little lenient."""
        with limit_lock, (directory / "statuses").open("a") as log:
            end = Handler.last_granted + float(seconds)
            is_early = now() < end - 0.1
            log.write(f"{status if is_early else 200}\n")
            if not is_early:
                Handler.last_granted = now()
                return False
        self.send_response(int(status))
        self.send_header("retry-after", formatdate(math.ceil(end), usegmt=True) if form == "date" else str(math.ceil(end - now())))
        self.send_header("content-length", "0")
        self.end_headers()
        return True

    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["content-length"]))
        words = (directory / "mode").read_text().split() if (directory / "mode").exists() else []
        with (directory / "requests").open("a") as log:
            log.write(f"{self.headers['content-type']} {self.headers['authorization']}\n")
        if words == ["silent"]:
            threading.Event().wait()
        if words == ["down"]:
            self.send_error(503)
            return
        if words[:1] == ["limit"]:
            if self.is_limited(*words[1:]):
                return
            words = []
        with lock:
            body = reply(request, *words)
        self.send_response(200)
        self.send_header("content-type", "application/timestamp-reply")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: object) -> None:
        pass


if not (directory / "openssl.cnf").exists():
    directory.mkdir(exist_ok=True)
    for file, text in {"openssl.cnf": CONFIG, "index": "", "serial": "01\n", "crlnumber": "01\n", "requests": ""}.items():
        (directory / file).write_text(text)
    issue("tsa")
match sys.argv[2:]:
    case ["serve"]:
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        print(f"127.0.0.1:{server.server_port}", flush=True)
        server.serve_forever()
    case ["issue", name]:
        issue(name)
    case ["crl", *revoked]:
        as_root = ["ca", "-config", "openssl.cnf", "-cert", "root.pem", "-keyfile", "root.key"]
        for name in revoked:
            openssl(*as_root, "-revoke", f"{name}.pem")
        openssl(*as_root, "-gencrl", "-out", "root.crl")
    case _:
        sys.exit(__doc__)
