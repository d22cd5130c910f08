"""Tests the replicated payload table: pins, reference validation, retention, limits and persistence."""

from __future__ import annotations

import math
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.cluster.leader_watch import LeaderWatch
from node.cluster.payloads import wire
from node.cluster.payloads.service import PayloadService
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.auth.access import Quota
from node.coordinator.state.effects import CommandRefused, StartAccepted
from node.coordinator.state.limits import Limits
from node.coordinator.state.resources.payloads import PayloadLimits, PayloadView
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.store.stores import Stores
from node.errors import RequestInvalid
from node.features import schema
from node.language import codec
from node.language.messages import SegmentResult
from node.values.references import (
    CHUNK_BYTES,
    REFERENCE_MARKER,
    PayloadManifest,
    PayloadReference,
    find_references,
    manifest_of,
    object_of,
)
from tests.support.rigs.cluster_rig import Links, MemoryCalls
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, Seg, chain, done, image, make_plan, spawns, start, waits
from tests.unit.coordinator.rig import running, settle

DAY = 86_400.0


def manifest(text: bytes = b"value", chunks: int = 1) -> PayloadManifest:
    return manifest_of([bytes([number]) * CHUNK_BYTES for number in range(chunks - 1)] + [text])


def pin(m: PayloadManifest, keep_s: float = 100.0) -> c.PinPayload:
    return c.PinPayload(m.size, m.head, b"".join(m.chunks), keep_s, m.tenant)


def put(
    machine: Machine, text: bytes = b"value", keep_s: float = 100.0, tenant: str = "default"
) -> PayloadReference:
    """Pin a payload, record it as stored, and return its reference."""
    m = manifest(text)._replace(tenant=tenant)
    machine.do(pin(m, keep_s), c.PayloadStored(m.reference.hash, keep_s))
    return m.reference


def drop(machine: Machine, *references: PayloadReference, after: float = 0.0) -> int:
    found = machine.do(c.DropPayloads([reference.hash for reference in references]), after=after).answers[0]
    assert isinstance(found, int)
    return found


def test_a_payload_is_pinned_stored_and_dropped_after_it_expires() -> None:
    machine = Machine()
    m = manifest(chunks=3)
    answer = machine.do(pin(m)).answers[0]
    assert answer == PayloadView(m.reference.hash, m.size, m.head, False, 1100.0)
    answer = machine.do(c.PayloadStored(m.reference.hash, 300.0), after=1.0).answers[0]
    assert answer == PayloadView(m.reference.hash, m.size, m.head, True, 1301.0)
    assert machine.state.payloads.uses == dict.fromkeys(m.chunks, 1)
    answer = machine.do(pin(m, 10.0)).answers[0]  # pinning again does not shorten the retention
    assert answer == PayloadView(m.reference.hash, m.size, m.head, True, 1301.0)
    assert drop(machine, m.reference, after=299.0) == 0
    assert drop(machine, m.reference, after=1.0) == 1
    assert not machine.state.payloads.rows
    assert not machine.state.payloads.needs(m.chunks[0])


IMPOSSIBLE = [
    {"size": -1, "chunks": b""},
    {"size": 0, "chunks": b""},
    {"size": 1 << 63},
    {"head": 300},
    {"head": -1},
    {"chunks": b"short"},
    {"tenant": "t" * 65_536},
]


@pytest.mark.parametrize("fields", IMPOSSIBLE)
def test_an_invalid_pin_is_rejected(fields: dict[str, object]) -> None:
    machine = Machine()
    answer = machine.do(replace(pin(manifest()), **fields)).answers[0]
    assert isinstance(answer, CommandRefused)
    assert not machine.state.payloads.rows


def test_a_nan_retention_expires_immediately() -> None:
    machine = Machine()
    m = manifest()
    machine.do(pin(m, math.nan), c.PayloadStored(m.reference.hash, math.nan))
    assert drop(machine, m.reference) == 1


