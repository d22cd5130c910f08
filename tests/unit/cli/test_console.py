"""Tests that `console` prints a working URL, with or without credentials."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from cli.console.commands.console import user_at_host
from node.api.auth.authentication import Authenticator
from node.api.auth.local_access import LocalCredential
from tests.support.nodes.api_server import DEAD, Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from tests.waiting import until


async def test_the_url_has_the_token_in_its_fragment(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("THAIYYAL_API_TOKEN", "tna1-mine")
    result = await command("console", "--node", served.address)
    assert result.out == f"{served.address}/#/login?token=tna1-mine\n"
    as_json = await command("console", "--node", served.address, "--json")
    assert json.loads(as_json.out) == {"url": result.out.strip()}


async def test_the_url_points_to_a_reachable_node(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("THAIYYAL_API_TOKEN", "tna1-mine")
    result = await command("console", "--node", f"{DEAD},{served.address.removeprefix('http://')}")
    assert result.out.startswith(f"{served.address}/#/login")
    nobody = await command("console", "--node", DEAD)
    assert (nobody.status, nobody.out) == (3, "")
    assert nobody.err == transcribed()


async def test_the_url_bypasses_the_proxy_if_no_token_can_be_created(
    tenant: Tenant, tmp_path: Path, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The console is needed most when the cluster has no leader. The API in this test cannot create tokens."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    credential = LocalCredential()
    async with serve(tenant, authenticator=Authenticator(local=credential), background={}) as served:
        host, _, port = served.address.removeprefix("http://").partition(":")
        public = "https://flows.example.org"
        credential.publish(tmp_path, url=served.address, host=host, port=int(port), public_url=public)
        result = await command("console", "--node", served.address)
        credential.withdraw()
    assert result.out.startswith(f"{served.address}/#/login?token=tnl1-")
    assert result.err == transcribed()


async def test_the_token_in_a_proxy_url_is_short_lived_and_is_cleaned_up(
    tenant: Tenant, tmp_path: Path, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    name = f"console of {user_at_host()}"
    node, access = tenant.node, tenant.node.parts.tokens
    before = {token.id for token in node.call(access.tokens)}
    _, used, other = (
        node.call(access.create, name=each, tenant="*", role="admin", ttl_s=ttl_s)[0]
        for each, ttl_s in ((name, 1.0), (name, 3600.0), ("ci", 1.0))
    )
    await until(lambda: time.time() > other.expires_at, every_s=0.05)
    credential = LocalCredential()
    async with serve(tenant, authenticator=Authenticator(local=credential)) as served:
        host, _, port = served.address.removeprefix("http://").partition(":")
        public = "https://flows.example.org"
        credential.publish(tmp_path, url=served.address, host=host, port=int(port), public_url=public)
        result = await command("console", "--node", served.address)
        credential.withdraw()
    *remaining, made = sorted(
        (each for each in node.call(access.tokens) if each.id not in before), key=lambda each: each.created_at
    )
    assert {each.id for each in remaining} == {used.id, other.id}
    assert result.out.startswith(f"{public}/#/login?token=tna1-{made.id}-")
    assert (made.name, made.expires_at - made.created_at) == (name, pytest.approx(12 * 3600, abs=1))
    assert f"access revoke {made.id}" in result.err


async def test_without_credentials_the_plain_url_is_printed(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    result = await command("console", "--node", served.address)
    assert result.out == f"{served.address}/\n"
    assert result.err == transcribed()
