"""HSTS is opt-in, and the first admin token is short-lived."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from http.client import HTTPConnection, HTTPMessage
from urllib.parse import urlsplit

import pytest

from tests.support.nodes.embedded_node import EmbeddedNode, Endpoint, Tenant, embedded_node

HSTS = "Strict-Transport-Security"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path_factory.mktemp("hardened") / "data", "--api-hsts") as node:
        yield node


def headers_of(node: Endpoint, path: str) -> HTTPMessage:
    with closing(HTTPConnection(urlsplit(node.address).netloc, timeout=30)) as connection:
        connection.request("GET", path, headers=node.headers)
        return connection.getresponse().headers


@pytest.mark.parametrize("path", ["/", "/v1/whoami", "/v1/missing", "/v1/changes", "/" + "x" * 9000], ids=len)
def test_every_response_has_hsts_if_the_option_is_set(node: EmbeddedNode, tenant: Tenant, path: str) -> None:
    assert headers_of(node, path).get_all(HSTS) == ["max-age=31536000; includeSubDomains"]
    assert HSTS not in headers_of(tenant, path)


def test_the_first_admin_token_expires_after_an_hour(node: EmbeddedNode) -> None:
    assert node.call(node.peer.first_token)
    [token] = node.request("GET", "/v1/access/tokens")["tokens"]
    assert datetime.fromisoformat(token["expires_at"]).timestamp() == pytest.approx(
        time.time() + 3600, abs=600
    )