async def test_an_invalid_payload_is_not_proposed(tmp_path: Path) -> None:
    links = Links()
    async with running(tmp_path, {}) as rig:
        calls = MemoryCalls(links, "n1")
        service = PayloadService(
            node_id="n1",
            directory=tmp_path / "payloads",
            calls=calls,
            leader_client=LeaderClient(calls, LeaderWatch()),
            coordinator=rig.engine,
            voters=lambda: frozenset({"n1"}),
        )
        worker = MemoryCalls(links, "w1")
        await settle()
        before = len(rig.log.entries)
        good = wire.PinCall(1, 0, bytes(32), 1.0)
        for fields in IMPOSSIBLE:
            call = wire.encode(replace(good, **fields))
            with pytest.raises(RequestInvalid):
                await worker.call("n1", wire.PIN, call, timeout_s=None)
        assert len(rig.log.entries) == before
        await worker.call("n1", wire.PIN, wire.encode(good), timeout_s=None)
        assert len(rig.log.entries) == before + 1
        await service.close()


def test_chunks_that_payloads_share_are_needed_until_the_last_one_goes() -> None:
    machine = Machine()
    one, two = manifest(b"one", chunks=2), manifest(b"two", chunks=2)
    machine.do(pin(one, 10.0), pin(two, 20.0))
    assert machine.state.payloads.uses[one.chunks[0]] == 2
    assert drop(machine, one.reference, two.reference, after=10.0) == 1
    assert machine.state.payloads.needs(two.chunks[0])
    assert drop(machine, two.reference, after=10.0) == 1
    assert not machine.state.payloads.needs(two.chunks[0])


def test_a_start_that_references_an_unstored_payload_is_rejected() -> None:
    plan = chain(1)
    machine = Machine(plan)
    m = manifest()
    context = b"\x81\xa1a" + m.reference.encoded()
    for _ in range(2):
        answer = machine.do(start(plan, context=context, key="k")).answers[0]
        assert isinstance(answer, CommandRefused)
        assert answer.code == "payload_unknown"
        machine.do(pin(m))  # a pin alone is not enough
    assert not machine.state.dedupe, "a refused start keeps no key"
    machine.do(c.PayloadStored(m.reference.hash, 100.0))
    assert isinstance(machine.do(start(plan, context=context)).answers[0], StartAccepted)


def test_no_command_brings_a_payload_into_an_execution_of_another_tenant() -> None:
    plan = make_plan([Seg(effect="wait"), Seg(after=[0])])
    machine = Machine(plan)
    theirs, own = (put(machine, tenant=tenant) for tenant in ("acme", "umbrella"))
    assert theirs != own, "equal values have two names"

    def begin(id: str, **fields: object) -> object:
        return machine.do(start(plan, id=id, tenant="umbrella", **fields)).answers[0]

    gone = manifest(b"gone").reference
    refused = [begin("x", context=each.encoded()) for each in (theirs, gone)]
    assert isinstance(refused[0], CommandRefused)
    assert isinstance(refused[1], CommandRefused)
    text = refused[1].message.replace(gone.hash.hex(), theirs.hash.hex())
    assert (refused[0].code, refused[0].message) == ("payload_unknown", text), "it tells that it exists"
    assert isinstance(begin("x", context=own.encoded()), StartAccepted)
    for command in (
        c.Signal("x", "go", theirs.encoded()),
        c.SkipStep("x", 0, (), theirs.encoded(), "", "", "k"),
    ):
        answer = machine.do(command).answers[0]
        assert isinstance(answer, CommandRefused)
        assert answer.code == "payload_unknown"
    x = machine.state.executions["x"]
    machine.report(x, 0, done(plan, 0, theirs.encoded()))  # a compromised runner
    assert x.error is not None
    assert x.error.code == "result_invalid"
    assert set(x.payloads or ()) <= {own.hash}
    assert drop(machine, theirs, own, after=200.0) == 1, (
        "what umbrella holds or tries keeps nothing of acme's"
    )


def test_a_malformed_reference_or_one_with_a_wrong_size_is_rejected() -> None:
    plan = chain(1)
    machine = Machine(plan)
    reference = put(machine)
    for context in (reference._replace(size=1).encoded(), reference.encoded() + b"\xc0"):
        answer = machine.do(start(plan, context=context)).answers[0]
        assert isinstance(answer, CommandRefused)
        assert answer.code == "payload_unknown"


