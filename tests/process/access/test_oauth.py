"""Tests that `http` steps get a valid token from a real OAuth server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.nodes.node_process import node
from tests.support.servers.oauth_server import INSTALL_DIR, NODE_JS, oauth_server

pytestmark = pytest.mark.skipif(
    NODE_JS is None,
    reason=f"no OAuth server: npm install --prefix {INSTALL_DIR.name} oidc-provider in build/tools",
)


def test_a_client_credentials_token_is_active_and_has_the_requested_scope(tmp_path: Path) -> None:
    client = {"client_id": "shop & co", "client_secret": "s3cret/+ %2F&="}
    wanted = {"grant_type": "client_credentials", "scope": "orders read", **client}
    token = {"id": "token", "type": "http", "data": {"url": "{{ inputs.server }}/token", "form": wanted}}
    asked = {"token": "{{ input.access_token }}", **client}
    look = {"url": "{{ inputs.server }}/token/introspection", "form": asked}
    workflow = {
        "language": 2,
        "nodes": [token, {"id": "look", "type": "http", "data": look}],
        "edges": [{"source": "token", "target": "look"}],
    }
    options = ("--slots", "1", "--allow-http", "--allow-localhost")
    with (
        oauth_server({client["client_id"]: client["client_secret"]}) as server,
        node(tmp_path / "n", *options) as running,
    ):
        body = {"workflow": workflow, "inputs": {"server": server}, "wait_s": 30}
        ended = running.request("POST", "/v1/executions", body)
    assert ended["status"] == "completed", ended
    known = ended["final_output"]
    assert (known["active"], known["scope"], known["client_id"]) == (True, "orders read", client["client_id"])
