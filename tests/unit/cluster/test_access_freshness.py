"""A node uses the tokens and rules of its replica only while it knows that they are recent."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from node.cluster.access_freshness import CUT_OFF_S_MAX, LAG_S_MAX, AccessFreshness
from node.cluster.leader_watch import LeaderWatch
from node.cluster.rpc import wire as engine_wire
from node.cluster.rpc.leader_progress import LeaderProgress
from node.errors import NotFound, Unavailable
from node.features.access.policies.background import CallAuthorizationService
from node.features.access.tokens.background import AccessServiceSettings, ApiAccess
from node.features.access.tokens.leader import AccessRegistry
from node.features.approvals.signed_links.api import _verify_link
from node.values.signed_links import LinkClaims, link_signer_for
from tests.features.access.policies.test_background import ANN, Leader
from tests.unit.coordinator.access.test_api_tokens import Wire, running


class Follower:
    """A follower whose leader is at entry 10. Its clock advances while it waits to catch up."""

    def __init__(self) -> None:
        self.now, self.applied, self.leaderless_s = 1000.0, 10, 0.0
        self.watch = LeaderWatch()
        self.watch.leaderless_s = lambda: self.leaderless_s
        self.freshness = AccessFreshness(
            calls=self, watch=self.watch, applied_index=self._applied, is_leading=bool, clock=lambda: self.now
        )

    def _applied(self) -> int:
        if self.applied < 10:
            self.now += 1.0
        return self.applied

    async def call(self, peer: str, method: str, payload: bytes, **_: Any) -> bytes:
        if self.leaderless_s:
            raise Unavailable("no link")
        return engine_wire.encode(LeaderProgress(10))


async def test_a_restarted_node_is_not_current_until_it_has_caught_up_with_a_leader() -> None:
    node = Follower()
    node.leaderless_s = float("inf")
    assert not await node.freshness.confirm()
    assert not node.freshness.is_current()
    node.watch.set("leader", 1)
    node.leaderless_s, node.applied = 0.0, 9
    assert not await node.freshness.confirm()
    assert not node.freshness.is_current()
    node.applied = 10
    assert await node.freshness.confirm()
    assert node.freshness.is_current()
    node.watch.is_standby = lambda: True
    assert not node.freshness.is_current()


@pytest.mark.parametrize(
    ("age_s", "leaderless_s", "is_current"),
    [
        (LAG_S_MAX, 0.0, True),
        (LAG_S_MAX + 1, 0.0, False),
        (CUT_OFF_S_MAX, CUT_OFF_S_MAX, True),
        (CUT_OFF_S_MAX + 1, CUT_OFF_S_MAX, False),
    ],
)
async def test_the_age_of_access_data_is_limited(age_s: float, leaderless_s: float, is_current: bool) -> None:
    node = Follower()
    node.watch.set("leader", 1)
    assert await node.freshness.confirm()
    node.now += age_s
    node.leaderless_s = leaderless_s
    assert not leaderless_s or not await node.freshness.confirm()
    assert node.freshness.is_current() is is_current


async def test_a_node_with_old_access_data_and_no_leader_serves_only_its_own_user(tmp_path: Path) -> None:
    watch = LeaderWatch()
    async with running(tmp_path, {}) as old:
        admitting = AccessRegistry(old.engine)
        access = ApiAccess(
            calls=Wire("old", {}),
            watch=watch,
            registry=admitting,
            settings=AccessServiceSettings(patience_s=0.0),
        )
        watch.set("old", 1)
        token, _ = await access.create(name="ci", tenant="acme", role="viewer", ttl_s=60.0)
        watch.set(None, 2)
        assert await access.find(token.id) == token

        watch.has_current_access_data = lambda: False
        with pytest.raises(Unavailable):
            await access.find(token.id)
        rights = CallAuthorizationService(
            Leader().ask, old.engine.authorizer, is_current=watch.has_current_access_data
        )
        assert rights.are_given(ANN) is None
        assert rights.are_given(replace(ANN, method="local")) is False


async def test_a_node_with_old_access_data_asks_whether_a_signed_link_was_revoked() -> None:
    token = link_signer_for(b"old key", "https://node", "e1").url("paid").rpartition("/")[2]
    call = Mock(parameters={"id": "e1", "signal": "paid", "token": token})
    call.node.vault.link_key.return_value = b"old key"

    async def catch_up(tenant: str) -> None:
        call.node.vault.link_key.return_value = b"new key"

    call.node.vault.catch_up = catch_up
    assert await _verify_link(call) == LinkClaims()
    call.node.watch.has_current_access_data.return_value = False
    with pytest.raises(NotFound):
        await _verify_link(call)