def test_payloads_are_retained_for_the_execution_and_its_history() -> None:
    plan = chain(1)
    machine = Machine(plan)
    reference = put(machine)
    x = machine.start(plan, context=reference.encoded())
    assert drop(machine, reference, after=DAY) == 0
    machine.report(x, 0, done(plan, 0))
    assert x.status == "completed"
    assert drop(machine, reference, after=7 * DAY - 1) == 0
    assert drop(machine, reference, after=1.0) == 1


def test_payloads_of_outputs_and_signals_are_retained() -> None:
    plan = make_plan([Seg(effect="wait"), Seg(after=[0])])
    machine = Machine(plan)
    early, late, output = (put(machine, text) for text in (b"early", b"late", b"output"))
    x = machine.start(plan)
    machine.do(c.Signal("x", "go", early.encoded()))
    machine.report(x, 0, waits(plan, 0, "signal", name="go"))
    machine.do(c.Signal("x", "go", late.encoded()))
    machine.report(x, 0, done(plan, 0, output.encoded()))
    assert set(x.payloads or ()) == {early.hash, late.hash, output.hash}
    assert drop(machine, early, late, output, after=DAY) == 0


def test_payloads_of_loop_items_and_results_are_retained() -> None:
    plan = make_plan([Seg(body=1), Seg(scope=1)])
    machine = Machine(plan)
    item, result = put(machine, b"item"), put(machine, b"result")
    x = machine.start(plan)
    machine.report(x, 0, spawns(plan, 0, [item.encoded()]))
    machine.report(x, 1, done(plan, 1, result.encoded()), path=(0,))
    assert drop(machine, item, result, after=DAY) == 0
    assert set(x.payloads or ()) == {item.hash, result.hash}


def test_a_result_or_signal_that_references_an_unstored_payload_is_rejected() -> None:
    plan = chain(1)
    machine = Machine(plan)
    x = machine.start(plan)
    gone = manifest().reference.encoded()
    answer = machine.do(c.Signal("x", "go", gone)).answers[0]
    assert isinstance(answer, CommandRefused)
    assert answer.code == "payload_unknown"
    machine.report(x, 0, done(plan, 0, gone))
    assert x.status == "failed"
    assert x.error is not None
    assert x.error.code == "result_invalid"
    assert x.error.message == transcribed()


@pytest.mark.parametrize(
    ("limits", "code"),
    [
        (PayloadLimits(size_max=4), "too_large"),
        (PayloadLimits(bytes_max=9), "storage_full"),
        (PayloadLimits(count_max=1), "storage_full"),
    ],
)
def test_payload_limits_are_enforced(limits: PayloadLimits, code: str) -> None:
    machine = Machine()
    if code == "storage_full":
        put(machine)
    machine.do(c.Configure(Limits(payloads=limits)))
    answer = machine.do(pin(manifest(b"other"))).answers[0]
    assert isinstance(answer, CommandRefused)
    assert answer.code == code
    assert answer.limit or code == "too_large"


def test_a_tenant_quota_does_not_affect_other_tenants() -> None:
    machine = Machine()
    machine.do(c.SetQuota("acme", Quota(payload_bytes_max=9)))
    first = put(machine, b"12345", tenant="acme")
    second = manifest(b"54321")._replace(tenant="acme")
    answer = machine.do(pin(second)).answers[0]
    assert isinstance(answer, CommandRefused)
    assert (answer.code, answer.limit) == ("overloaded", "payload_bytes_max")
    assert isinstance(machine.do(pin(second._replace(tenant="umbrella"))).answers[0], PayloadView)
    assert drop(machine, first, after=100.0) == 1
    assert isinstance(machine.do(pin(second)).answers[0], PayloadView)


def test_a_manifest_with_a_wrong_size_and_an_unknown_pin_are_rejected() -> None:
    machine = Machine()
    for command in (
        c.PinPayload(5, 0, b"", 1.0),
        c.PinPayload(0, 0, b"", 1.0),
        c.PinPayload(5, 0, b"a" * 64, 1.0),
    ):
        assert isinstance(machine.do(command).answers[0], CommandRefused)
    answer = machine.do(c.PayloadStored(b"a" * 32, 1.0)).answers[0]
    assert isinstance(answer, CommandRefused)
    assert answer.code == "not_found"


