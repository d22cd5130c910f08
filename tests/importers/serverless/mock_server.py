"""A loopback mock of the services that Serverless Workflow files call."""

from __future__ import annotations

import json
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

SWAGGER = {
    "swagger": "2.0",
    "basePath": "/v2",
    "paths": {
        "/pet/findByStatus": {
            "get": {"operationId": "findPetsByStatus", "parameters": [{"name": "status", "in": "query"}]}
        },
        "/pet/{petId}": {
            "get": {"operationId": "getPetById", "parameters": [{"name": "petId", "in": "path"}]}
        },
    },
}
OPENAPI = """\
openapi: 3.0.0
servers: [{url: "/{base}", variables: {base: {default: echo}}}]
components: {parameters: {shop: {name: X-Shop, in: header}}}
paths:
  /{id}:
    parameters: [{name: id, in: path}]
    put: {operationId: change, parameters: [{$ref: "#/components/parameters/shop"}], requestBody: {}}
"""


class Server(ThreadingHTTPServer):
    """A mock server that records request paths in `asked`. `/busy/N/…` returns 503 for the first N requests."""

    asked: list[str]

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"


class _Handler(BaseHTTPRequestHandler):
    server: Server

    def answer(self) -> None:
        self.server.asked.append(self.path)
        status, value = self._answer(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
        body = (value if isinstance(value, str) else json.dumps(value)).encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain" if isinstance(value, str) else "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = answer

    def _answer(self, body: str) -> tuple[int, Any]:
        address, login = urlsplit(self.path), self.headers.get("Authorization")
        query = dict(parse_qsl(address.query))
        match address.path.split("/")[1:]:
            case ["v2", "swagger.json"]:
                return 200, SWAGGER
            case ["api.yaml"]:
                return 200, OPENAPI
            case ["v2", "pet", "findByStatus"]:
                return 200, [{"id": 1, "name": "Rex", "status": query["status"]}]
            case ["v2", "pet", id] if id.isdigit():
                return 200, {"id": int(id), "name": "Rex", "status": "available"}
            case ["basic-auth", user, password]:
                return (
                    200 if login == f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}" else 401,
                    {},
                )
            case ["busy", times, *_]:
                return 503 if self.server.asked.count(self.path) <= int(times) else 200, "done"
            case [".well-known", "openid-configuration"]:
                return 200, {"token_endpoint": f"{self.server.url}/oauth2/token"}
            case ["oauth2", "token"]:
                return 200, {
                    "access_token": "for-{client_id}-{client_secret}".format(**dict(parse_qsl(body)))[::-1]
                }
            case ["echo", *_]:
                headers = {name.lower(): value for name, value in self.headers.items()}
                return 200, {"method": self.command, "path": self.path, "headers": headers, "body": body}
        return 404, {}

    def log_message(self, *arguments: Any) -> None:
        """Suppress request logging."""


@contextmanager
def serving() -> Iterator[Server]:
    with Server(("127.0.0.1", 0), _Handler) as server:
        server.asked = []
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
