"""After random commands of every kind, the state loaded from the store equals the state in memory in every table."""

from __future__ import annotations

import tempfile
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any, Final

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.auth.access import AccessLimits, Quota
from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.cluster.members import ClusterMember, MembersLimits
from node.coordinator.state.cluster.trust import RotationRing, Trust
from node.coordinator.state.cost.usage import UsageLimits
from node.coordinator.state.effects import FinishedExecution
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.limits import KvLimits, Limits
from node.coordinator.state.resources.payloads import PayloadLimits
from node.coordinator.state.resources.vault import VaultLimits
from node.coordinator.state.state import State
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.tables import SingleRowTable
from node.features import schema
from node.features.access.tokens.state import ApiTokensUsed, CreateApiToken, RevokeApiToken
from node.features.kv.state import DeleteKv, PutKv
from node.language import codec
from node.language.messages import StepPolicy, Usage
from node.values.references import manifest_of
from tests.seeds import examples
from tests.unit.coordinator.plans import (
    Machine,
    Seg,
    done,
    failed,
    image,
    make_plan,
    put,
    retrying,
    start,
    waits,
)

LIMITS: Final = Limits(
    write_window=1,
    dedupe_keep_s=40.0,
    dedupe_keys_max=3,
    workflows_max=2,
    paused_queues_max=1,
    breakers_max=2,
    members=MembersLimits(members_max=3, tokens_max=2, removed_max=2, named_clients_max=2),
    payloads=PayloadLimits(count_max=3, history_keep_s=20.0),
    vault=VaultLimits(rows_per_tenant_max=2),
    kv=KvLimits(keys_per_tenant_max=2, operations_kept=3),
    usage=UsageLimits(keep_days=2, rows_max=2),
    access=AccessLimits(api_tokens_max=2, quotas_max=1),
)
PLANS: Final = (
    make_plan([Seg(effect="write", policy=retrying(2)), Seg(after=[0])], name="writes"),
    make_plan(
        [Seg(effect="wait", policy=StepPolicy(on_exhausted="dead_letter")), Seg(after=[0])], name="waits"
    ),
)


