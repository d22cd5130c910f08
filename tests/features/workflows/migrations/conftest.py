from __future__ import annotations

import itertools
import os

import pytest

from node.identity.master_keys import new_key_text
from node.worker.http_steps.client import AiohttpClient
from tests.features.workflows.migrations.deployed import Project
from tests.support.nodes.embedded_node import embedded_node
from tests.support.servers.ledger import Behaviour, ledger

_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def _server():
    with ledger() as opened:
        opened.behave = lambda attempt: Behaviour(status={"refuses": 400, "busy": 429}.get(attempt.name, 200))
        yield opened


@pytest.fixture
def sink(_server):
    """A real server that records every request, and refuses those to /refuses and /busy."""
    _server.attempts.clear()
    return _server


@pytest.fixture
async def http():
    client = AiohttpClient()
    yield client
    await client.close()


@pytest.fixture(scope="module")
def code_node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("code")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    with embedded_node(folder / "data", "--master-key-file", str(folder / "key")) as node:
        yield node


@pytest.fixture
def project(code_node, tmp_path):
    with code_node.client() as client:
        yield Project(code_node, client, tmp_path / f"shop_{next(_NUMBERS)}.py")
