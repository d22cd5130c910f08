"""No command changes a tenant that its partition does not serve."""

from types import SimpleNamespace

import msgspec
import pytest

from node.authorization.caller import ANY_EPOCH, NO_EPOCH, Caller
from node.authorization.tenants import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import BatchTransition
from node.coordinator.run.commands.interventions import Intervene
from node.coordinator.run.handover import AttemptOutcome
from node.coordinator.run.tenant_fence import apply_fenced, served_part, tenant_source
from node.coordinator.state.cluster.tenant_homes import TenantHome, TenantHomes
from node.coordinator.state.effects import no_effects
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.refusal import Refusal
from node.errors import WrongPartition
from node.features import schema
from node.features.access.policies.state import RecordGrantUsage
from tests.unit.coordinator.plans import Machine, chain, done, image

PLAN = chain(2)

CLUSTER_MODULES = (
    "access.sessions.state",
    "access.workload_identity.state",
    "audit.log.state",
    "backup.state",
    "features.regions.",
    "partitions.directory.state",
    "partitions.placement.",
    "partitions.shared_data.",
)
CLUSTER_COMMANDS = {
    # These concern the whole cluster or partition.
    *("Configure", "SetPrices", "AddPackage", "RemovePackage", "RecordNodeSettings", "ReportCalls"),
    *("CreateApiToken", "ConfirmApiToken", "RevokeApiToken", "ExpireApiToken", "ApiTokensUsed"),
    *(
        "AdmitMember",
        "MemberUp",
        "MemberDown",
        "PauseMember",
        "DrainMember",
        "DrainMemberKeepingVote",
        "DrainMemberWithin",
        "RemoveMember",
    ),
    *("CreateToken", "RevokeToken", "SetTrust", "RaiseLevel", "PauseQueue", "CountNodeTime"),
    *("StartAdoptedPartition", "StartScrub", "ConfirmScrub", "RecordReplicaNodes"),
    # Tenants share definitions, and these two leave the used ones alone.
    *("PutDefinition", "DropDefinitions"),
    # These delete only what has expired. The payloads of a tenant that is not served do not expire.
    *("DropPayloads", "PruneEgressLog"),
}
FENCED = [kind for kind in schema().commands if tenant_source(kind) is not None]


def test_every_command_belongs_to_a_tenant_the_cluster_or_a_move():
    unknown = [
        kind.__name__
        for kind in schema().commands
        if tenant_source(kind) is None
        and not (kind.is_part_of_move or kind is Intervene or kind.__name__ in CLUSTER_COMMANDS)
        and not any(module in kind.__module__ for module in CLUSTER_MODULES)
    ]
    assert not unknown, "set `tenant_from` on these commands, or list them here if they change no tenant"


def closed_machine():
    machine = Machine(PLAN)
    mine, other = machine.start(PLAN, "x", tenant="shop"), machine.start(PLAN, "y", tenant="other")
    machine.state.tenant_homes["shop"] = TenantHome(1, "closed", "eu")
    return machine, mine, other


def test_every_command_of_a_closed_tenant_is_refused_before_it_runs(monkeypatch):
    machine, x, _ = closed_machine()
    state = machine.state
    state.deadletters.letters.load([(7, SimpleNamespace(execution_id="x"))])
    state.payloads.rows.load([(b"p", SimpleNamespace(tenant="shop"))])
    state.breakers.parked["b"] = [(x.number, 0, (), "x")]
    monkeypatch.setattr(
        "node.features.privacy.protection.key_rows.KeyRows.owner", lambda *_: SimpleNamespace(tenant="shop")
    )
    values = {
        "tenant": "shop",
        "workflow": key_of("shop", "w"),
        "execution": "x",
        "record": encode_execution(x),
        "dead_letter": 7,
        "breaker": "b",
        "payload": b"p",
    }
    t = BatchTransition(state, no_effects(), machine.now, 0.5)
    t.caller = Caller("ann", "shop", "admin", "token")
    assert len(FENCED) > 100
    for kind in FENCED:
        path, source = tenant_source(kind)
        field, _, attribute = path.partition(".")
        value = values.get(source, b"key row")
        value = SimpleNamespace(**{attribute: value}) if attribute else value
        fields = dict.fromkeys(kind.__struct_fields__)  # Running the command would fail on these.
        command = kind(**fields | ({field: value} if field else {}))
        if isinstance(command, AttemptOutcome):
            assert apply_fenced(t, command) is None
        for each in () if isinstance(command, AttemptOutcome) else (command, Intervene(command, "")):
            with pytest.raises(Refusal) as refusal:
                apply_fenced(t, each)
            assert refusal.value.code == WrongPartition.code, kind
    assert t.fx == no_effects()


def test_the_other_tenants_of_a_batch_and_of_a_command_continue():
    machine, mine, other = closed_machine()
    before = msgspec.msgpack.encode(mine)
    machine.do(
        c.Completed("x", 0, (), 1, done(PLAN, 0)), c.ParkAttempts("b", [("x", 0, (), 1), ("y", 0, (), 1)])
    )
    assert [ready.execution.id for ready in machine.fx.ready] == [other.id]
    assert msgspec.msgpack.encode(mine) == before


def test_a_refused_claim_of_a_change_request_also_refuses_its_command():
    machine, _, _ = closed_machine()
    before = image(machine.state)
    machine.do(c.ClaimChangeRequest("shop", 1, "carrier"), c.PauseQueue("default", True, "ann", ""))
    assert [answer.code for answer in machine.fx.answers] == [WrongPartition.code] * 2
    assert image(machine.state) == before


def test_nothing_is_proposed_for_a_purged_tenant():
    state = schema().state()
    state.tenant_homes["shop"] = TenantHome(1, "released", "eu", is_purged=True)
    assert not state.tenant_homes.fenced
    mixed = RecordGrantUsage([("shop", "a"), ("other", "b")])
    assert served_part(state, mixed, None) == RecordGrantUsage([("other", "b")])
    with pytest.raises(WrongPartition):
        served_part(state, c.DeleteSecret("shop", "name"), None)


@pytest.mark.parametrize(
    ("epoch", "is_accepted"),
    [(0, False), (2, True), (3, True), (4, False), (NO_EPOCH, True), (ANY_EPOCH, True)],
)
def test_a_tenant_that_has_returned_accepts_only_the_epochs_of_this_stay(epoch, is_accepted):
    homes = TenantHomes()
    homes["shop"] = TenantHome(3, "open", "eu", arrived_in=2)
    try:
        homes.check_caller(Caller("ann", "shop", "admin", "token", epoch=epoch))
    except WrongPartition:
        assert not is_accepted
    else:
        assert is_accepted