class CommandGenerator:
    """Applies random commands. Names and times come from small sets, so that commands often affect the same rows."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.machine = Machine(*PLANS)
        self.number = 0
        self.machine.do(c.Configure(LIMITS))

    def one(self, *of: Any) -> Any:
        return self.rng.choice(of)

    def name(self) -> str:
        return str(self.one("a", "b", "c"))

    def do(self) -> list[FinishedExecution]:
        self.number += 1
        work = self.about_work
        commands = [
            self.one(self.about_members, self.about_tenants, work, work, work)()
            for _ in range(self.one(1, 1, 2))
        ]
        by = self.one(None, Caller("local:ann", "a", "admin", "local"))
        after = self.one(0.0, 0.0, 1.0, 15.0, 90_000.0 if self.number % 10 == 0 else 0.0)
        return self.machine.do(*commands, after=after, chance=self.rng.random(), by=by).finished

    def about_members(self) -> c.Command:
        name, other, on = self.name(), self.name(), self.one(True, False)
        trust = self.machine.state.membership.trust
        now, level = self.machine.now, self.one(1, 19, 20, 20)
        member = ClusterMember(name, "h:1", "h:2", "worker", "1", 1, None, {}, key=b"k", level=level)
        return self.one(
            c.CreateToken(other.encode(), "any", now + 50.0, self.one(1, 2), ""),
            c.RevokeToken(other.encode()),
            c.AdmitMember(other.encode(), member),
            c.MemberUp(name, "h:1", "h:2", self.one("voter", "worker"), "1", 1, None, {}, level),
            c.MemberDown(name),
            c.DrainMember(name, on),
            c.PauseMember(name, on, "ann", ""),
            c.RemoveMember(name, on),
            c.SetTrust(Trust(trust.revision + 1, RotationRing(other.encode()))),
            c.RaiseLevel(level),
            c.PauseQueue(name, on, "ann", ""),
            c.SetNamedClient(name, other.encode(), on),
            c.DeleteNamedClient(name),
        )

    def about_tenants(self) -> c.Command:
        tenant, name, value = self.name(), self.name(), self.name().encode()
        operation, now = str(self.rng.randrange(20)), self.machine.now
        manifest = manifest_of([value * 2000], tenant)
        vault = self.machine.state.vault.rows.get((tenant, "key", name))
        token = ApiToken(name, value, "", tenant, "viewer", 0.0, now + 30.0)
        caller = Caller("x", tenant, "", "none")
        return self.one(
            PutKv(tenant, name, value, self.one(None, None, 0, 3), operation),
            PutKv(tenant, name, value, None, operation),
            DeleteKv(tenant, name, None, operation),
            c.PutVaultRow(tenant, "secret", name, value),
            c.PutVaultRow(tenant, "key", name, value, vault.value if vault is not None else b""),
            c.DeleteSecret(tenant, name),
            CreateApiToken(token),
            RevokeApiToken(name),
            ApiTokensUsed([name]),
            c.SetQuota(tenant, self.one(Quota(), Quota(3))),
            c.PinPayload(manifest.size, manifest.head, b"".join(manifest.chunks), 10.0, tenant),
            c.PayloadStored(manifest.reference.hash, 20.0),
            c.DropPayloads([manifest.reference.hash]),
            c.ReportCalls("a", [ReportedCall(caller, name, "", "forbidden")]),
            c.ForceBreaker(tenant, "http", name, self.one("open", "closed", "auto"), "ann", ""),
            c.MoveBreaker(tenant, "http", name, self.one("open", "closed"), 0.0, 9.0, ""),
        )

    def about_work(self) -> c.Command:
        plan, tenant, name = self.one(*PLANS), self.name(), self.name()
        live = list(self.machine.state.executions.values())
        ended = [x for x in self.machine.finished.values() if x.status == "failed"]
        if ended and self.one(True, False, False):
            x = self.machine.finished.pop(ended[0].id)
            return c.Revive(x.id, encode_execution(x), "ann", "", str(self.number))
        if not live or self.one(True, False, False):
            manifest = manifest_of([name.encode() * 2000], tenant)
            context = self.one(None, codec.encode({"n": 1.0}), manifest.reference.encoded())
            return self.one(
                put(plan),
                c.DropDefinitions([plan.hash]),
                c.RegisterWorkflow(name, plan.hash, "", ""),
                c.DeleteWorkflow(name),
                start(plan, f"x{self.number}", tenant=tenant, workflow_id=name, context=context),
                start(plan, f"x{self.number}", tenant=tenant, key=name, timeout_s=self.one(0.0, 60.0)),
            )
        x = self.one(*live)
        scope = self.one(*scopes_of(x))
        if not scope.attempts:
            return c.Cancel(x.id, "")
        attempt = self.one(*scope.attempts.values())
        key = (x.id, attempt.segment, scope.path, attempt.number)
        plan = next(each for each in PLANS if each.hash == x.plan)
        used = replace(done(plan, attempt.segment), usage=Usage(5, 4, 3, 2, 1))
        keyed = [
            waits(plan, attempt.segment, "cache_set", name=name, data=b"\x01", duration_s=20.0),
            waits(
                plan, attempt.segment, "rate", name=name, data=codec.encode({"count": 1.0, "window_s": 5.0})
            ),
        ]
        return self.one(
            c.Completed(*key, used),
            c.Completed(*key, self.one(failed(), failed(None, retryable=False))),
            c.Completed(*key, self.one(*keyed)),
            c.Lost(*key, "runner_died", "", True),
            c.TimerFired(*key),
            c.GrantWrites([key]),
            c.ParkAttempts(name, [key]),
            c.ReleaseAttempts(name),
            c.Signal(x.id, name, b"\x01", name),
            c.Pause(x.id, "ann", "", name),
            c.Resume(x.id, "ann", "", name),
            c.Terminate(x.id, "ann", "", name),
            self.one(c.PurgeDeadLettersCommand, c.RedriveDeadLettersCommand)([attempt.dead or 1]),
            c.ResolveDeadLetterCommand(attempt.dead or 1, b"\x01"),
        )


def tables(state: State) -> dict[str, Any]:
    """Return the encoded rows of every table, in order."""
    found: dict[str, Any] = {}
    for table in schema().tables:
        if isinstance(table, SingleRowTable):
            found[table.name] = table.take(state)[0]
        else:
            found[table.name] = [(key, table.pack(row)) for key, row in table.of(state).items()]
    return found


def contents(state: State) -> list[Any]:
    """Return the whole state in an order that does not depend on its history."""
    rows = {name: sorted(found) for name, found in tables(state).items()}
    return [rows, image(state), {id: encode_execution(x) for id, x in state.executions.items()}]


@given(st.randoms(use_true_random=False))
@settings(max_examples=examples(40), deadline=None)
def test_a_flush_stores_the_state_as_it_was_when_the_flush_started(rng: Random) -> None:
    world = CommandGenerator(rng)
    ended: list[FinishedExecution] = []
    accepted = 0
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").exists() else None) as directory,
        closing(LiveStore(Path(directory) / "live.db", schema())) as store,
    ):
        for index in range(1, 6):
            for _ in range(rng.randrange(20)):
                ended += world.do()
            state = world.machine.state
            then = contents(state)
            job = FlushJob(state, index=index, term=1, ended=ended, accepted_before=accepted)
            accepted, ended = state.accepted, []
            while not job.encode_some(state, count_max=1):
                ended += world.do()
            store.write(job)
            assert contents(store.load()[0]) == then
