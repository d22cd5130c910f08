"""Nodes, runners and commands start without the expensive modules that only some workloads need."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from cli import main
from node.system.startup import import_aiohttp_without_ca_bundle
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


@pytest.mark.parametrize("configured", [None, "company.pem"])
def test_skipping_the_ca_bundle_restores_the_environment(
    configured: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    import aiohttp  # noqa: F401 - Other tests in this process need its usual TLS context.

    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if configured:
        monkeypatch.setenv("SSL_CERT_FILE", configured)
    import_aiohttp_without_ca_bundle()
    assert os.environ.get("SSL_CERT_FILE") == configured


@pytest.mark.parametrize(
    ("words", "skips"), [("run a.json", True), ("run a.json --local", False), ("start", False)]
)
def test_commands_that_run_steps_load_the_ca_bundle(
    words: str, skips: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip = Mock()
    monkeypatch.setattr(main, "import_aiohttp_without_ca_bundle", skip)
    monkeypatch.setattr(main, "permanent_objects", nullcontext)
    name, *options = words.split()
    main._preload(name, options)
    assert skip.called == skips


def test_the_client_verifies_https_with_its_own_context() -> None:
    context = Endpoint("https://127.0.0.1:7410", {}, True).ssl
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert Endpoint("http://127.0.0.1:7410", {}, True).ssl is True
