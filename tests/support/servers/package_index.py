"""A package index (PEP 503) on loopback that serves the wheels of a folder and requires a login."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import ssl
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PASSWORD = "open-sesame"
_LOGIN = "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()


@contextlib.contextmanager
def package_index(folder: Path, certificate: Path | None = None) -> Iterator[str]:
    """Run an index, and yield its URL including the credentials.

    The index reports the hashes that the files had when it started. For HTTPS, pass a folder that `Certificates.write`
    has filled as `certificate`.
    """
    hashes = {each.name: hashlib.sha256(each.read_bytes()).hexdigest() for each in folder.glob("*.whl")}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            name = self.path.strip("/").rpartition("/")[2]
            files = [each for each in hashes if each.startswith(name.replace("-", "_") + "-")]
            body = "".join(
                f'<a href="/files/{each}#sha256={hashes[each]}">{each}</a>' for each in files
            ).encode()
            if name in hashes:
                body = (folder / name).read_bytes()
            if self.headers["Authorization"] != _LOGIN:
                self.send_error(401)
                return
            self.send_response(200 if body else 404)
            self.send_header("Content-Type", "text/html")
            self.send_header("Cache-Control", "no-store")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            with contextlib.suppress(ConnectionError):
                self.wfile.write(body if self.command == "GET" else b"")

        do_HEAD = do_GET

        def log_message(self, *unused: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate / "certificate.pem", certificate / "key.pem")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"{'https' if certificate else 'http'}://ann:{PASSWORD}@127.0.0.1:{server.server_port}/simple"
        finally:
            server.shutdown()
            thread.join()
