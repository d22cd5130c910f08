"""An OpenID Connect issuer on loopback that issues tokens for any user that a test names."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

KEY: Final = ec.generate_private_key(ec.SECP256R1())


class Issuer:
    """Issues tokens, and provides the options that make a node trust them."""

    def __init__(self, url: str) -> None:
        self.url = url

    def options(self, *grants: str) -> tuple[str, ...]:
        """Return the node options for this issuer. Each of `grants` is a value for `--oidc-grant`."""
        given = [word for grant in grants for word in ("--oidc-grant", grant)]
        return ("--oidc-issuer", self.url, "--oidc-audience", "thaiyyal", "--oidc-claim", "groups", *given)

    def token(self, who: str, *groups: str, **claims: Any) -> str:
        """Return a token for a user that is valid for ten minutes."""
        now = int(time.time())
        said = {
            "iss": self.url,
            "aud": "thaiyyal",
            "sub": who,
            "iat": now,
            "exp": now + 600,
            "groups": list(groups),
        }
        return jwt.encode(said | claims, jwt.Key.load(KEY, "ES256"), headers={"kid": "k1"})


@contextmanager
def running_issuer() -> Iterator[Issuer]:
    """Run an issuer for the duration of the block."""
    published = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key())) | {"kid": "k1", "use": "sig"}

    class Answers(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            found = {
                "/.well-known/openid-configuration": {"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"},
                "/keys": {"keys": [published]},
            }.get(self.path)
            body = json.dumps(found).encode()
            self.send_response(200 if found else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Answers)
    issuer = Issuer(f"http://127.0.0.1:{server.server_port}")
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    try:
        yield issuer
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
