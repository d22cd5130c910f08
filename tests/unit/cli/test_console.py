"""`console` prints a link that works, with or without something to log in with."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from cli.commands.console import me
from node.api.authentication import Authenticator
from node.api.local_access import LocalCredential
from node.coordinator.state.access import Quota
from node.coordinator.state.api_tokens import ApiToken, new_secret
from node.features.access.background import ApiAccess
from tests.api_server import Served, serve
from tests.unit.cli.conftest import Command
from tests.unit.cli.test_chaos import free_port


async def test_the_link_has_what_logs_in_behind_its_hash(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("THAIYYAL_API_TOKEN", "tna1-mine")
    result = await command("console", "--node", served.address)
    assert result.out == f"{served.address}/#/login?token=tna1-mine\n"


async def test_the_link_leads_to_a_node_that_answers(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("THAIYYAL_API_TOKEN", "tna1-mine")
    dead = f"127.0.0.1:{free_port()}"
    result = await command("console", "--node", f"{dead},{served.address.removeprefix('http://')}")
    assert result.out.startswith(f"{served.address}/#/login")
    nobody = await command("console", "--node", dead)
    assert (nobody.status, nobody.out) == (3, "")
    assert "no node answers" in nobody.err


async def test_while_no_token_can_be_made_the_link_leads_to_the_node_and_not_to_its_proxy(
    tmp_path: Path, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster without a leader is when somebody wants to look. The API of this test makes no tokens at all."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    credential = LocalCredential()
    async with serve(tmp_path, authenticator=Authenticator(local=credential)) as served:
        host, _, port = served.address.removeprefix("http://").partition(":")
        public = "https://flows.example.org"
        credential.publish(tmp_path, url=served.address, host=host, port=int(port), public_url=public)
        result = await command("console", "--node", served.address)
        credential.withdraw()
    assert result.out.startswith(f"{served.address}/#/login?token=tnl1-")
    assert "leads to the node itself" in result.err


class MemoryAccess(ApiAccess):
    """Makes tokens, and knows nothing of quotas."""

    def __init__(self, *known: ApiToken) -> None:
        self.known = {token.id: token for token in known}

    async def create(
        self,
        *,
        name: str,
        tenant: str,
        role: str,
        ttl_s: float,
        requests_per_s_max: float = 0.0,
        documents_only: bool = False,
    ) -> tuple[ApiToken, str]:
        secret = new_secret()
        now = time.time()
        self.known[secret.id] = token = ApiToken(secret.id, secret.hash, name, tenant, role, now, now + ttl_s)
        return token, secret.text

    async def tokens(self) -> list[ApiToken]:
        return list(self.known.values())

    async def revoke(self, id: str) -> None:
        del self.known[id]

    async def quotas(self) -> dict[str, Quota]:
        raise NotImplementedError

    async def set_quota(self, tenant: str, quota: Quota, keep: tuple[str, ...] = ()) -> Quota:
        raise NotImplementedError


async def test_the_token_of_a_link_through_a_proxy_ends_with_the_day_and_leaves_nothing_behind(
    tmp_path: Path, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    name = f"console of {me()}"
    ended, used, other = (
        ApiToken(id, b"", of, "*", "admin", 0.0, expires_at)
        for id, of, expires_at in (("ended", name, 1.0), ("used", name, 4e9), ("other", "ci", 1.0))
    )
    access = MemoryAccess(ended, used, other)
    credential = LocalCredential()
    async with serve(tmp_path, authenticator=Authenticator(local=credential), access=access) as served:
        host, _, port = served.address.removeprefix("http://").partition(":")
        public = "https://flows.example.org"
        credential.publish(tmp_path, url=served.address, host=host, port=int(port), public_url=public)
        result = await command("console", "--node", served.address)
        credential.withdraw()
    assert list(access.known)[:2] == ["used", "other"]
    [made] = list(access.known.values())[2:]
    assert result.out.startswith(f"{public}/#/login?token=tna1-{made.id}-")
    assert (made.name, made.expires_at - made.created_at) == (name, 12 * 3600)
    assert f"access revoke {made.id}" in result.err


async def test_without_a_credential_it_is_the_plain_address(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("THAIYYAL_API_TOKEN", raising=False)
    result = await command("console", "--node", served.address)
    assert result.out == f"{served.address}/\n"
    assert "asks for a token" in result.err
