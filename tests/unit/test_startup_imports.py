"""Nodes, runners and commands start without the expensive modules that only some workloads need."""

from __future__ import annotations

import ssl
import subprocess
import sys

import pytest

from thaiyyal._transport.endpoints import Endpoint

LIBRARIES = {
    "cedarpy",
    "duckdb",
    "dulwich",
    "graphql",
    "jsonschema",
    "openpyxl",
    "prometheus_client",
    "re2",
    "yaml",
}
NODE = """
import cli.server.commands.start, node.features, node.process.main
node.features.load()
"""
COMMANDS = """
import cli.command_registry, cli.main, thaiyyal
assert all(cli.command_registry.load_command(name) for name in ("status", "run", "executions list"))
thaiyyal.SyncClient().close()
"""


@pytest.mark.parametrize(
    ("code", "unwanted"),
    [
        pytest.param(NODE, {"rich", "thaiyyal.client", "thaiyyal._client"}, id="node"),
        pytest.param(
            "import node.worker.runner, node.features.privacy.protection.task_classifier",
            {"aiohttp", "cryptography", "node.language.v2.formats.parsing"},
            id="runner",
        ),
        pytest.param(
            COMMANDS,
            {
                "cryptography",
                "msgspec",
                "node.coordinator",
                "rich.progress",
                "thaiyyal.api.triggers.schedules",
            },
            id="commands",
        ),
    ],
)
def test_expensive_modules_are_not_imported_at_startup(code: str, unwanted: set[str]) -> None:
    program = f"{code}\nimport sys\nprint(*sys.modules)"
    imported = set(subprocess.check_output([sys.executable, "-c", program], text=True).split())
    assert imported & (LIBRARIES | unwanted) == set()


def test_the_client_verifies_https_with_its_own_context() -> None:
    context = Endpoint("https://127.0.0.1:7410", {}, True).ssl
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert Endpoint("http://127.0.0.1:7410", {}, True).ssl is True
