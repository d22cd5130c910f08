"""An in-process OTLP receiver that accepts traces over HTTP like a collector, and stores their spans."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)


@dataclass
class Span:
    """A span as a tracing backend would show it."""

    trace_id: str
    span_id: str
    parent_id: str
    name: str
    kind: int
    start: int
    end: int
    attributes: dict[str, Any]
    links: tuple[str, ...]
    failed: bool
    node_id: str
    trace_state: str


@dataclass
class Receiver:
    address: str = ""
    spans: list[Span] = field(default_factory=list)
    answers: list[int] = field(default_factory=list)
    """The statuses of the next responses. Later responses have status 200."""
    retry_after: str = ""
    """The Retry-After header of error responses."""
    refuses: int = 0
    """The number of spans per request that are reported as rejected in a partial success."""
    requests: int = 0
    headers: dict[str, str] = field(default_factory=dict)

    def named(self, name: str) -> list[Span]:
        return [span for span in list(self.spans) if span.name == name]


@contextlib.contextmanager
def receiver() -> Iterator[Receiver]:
    """Run a receiver on a free loopback port."""
    found = Receiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            assert self.path == "/v1/traces"
            request = ExportTraceServiceRequest()
            request.ParseFromString(self.rfile.read(int(self.headers["Content-Length"])))
            found.requests += 1
            found.headers = {name.lower(): value for name, value in self.headers.items()}
            status = found.answers.pop(0) if found.answers else 200
            if status == 200:
                found.spans += _spans(request)
            answer = ExportTraceServiceResponse()
            if status == 200 and found.refuses:
                answer.partial_success.rejected_spans = found.refuses
                answer.partial_success.error_message = "too old"
            body = answer.SerializeToString()
            self.send_response(status)
            if status != 200 and found.retry_after:
                self.send_header("Retry-After", found.retry_after)
            self.send_header("Content-Type", "application/x-protobuf")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress the request log."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    found.address = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield found
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@contextlib.contextmanager
def black_hole() -> Iterator[str]:
    """Yield the URL of a server that accepts connections, but never reads or responds."""
    with socket.create_server(("127.0.0.1", 0), backlog=128) as hole:
        yield f"http://127.0.0.1:{hole.getsockname()[1]}"


def _spans(request: ExportTraceServiceRequest) -> list[Span]:
    found = []
    for group in request.resource_spans:
        resource = _plain(group.resource.attributes)
        for scope in group.scope_spans:
            found += [
                Span(
                    span.trace_id.hex(),
                    span.span_id.hex(),
                    span.parent_span_id.hex(),
                    span.name,
                    span.kind,
                    span.start_time_unix_nano,
                    span.end_time_unix_nano,
                    _plain(span.attributes),
                    tuple(link.span_id.hex() for link in span.links),
                    span.status.code == 2,
                    resource["service.instance.id"],
                    span.trace_state,
                )
                for span in scope.spans
            ]
    return found


def _plain(attributes: Any) -> dict[str, Any]:
    return {pair.key: next(iter(MessageToDict(pair.value).values()), None) for pair in attributes}
