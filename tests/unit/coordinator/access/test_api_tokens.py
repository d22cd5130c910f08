"""API tokens and quotas in the replicated state, the store, and through the leader."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.api.auth.authentication import Forbidden
from node.authorization.caller import Caller, acting_as
from node.cluster.leader_watch import LeaderWatch
from node.coordinator.run import commands as c
from node.coordinator.state.auth.access import AccessLimits, AccessTables, Quota
from node.coordinator.state.auth.api_tokens import ApiToken, matches, new_secret, parse
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.errors import NotFound, RequestInvalid, Unavailable
from node.features import schema
from node.features.access.tokens.background import AccessServiceSettings, ApiAccess
from node.features.access.tokens.leader import AccessRegistry
from node.features.access.tokens.state import ApiTokensUsed, CreateApiToken, RevokeApiToken
from tests.transcripts import transcribed
from tests.unit.cluster.test_certificate_signer import Handler, Wire
from tests.unit.coordinator.plans import Machine
from tests.unit.coordinator.rig import running


def token(id: str = "aa", *, tenant: str = "acme", expires_at: float = 4e9) -> ApiToken:
    return ApiToken(id, b"hash", "ci", tenant, "operator", 0.0, expires_at)


def test_a_token_contains_its_id_and_a_secret_that_is_stored_only_as_a_hash() -> None:
    secret = new_secret()
    parsed = parse(secret.text)
    assert parsed is not None
    assert parsed[0] == secret.id
    assert len(bytes.fromhex(parsed[1])) == 32
    kept = replace(token(secret.id), hash=secret.hash)
    assert matches(kept, parsed[1])
    assert not matches(kept, parsed[1][:-1] + "x")
    assert parsed[1] not in repr(kept)


def test_a_token_is_made_once_used_and_revoked() -> None:
    machine = Machine()
    made = machine.do(CreateApiToken(token())).answers[-1]
    assert isinstance(made, ApiToken)
    assert machine.do(CreateApiToken(token())).answers[-1] == made
    machine.do(ApiTokensUsed(["aa", "gone"]), after=60.0)
    assert machine.state.access.tokens["aa"].used_at == machine.state.now
    assert machine.do(RevokeApiToken("aa")).answers[-1] is None
    refused = machine.do(RevokeApiToken("aa")).answers[-1]
    assert isinstance(refused, CommandRefused)
    assert refused.code == "not_found"


def test_expired_tokens_are_evicted_before_the_token_limit_applies() -> None:
    access, limits = AccessTables(), AccessLimits(api_tokens_max=2, quotas_max=1)
    access.create(token("old", expires_at=5.0), 1.0, limits)
    access.create(token("a"), 1.0, limits)
    access.create(token("b"), 9.0, limits)
    assert set(access.tokens) == {"a", "b"}
    with pytest.raises(Refusal) as refused:
        access.create(token("c"), 9.0, limits)
    assert (refused.value.code, refused.value.limit) == ("overloaded", "api_tokens_max")
    access.set_quota("acme", Quota(5), limits)
    with pytest.raises(Refusal):
        access.set_quota("umbrella", Quota(5), limits)
    access.set_quota("acme", Quota(), limits)
    assert access.quotas == {}


def test_tokens_and_quotas_are_there_after_a_restart(tmp_path: Path) -> None:
    machine = Machine()
    machine.do(CreateApiToken(token()), CreateApiToken(token("bb")), c.SetQuota("acme", Quota(5, None, 7)))
    store = LiveStore(tmp_path / "live.db", schema())
    for index, command in enumerate((None, RevokeApiToken("bb")), start=1):
        if command is not None:
            machine.do(command)
        job = FlushJob(machine.state, index=index, term=1, ended=[], accepted_before=0)
        assert job.encode_some(machine.state, count_max=10)
        store.write(job)
    store.close()
    again = LiveStore(tmp_path / "live.db", schema())
    access = again.load()[0].access
    again.close()
    assert access.tokens == machine.state.access.tokens
    assert access.quotas == {"acme": Quota(5, None, 7)}


def admin(tenant: str, *, everywhere: bool = False) -> Caller:
    return Caller("token:x (boss)", tenant, "admin", "token", everywhere=everywhere)


async def test_tenant_admins_create_list_and_revoke_only_their_own_tenants_tokens(tmp_path: Path) -> None:
    nodes: dict[str, dict[str, Handler]] = {}
    watch = LeaderWatch()
    watch.set("leader", 1)
    async with running(tmp_path, {}) as rig:
        leader = ApiAccess(calls=Wire("leader", nodes), watch=watch, registry=AccessRegistry(rig.engine))
        with acting_as(admin("acme")):
            made, text = await leader.create(name="ci\x1b[31m", tenant="acme", role="viewer", ttl_s=60.0)
            with pytest.raises(Forbidden):
                await leader.create(name="spy", tenant="umbrella", role="viewer", ttl_s=60.0)
            with pytest.raises(Forbidden):
                await leader.create(name="spy", tenant="*", role="viewer", ttl_s=60.0)
            with pytest.raises(RequestInvalid):
                await leader.create(name="x", tenant="no tenant", role="viewer", ttl_s=60.0)
        assert (made.name, made.created_by) == ("ci?[31m", "token:x (boss)")
        assert made.expires_at == pytest.approx(made.created_at + 60.0, abs=5.0)
        with acting_as(admin("umbrella")):
            assert await leader.tokens() == []
            with pytest.raises(NotFound):
                await leader.revoke(made.id)
        with acting_as(admin("default", everywhere=True)):
            assert await leader.tokens() == [made]
        parsed = parse(text)
        assert parsed is not None
        found = await leader.find(parsed[0])
        assert found is not None
        assert matches(found, parsed[1])
        with acting_as(admin("acme")):
            await leader.revoke(made.id)
        assert await leader.find(made.id) is None


async def test_a_node_without_a_replica_queries_the_leader_and_caches_the_token_briefly(
    tmp_path: Path,
) -> None:
    nodes: dict[str, dict[str, Handler]] = {}
    watch, now = LeaderWatch(), [100.0]
    watch.set("leader", 1)
    settings = AccessServiceSettings(cache_ttl_s=5.0, lookups_per_s_max=3)
    async with running(tmp_path, {}) as rig:
        leader = ApiAccess(calls=Wire("leader", nodes), watch=watch, registry=AccessRegistry(rig.engine))
        worker = ApiAccess(
            calls=Wire("worker", nodes), watch=watch, registry=None, settings=settings, clock=lambda: now[0]
        )
        made, _ = await leader.create(name="ci", tenant="acme", role="viewer", ttl_s=60.0)
        assert await worker.find(made.id) == made
        await leader.revoke(made.id)
        now[0] += 4.9
        assert await worker.find(made.id) == made
        now[0] += 0.2
        assert await worker.find(made.id) is None
        for guess in ("a", "b"):
            assert await worker.find(guess) is None
        with pytest.raises(Unavailable, check=transcribed()):
            await worker.find("c")
