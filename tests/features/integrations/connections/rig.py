"""An HTTP echo server and shared helpers for the connection tests."""

from __future__ import annotations

import json
import os
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

from click.testing import CliRunner

from cli.main import commands
from node.identity.master_keys import new_key_text


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        login = self.headers["Authorization"] or self.headers["X-Key"] or ""
        self.server.logins.append(login)
        onward = unquote(self.path.partition("?to=")[2])
        self.send_response(302 if onward else 401 if "wrong" in login else 200)
        self.send_header("Location", onward)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"login": login, "path": self.path}).encode())

    def log_message(self, *_):
        pass


@contextmanager
def echoing():
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        server.logins = []
        server.place = f"127.0.0.1:{server.server_port}"
        server.url = f"http://{server.place}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def key_file(path, *older):
    """Write a new master key file, and return the node options that use it."""
    path.write_text("\n".join([new_key_text(os.urandom(32)).strip(), *older]))
    path.chmod(0o600)
    return ["--master-key-file", str(path)]


def cli(node, *words, input=None):
    return CliRunner().invoke(commands, ["connections", *words, "--node", node.address], input=input)
