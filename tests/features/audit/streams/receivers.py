"""Loopback receivers for audit streams: a real rsyslog, and an HTTP server for JSON lines and OTLP."""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, BinaryIO, Final

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)

from tests.waiting import eventually

RSYSLOG: Final = shutil.which("rsyslogd") or shutil.which("rsyslogd", path="/usr/sbin")
HAS_RSYSLOG: Final = RSYSLOG is not None and any(Path("/usr/lib").glob("*/rsyslog/lmnsd_gtls.so"))
NO_RSYSLOG: Final = "no rsyslog with TLS: install rsyslog and rsyslog-gnutls"


class Certificates:
    """A CA with certificates for `server` (127.0.0.1) and `client`. Like many private CAs, it has no key usage."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._make("ca")
        for name in ("server", "client"):
            signed = ("-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE")
            self._make(name, *signed, "-addext", f"subjectAltName=IP:127.0.0.1,DNS:{name}")
        self.ca = (folder / "ca.crt").read_text()
        self.client = (folder / "client.crt").read_text() + (folder / "client.key").read_text()

    def _make(self, name: str, *more: str) -> None:
        key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key")
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt", *more]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        return taken.getsockname()[1]


class Receiver:
    """Base class that gives access to the messages that a receiver has received."""

    def bodies(self) -> list[Any]:
        raise NotImplementedError

    def numbers(self) -> list[int]:
        """Return the record numbers in order of arrival, including duplicates."""
        found = [each.get("number") or each.get("metadata", {}).get("sequence") for each in self.bodies()]
        return [number for number in found if number]

    def marks(self) -> list[Any]:
        found = [each.get("unmapped", each).get("mark") for each in self.bodies()]
        return [mark for mark in found if mark]


_FIELDS: Final = (
    "protocol-version syslogfacility syslogseverity timereported:::date-rfc3339 app-name procid msgid msg"
)
_CONFIGURATION: Final = """
global(workDirectory="{folder}" maxMessageSize="64k" defaultNetstreamDriverCAFile="{papers}/ca.crt"
       defaultNetstreamDriverCertFile="{papers}/server.crt" defaultNetstreamDriverKeyFile="{papers}/server.key")
module(load="imtcp" streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="x509/certvalid")
template(name="fields" type="string" string="{fields}\\n")
ruleset(name="audit") {{ action(type="omfile" file="{folder}/audit.log" template="fields") }}
input(type="imtcp" address="127.0.0.1" port="{port}" ruleset="audit")
"""


class Rsyslog(Receiver):
    """An rsyslog process that requires a client certificate and writes the parsed fields of each message."""

    def __init__(self, folder: Path, papers: Certificates) -> None:
        folder.mkdir()
        self._folder, self._port = folder, free_port()
        self.address = f"syslog+tls://127.0.0.1:{self._port}"
        fields = " ".join(f"%{name}%" for name in _FIELDS.split())
        text = _CONFIGURATION.format(folder=folder, papers=papers.folder, port=self._port, fields=fields)
        (folder / "conf").write_text(text)
        (folder / "audit.log").touch()

    def start(self) -> None:
        with (self._folder / "said").open("ab") as said:
            command = [str(RSYSLOG), "-n", "-iNONE", "-f", str(self._folder / "conf")]
            self.process = subprocess.Popen(command, stdout=said, stderr=said)
        _wait_for_port(self._port)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        with (self._folder / "audit.log").open("rb+") as file:  # Drop a partly written line.
            file.truncate(file.read().rfind(b"\n") + 1)

    def lines(self) -> list[list[str]]:
        text = (self._folder / "audit.log").read_bytes().rpartition(b"\n")[0].decode()
        return [line.split(" ", 7) for line in text.split("\n") if line]

    def bodies(self) -> list[Any]:
        return [json.loads(line[7]) for line in self.lines()]


@contextlib.contextmanager
def rsyslog(folder: Path, papers: Certificates) -> Iterator[Rsyslog]:
    server = Rsyslog(folder, papers)
    try:
        server.start()
        yield server
    finally:
        server.kill()


def _wait_for_port(port: int) -> None:
    eventually(lambda: socket.create_connection(("127.0.0.1", port)), what=f"port {port}").close()


HttpReply = tuple[int, dict[str, str], bytes]
"""An HTTP response: (status, headers, body)."""


@dataclass
class HttpReceiver(Receiver):
    """Receives JSON lines, and OTLP at `/v1/logs`, which it parses with the OpenTelemetry protobuf definitions."""

    port: int = 0
    judge: Callable[[list[Any]], HttpReply | None] = lambda bodies: None
    """Chooses the response to a request. `None` accepts the request."""
    taken: list[Any] = field(default_factory=list)
    requests: list[tuple[float, int, dict[str, str]]] = field(default_factory=list)
    """The time, size in bytes, and headers of each request."""
    logs: list[Any] = field(default_factory=list)
    """The received `ResourceLogs` messages."""

    def bodies(self) -> list[Any]:
        return list(self.taken)


def partial_success(rejected: int, why: str) -> HttpReply:
    """Return an OTLP success response that rejects some records."""
    answer = ExportLogsServiceResponse()
    answer.partial_success.rejected_log_records = rejected
    answer.partial_success.error_message = why
    return 200, {}, answer.SerializeToString()


@contextlib.contextmanager
def http_receiver(
    papers: Certificates | None = None, port: int = 0, kept: BinaryIO | None = None
) -> Iterator[HttpReceiver]:
    """Run an HTTP receiver. With `papers`, it uses TLS and requires a client certificate."""
    found = HttpReceiver()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            size = int(self.headers["Content-Length"])
            content = self.rfile.read(size)
            if len(content) < size:
                return
            found.requests.append((time.monotonic(), size, dict(self.headers)))
            if self.path == "/v1/logs":
                groups = ExportLogsServiceRequest.FromString(content).resource_logs
                found.logs += groups
                records = [one for each in groups for scope in each.scope_logs for one in scope.log_records]
                bodies = [json.loads(record.body.string_value) for record in records]
            else:
                bodies = [json.loads(line) for line in content.split(b"\n")[:-1]]
            status, headers, body = found.judge(bodies) or (200, {}, b"")
            if status == 200:
                if kept is not None:
                    kept.write(json.dumps(bodies).encode() + b"\n")
                found.taken += bodies
            with contextlib.suppress(OSError):  # The client may have timed out.
                self.send_response(status)
                for name, value in {**headers, "Content-Length": str(len(body))}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress request logging."""

    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    found.port = server.server_port
    if papers is not None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_verify_locations(cadata=papers.ca)
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(papers.folder / "server.crt", papers.folder / "server.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    try:
        yield found
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


class Collector(Receiver):
    """Runs `http_receiver` in a process that can be killed. It writes the acknowledged records to a file."""

    def __init__(self, file: Path) -> None:
        self._file, self._port = file, free_port()
        self.address = f"otlp+http://127.0.0.1:{self._port}"
        file.touch()

    def start(self) -> None:
        command = [sys.executable, "-P", __file__, str(self._port), str(self._file)]
        self.process = subprocess.Popen(command)
        _wait_for_port(self._port)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        with self._file.open("rb+") as file:
            file.truncate(file.read().rfind(b"\n") + 1)

    def bodies(self) -> list[Any]:
        return [body for line in self._file.read_bytes().split(b"\n")[:-1] for body in json.loads(line)]


if __name__ == "__main__":
    with Path(sys.argv[2]).open("ab", buffering=0) as kept, http_receiver(port=int(sys.argv[1]), kept=kept):
        threading.Event().wait()