async def test_the_payload_table_survives_a_store_and_a_snapshot(tmp_path: Path) -> None:
    plan = chain(2)
    machine = Machine(plan)
    used, idle, gone = (put(machine, text, 10.0) for text in (b"used", b"idle", b"gone"))
    machine.start(plan, context=used.encoded())
    stores = Stores(tmp_path, Settings(), schema=schema())
    stores.begin(machine.state, 1, 1)
    await stores.finish(machine.state)
    machine.do(c.PayloadStored(idle.hash, 100.0))
    assert drop(machine, used, idle, gone, after=20.0) == 1
    stores.begin(machine.state, 2, 1)
    await stores.finish(machine.state)
    _, chunks = stores.begin_snapshot()
    data = b"".join(chunks)
    await stores.close()
    live, copy = LiveStore(tmp_path / "live.db", schema()), LiveStore(tmp_path / "copy.db", schema())
    states = [live.load()[0], copy.install([data])[0]]
    live.close()
    copy.close()
    for state in states:
        assert image(state) == image(machine.state)
        assert state.payloads.rows == machine.state.payloads.rows
        assert state.payloads.uses == machine.state.payloads.uses
        assert state.payloads.rows[used.hash].references == 1
        assert state.payloads.bytes_total == machine.state.payloads.bytes_total


def test_a_malformed_reference_from_a_runner_does_not_crash_a_replica() -> None:
    """A cache value comes from a runner and enters an execution without being parsed."""
    plan = make_plan([Seg(effect="wait"), Seg(after=[0])])
    machine = Machine(plan)
    x = machine.start(plan)
    machine.report(
        x, 0, waits(plan, 0, "cache_set", name="k", data=REFERENCE_MARKER + b"nonsense", duration_s=60.0)
    )
    machine.report(x, 0, done(plan, 0))
    assert not x.payloads


def test_expired_rows_are_scanned_in_batches() -> None:
    machine = Machine()
    references = [put(machine, b"%d" % number, float(number % 2)) for number in range(10)]
    table = machine.state.payloads
    assert list(table.expired(machine.now)) == [each.hash for each in references[::2]]
    found: list[bytes] = []
    for after in range(0, 12, 3):
        found += table.expired(machine.now, after=after, count=3)
    assert found == [each.hash for each in references[::2]]


def test_a_child_workflow_retains_the_payloads_that_its_inputs_reference() -> None:
    plan, child = make_plan([Seg(effect="wait")], name="parent"), chain(1)
    machine = Machine(plan, child)
    machine.do(c.RegisterWorkflow("child", child.hash, "", ""))
    reference = put(machine)

    def child_request(named: PayloadReference) -> SegmentResult:
        inputs = object_of(
            [(codec.encode("big"), named.encoded()), (codec.encode("small"), codec.encode(1.0))]
        )
        fields = [(codec.encode("workflow_id"), codec.encode("child")), (codec.encode("inputs"), inputs)]
        return waits(plan, 0, "child", data=object_of(fields))

    machine.start(plan)
    machine.report(machine.state.executions["x"], 0, child_request(reference))
    [started] = [x for x in machine.state.executions.values() if x.parent is not None]
    assert started.context is not None
    assert find_references(started.context) == [reference]
    assert set(started.payloads or ()) == {reference.hash}
    assert drop(machine, reference, after=DAY) == 0
    other = machine.start(plan, id="y")
    machine.report(other, 0, child_request(manifest(b"gone").reference))
    assert other.error is not None
    assert other.error.code == "result_invalid"


def test_a_child_request_that_resembles_a_reference_does_not_crash_a_replica() -> None:
    plan, child = make_plan([Seg(effect="wait")], name="parent"), chain(1)
    machine = Machine(plan, child)
    machine.do(c.RegisterWorkflow("child", child.hash, "", ""))
    x = machine.start(plan)
    bare = [
        (codec.encode("workflow_id"), codec.encode("child")),
        (codec.encode("x"), b"\xc4\x07" + REFERENCE_MARKER),
    ]
    machine.report(x, 0, waits(plan, 0, "child", data=object_of(bare)))
    assert len(machine.state.executions) == 2 or x.error is not None
