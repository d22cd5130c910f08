"""A small file server for `http` steps, with downloads and uploads by file name."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from mimetypes import guess_type
from typing import Any


@contextmanager
def file_server(**files: bytes) -> Iterator[tuple[str, dict[str, bytes]]]:
    """Serve `files` by name and store uploads. Yield the URL and the stored files."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_: Any) -> None:
            pass

        def do_GET(self) -> None:
            name = self.path.strip("/")
            self.answer(files[name], guess_type(name)[0] or "application/octet-stream")

        def do_PUT(self) -> None:
            files[self.path.strip("/")] = self.rfile.read(int(self.headers["Content-Length"]))
            self.answer(b"{}", "application/json")

        def answer(self, body: bytes, kind: str) -> None:
            self.send_response(200)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Disposition", f'inline; filename="{self.path.strip("/")}"')
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}", files
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
