"""An S3 in memory, which can have the faults that are reported of other storages."""

import dataclasses
import email.utils
import hashlib
import http.server
import re
import secrets
import threading
import time
import urllib.parse

from storage import S3, free_port

# Each is described where it takes effect.
QUIRKS = {
    *("version-ids", "one-write-a-second", "versions", "denies-versions", "ignores-version-ids", "version-ids-in-reads"),
    *("rejects-quotes", "rejects-every-tag", "ignores-unquoted-tags", "ignores-if-match", "ignores-if-none-match"),
    *("ignores-deletes", "fails-to-delete-nothing", "stale-listings", "ignores-start-after", "no-tokens", "serves-every-class"),
}


@dataclasses.dataclass
class Stored:
    content: bytes
    version: str = dataclasses.field(default_factory=lambda: secrets.token_hex(8))
    time: float = dataclasses.field(default_factory=time.time)
    storage_class: str = "STANDARD"
    # S3 serves a restored object, and still lists its cold class.
    is_restored: bool = False

    def __post_init__(self):
        self.tag = hashlib.md5(self.content).hexdigest()


class Imitation(S3):
    """It checks no signature. `objects` has the objects by their paths with the bucket, and `page` is the size of a listing.

    `rejected` maps the names of requests to a status and a code.
    """

    def __init__(self, *quirks, rejected=None, page=1000):
        assert set(quirks) <= QUIRKS, quirks
        self.quirks, self.rejected, self.page = set(quirks), rejected or {}, page
        self.objects, self.versions, self.written, self.lock = {}, {}, {}, threading.Lock()
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.server = Server(("127.0.0.1", self.port), Handler)
        self.server.storage = self
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()

    def sizes(self, prefix):
        """Reads them directly, because listings may have a quirk."""
        with self.lock:
            return {path: len(it.content) for path, it in self.objects.items() if path.startswith(prefix)}

    def freeze(self, pattern, storage_class="GLACIER"):
        """Does what a lifecycle rule does to the objects whose paths match, and returns those."""
        with self.lock:
            paths = [it for it in self.objects if re.search(pattern, it)]
            for path in paths:
                self.objects[path].storage_class = storage_class
            return paths

    def frozen(self):
        with self.lock:
            return [path for path, it in self.objects.items() if it.storage_class != "STANDARD"]

    def respond(self, method, target, headers, body):
        """Returns the status, the headers and the body."""
        path, _, query = target[1:].partition("?")
        path, query = urllib.parse.unquote(path), dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        condition = next((it for it in ("If-Match", "If-None-Match") if it in headers), None)
        name, respond = {
            "GET": ("ListObjectsV2", lambda: self.listing(path, query)) if "list-type" in query else ("GetObject", lambda: self.get(path, query)),
            "PUT": (f"PutObject with {condition}" if condition else "PutObject", lambda: self.put(path, headers, body)),
            "POST": ("DeleteObjects", lambda: self.delete([f"{path}/{it}" for it in re.findall("<Key>(.*?)</Key>", body.decode())])),
            "DELETE": ("DeleteObject", lambda: self.delete_one(path)),
        }[method]
        with self.lock:
            return error(*self.rejected[name]) if name in self.rejected else respond()

    def get(self, path, query):
        stored = self.objects.get(path)
        if "versionId" in query and "ignores-version-ids" not in self.quirks:
            # S3 without the permission s3:GetObjectVersion.
            if "denies-versions" in self.quirks:
                return error(403, "AccessDenied")
            if "versions" not in self.quirks:
                return error(501, "NotImplemented")
            stored = self.versions.get(query["versionId"])
        if not stored:
            return error(404, "NoSuchKey")
        if stored.storage_class != "STANDARD" and not stored.is_restored and "serves-every-class" not in self.quirks:
            return error(403, "InvalidObjectState")
        headers = {"etag": f'"{stored.tag}"', "last-modified": email.utils.formatdate(stored.time, usegmt=True)}
        if "version-ids-in-reads" in self.quirks:
            headers["x-amz-version-id"] = stored.version
        return 200, headers, stored.content

    def put(self, path, headers, body):
        # Cloudflare R2.
        if "one-write-a-second" in self.quirks:
            if time.monotonic() < self.written.get(path, 0) + 1:
                return error(429, "TooManyRequests")
            self.written[path] = time.monotonic()
        if not self.meets_conditions(self.objects.get(path), headers):
            return error(412, "PreconditionFailed")
        stored = self.objects[path] = Stored(body)
        if "versions" in self.quirks:
            self.versions[stored.version] = stored
        # Cloudflare R2 sends an ID although it keeps no versions.
        version = {"x-amz-version-id": stored.version} if self.quirks & {"versions", "version-ids"} else {}
        return 200, {"etag": f'"{stored.tag}"', **version}, b""

    def meets_conditions(self, stored, headers):
        if "If-None-Match" in headers:
            return not stored or "ignores-if-none-match" in self.quirks
        tag = headers["If-Match"]
        if not tag or "ignores-if-match" in self.quirks or "ignores-unquoted-tags" in self.quirks and '"' not in tag:
            return True
        # Ceph and DigitalOcean Spaces reject the quotes.
        if "rejects-every-tag" in self.quirks or "rejects-quotes" in self.quirks and '"' in tag:
            return False
        return stored and stored.tag == tag.strip('"')

    def delete_one(self, path):
        if path not in self.objects and "fails-to-delete-nothing" in self.quirks:
            return error(404, "NoSuchKey")
        self.delete([path])
        return 204, {}, b""

    def delete(self, paths):
        for path in [] if "ignores-deletes" in self.quirks else paths:
            self.objects.pop(path, None)
        return 200, {}, f"<DeleteResult>{''.join(f'<Deleted><Key>{it}</Key></Deleted>' for it in paths)}</DeleteResult>".encode()

    def listing(self, bucket, query):
        prefix, after = query.get("prefix", ""), "" if "ignores-start-after" in self.quirks else query.get("start-after", "")
        after = bytes.fromhex(query.get("continuation-token", "")).decode() or after
        items = {}
        for path, stored in self.objects.items():
            key = path.removeprefix(f"{bucket}/")
            if key == path or not key.startswith(prefix) or "stale-listings" in self.quirks:
                continue
            first, slash, _ = key[len(prefix) :].partition("/")
            if slash and "delimiter" in query:
                items[f"{prefix}{first}/"] = f"<CommonPrefixes><Prefix>{escape(prefix + first)}/</Prefix></CommonPrefixes>"
                continue
            fields = f"<ETag>&quot;{stored.tag}&quot;</ETag><Size>{len(stored.content)}</Size><StorageClass>{stored.storage_class}</StorageClass>"
            items[key] = f"<Contents><Key>{escape(key)}</Key><LastModified>2026-01-01T00:00:00Z</LastModified>{fields}</Contents>"
        keys = sorted(it for it in items if it > after)
        page = keys[: min(self.page, int(query.get("max-keys", self.page)))]
        # A storage that has only the first version of the request sends no token.
        has_token = page != keys and "no-tokens" not in self.quirks
        token = f"<NextContinuationToken>{page[-1].encode().hex()}</NextContinuationToken>" if has_token else ""
        head = f"<IsTruncated>{str(page != keys).lower()}</IsTruncated>{token}"
        return 200, {}, f"<ListBucketResult>{head}{''.join(items[it] for it in page)}</ListBucketResult>".encode()


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, *arguments):
        """Clients leave in the middle of responses."""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        length = int(self.headers.get("content-length", 0))
        if len(body := self.rfile.read(length)) < length:
            return
        status, headers, body = self.server.storage.respond(self.command, self.path, self.headers, body)
        self.send_response(status)
        for header in {**headers, "content-length": len(body)}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_DELETE = do_GET

    def log_message(self, *arguments):
        pass


def error(status, code):
    return status, {}, f"<Error><Code>{code}</Code></Error>".encode() if code else b""


def escape(name):
    """Like S3, it also writes references to the characters that XML forbids."""
    return re.sub("[<>&\0-\x1f]", lambda it: f"&#x{ord(it[0]):x};", name)
