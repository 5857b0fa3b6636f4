"""A caller and an API, which make spans with OpenTelemetry's SDK for Python. Each is a process of its own.

shop.py api PORT         serves orders
shop.py call URL KEY     posts an order, and prints the IDs of its trace and its message
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import Request, urlopen

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.propagate import extract, inject
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.trace import SpanKind

provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter()))
tracer = provider.get_tracer("shop")


class Api(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        parent = extract({name.lower(): value for name, value in self.headers.items()})
        with tracer.start_as_current_span("store the order", parent, SpanKind.SERVER):
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response(201)
            self.send_header("content-length", "0")
            self.end_headers()


def call(url: str, key: str) -> None:
    with tracer.start_as_current_span("check out", kind=SpanKind.CLIENT) as span:
        headers = {"authorization": f"Bearer {key}"}
        inject(headers)
        with urlopen(Request(url, b"card=hush-hush", headers)) as response:
            message = response.headers["cmtp-message-id"]
    print(json.dumps({"trace": f"{span.get_span_context().trace_id:032x}", "message": message}))


if sys.argv[1] == "api":
    HTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
else:
    call(*sys.argv[2:])
