from __future__ import annotations

import pytest

from node.worker.http_steps.client import AiohttpClient
from tests.support.servers.ledger import Behaviour, ledger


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
