"""Tests how large values are offloaded and restored in runners, worker pools, responses and declared inputs."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from node.api.responses.render import value_json
from node.api.shared.queries import SendSignal
from node.cluster.leader_watch import LeaderWatch
from node.cluster.payloads.engine import PayloadEngine
from node.cluster.payloads.outbox import ResultOutbox
from node.cluster.payloads.pool import PayloadPool
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.sources import FileSource, PayloadSource
from node.cluster.payloads.store import ObjectStore
from node.cluster.rpc.forwarding import ClusterEngine
from node.cluster.vault_manager import KeyMissing
from node.coordinator.engine import ExecutionView
from node.errors import NotFound, OutcomeUnknown, Overloaded, StorageFull, TooLarge, Unavailable
from node.features import schema
from node.features.dead_letters.queries import GetDeadLetter
from node.features.dead_letters.views import DeadLetterView
from node.features.executions.control.queries import CancelExecution
from node.language import codec
from node.language.messages import SegmentResult, StepError, Task, Wait
from node.values.encrypted_format import wrap_encrypted_body
from node.values.input_binding import bind_opaque_inputs
from node.values.json_references import with_json_references
from node.values.references import (
    CHUNK_BYTES,
    VALUE_INLINE_MAX,
    PayloadReference,
    find_references,
    manifest_of,
    object_of,
    object_path,
    reference_of,
)
from node.values.runner_payloads import PayloadLost, RunnerPayloads, outbox_path
from node.worker.messages import LostCode, TaskFrame, TaskKey, TaskOutcome
from tests.formats import sample
from tests.support.rigs.forwarding_rig import Wires
from tests.support.rigs.payload_rig import value
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import chain, done
from tests.unit.coordinator.rig import Rig, running
from tests.waiting import until

BIG = value(2.5)
encode = msgspec.msgpack.encode


def pieces(data: bytes) -> list[bytes]:
    return [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]


def stored(directory: Path, data: bytes) -> PayloadReference:
    store = ObjectStore(directory, reserve_bytes=0)
    for piece in pieces(data):
        store.put(piece)
    manifest = manifest_of(pieces(data))
    store.put(manifest.encoded())
    (directory / "outbox").mkdir(exist_ok=True)
    return manifest.reference


def task(**fields: Any) -> Task:
    values: dict[str, Any] = {"inputs": {}, "state": None, "context": None, "item": None, "resume": None}
    return Task("x", 0, (), 1, b"", **(values | fields), idempotency_key="k", deadline_s=None)


def result(**outputs: bytes) -> SegmentResult:
    return SegmentResult({int(name[1:]): output for name, output in outputs.items()}, (), None, {})


# ---- runners -----------------------------------------------------------------------------------------------------


def test_every_payload_reference_in_a_task_is_resolved(tmp_path: Path) -> None:
    named = stored(tmp_path, BIG).encoded()
    runner = RunnerPayloads(tmp_path)
    inside = b"\x81\xa7payload" + named
    filled = runner.resolve_references(
        task(inputs={1: named, 2: codec.encode(2.0)}, context=inside, item=b"\x91" + named, resume=inside)
    )
    assert filled.inputs == {1: BIG, 2: codec.encode(2.0)}
    assert filled.context == filled.resume == b"\x81\xa7payload" + BIG
    assert filled.item == b"\x91" + BIG
    plain = task(inputs={1: codec.encode("text")})
    assert runner.resolve_references(plain) is plain


def test_a_damaged_or_missing_chunk_is_reported_and_removed(tmp_path: Path) -> None:
    reference = stored(tmp_path, BIG)
    path = object_path(tmp_path / "objects", manifest_of(pieces(BIG)).chunks[1])
    path.write_bytes(b"x" * CHUNK_BYTES)
    for _ in ("damaged", "removed"):
        with pytest.raises(PayloadLost, check=transcribed()):
            RunnerPayloads(tmp_path).resolve_references(task(context=reference.encoded()))


def test_big_outputs_go_to_the_outbox_and_small_ones_stay(tmp_path: Path) -> None:
    stored(tmp_path, b"x")
    edge = codec.encode("x" * (VALUE_INLINE_MAX - 3))
    assert len(edge) == VALUE_INLINE_MAX
    cut = RunnerPayloads(tmp_path).offload(result(s1=edge, s2=BIG, s3=BIG), "default")
    assert cut.outputs[1] == edge
    reference = reference_of(cut.outputs[2])
    assert reference == manifest_of(pieces(BIG)).reference
    assert cut.outputs[3] == cut.outputs[2]
    assert [path.name for path in (tmp_path / "outbox").iterdir()] == [reference.hash.hex()]
    assert outbox_path(tmp_path / "outbox", reference.hash).read_bytes() == BIG
    small = result(s1=edge)
    assert RunnerPayloads(tmp_path).offload(small, "default") is small


def test_large_inputs_of_a_child_execution_go_to_the_outbox_too(tmp_path: Path) -> None:
    stored(tmp_path, b"x")
    request = {"workflow_id": "w", "inputs": {"big": "x" * 70_000, "small": 1.0}, "on_cancel": "cancel"}
    child_request = msgspec.structs.replace(result(), wait=Wait(0, "child", data=codec.encode(request)))
    wait = RunnerPayloads(tmp_path).offload(child_request, "default").wait
    assert wait is not None
    assert wait.data is not None
    [reference] = find_references(wait.data)
    named = {"$payload": reference.hash.hex(), "bytes": float(reference.size)}
    assert codec.decode(with_json_references(wait.data)) == request | {"inputs": {"big": named, "small": 1.0}}
    assert outbox_path(tmp_path / "outbox", reference.hash).read_bytes() == codec.encode("x" * 70_000)


# ---- References and declared inputs ------------------------------------------------------------------------


def test_responses_show_references_for_values_that_are_not_inlined() -> None:
    reference = PayloadReference(b"a" * 32, 70_000, 0xDB)
    data = object_of([(codec.encode("a"), reference.encoded()), (codec.encode("b"), codec.encode(1.0))])
    name = {"$payload": "61" * 32, "bytes": 70_000.0}
    assert codec.decode(with_json_references(data)) == {"a": name, "b": 1.0}
    assert value_json(reference.encoded()) == b'{"$payload":"%s","bytes":70000}' % (b"61" * 32)


def test_declared_inputs_are_type_checked_and_stay_references() -> None:
    text, items = PayloadReference(b"a" * 32, 70_000, 0xDB), PayloadReference(b"b" * 32, 70_000, 0xDD)
    given = object_of(
        [(codec.encode("text"), text.encoded()), (codec.encode("list"), b"\x91" + items.encoded())]
    )
    seen: list[Any] = []

    def bind(data: bytes | None, unread: Any = (), is_stored: bool = False) -> bytes | None:
        assert data is not None
        assert [codec.decode(name) for name in unread] == ["text", "list"]
        seen.append(codec.decode(data))
        return codec.encode(codec.decode(data) | {"more": "default"})

    bound = bind_opaque_inputs(bind, given)
    assert seen == [{"text": "", "list": [[]]}]
    assert bound is not None
    assert find_references(bound) == [text, items]
    assert codec.decode(with_json_references(bound))["more"] == "default"
    assert bind_opaque_inputs(lambda data, *_: data, None) is None
    assert bind_opaque_inputs(lambda *_: None, given) == given


# ---- the pool ------------------------------------------------------------------------------------------------------


class FakePool:
    """A fake pool that records the submitted and cancelled tasks."""

    credits_max = 7

    def __init__(self) -> None:
        self.tasks: dict[TaskKey, TaskFrame] = {}
        self.cancelled: list[TaskKey] = []
        self.is_full = False

    def submit(self, frames: Sequence[TaskFrame]) -> None:
        if self.is_full:
            raise Overloaded("the worker has 7 tasks already", limit="backlog_max")
        for frame in frames:
            each = frame.task
            self.tasks[(each.execution_id, each.segment, each.path, each.attempt)] = frame

    def cancel(
        self, execution_id: str, segment: int, path: tuple[int, ...], attempt: int, *, gently: bool = False
    ) -> None:
        self.cancelled.append((execution_id, segment, path, attempt))

    def lose_writes(self, code: LostCode, reason: str, expired_s: float) -> int:
        return 0

    def running(self) -> list[TaskKey]:
        return list(self.tasks)


class FakeService:
    """A payload service whose transfers end when a test says so."""

    def __init__(self, outbox: Path) -> None:
        self.outbox = ResultOutbox(outbox)
        self.gate = asyncio.Event()
        self.using: list[bytes] = []
        self.kept: list[PayloadReference] = []
        self.errors: list[Exception] = []

    async def use(self, names: list[bytes], tenant: str) -> None:
        await self.gate.wait()
        if self.errors:
            raise self.errors.pop(0)
        self.using += names

    def is_local(self, name: bytes, tenant: str) -> bool:
        return False

    def done_with(self, names: list[bytes]) -> None:
        for name in names:
            self.using.remove(name)

    async def keep(self, source: PayloadSource, *, tenant: str) -> PayloadReference:
        assert isinstance(source, FileSource)
        await self.gate.wait()
        if self.errors:
            raise self.errors.pop(0)
        self.kept.append(source.manifest()._replace(tenant=tenant).reference)
        return self.kept[-1]

    async def look(self, name: bytes, tenant: str) -> None:
        if name not in [reference.hash for reference in self.kept]:
            raise NotFound("no such payload")


class Bench:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(exist_ok=True)
        self.service = FakeService(directory)
        self.outcomes: list[TaskOutcome] = []
        self.inner = FakePool()
        self.pool = PayloadPool(_as_service(self.service), self.outcomes.extend)
        self.pool.use(self.inner)

    async def settle(self) -> None:
        for _ in range(20):
            await asyncio.sleep(0)

    async def until_told(self, count: int) -> None:
        await until(lambda: len(self.outcomes) >= count)


def _as_service(fake: Any) -> PayloadService:
    service: PayloadService = fake
    return service


NAMED = PayloadReference(b"a" * 32, 70_000, 0xDB)
KEY: TaskKey = ("x", 0, (), 1)


def frame(effect: Any = "read", **fields: Any) -> TaskFrame:
    return TaskFrame(task(**fields), effect)


async def test_a_task_starts_once_its_payloads_are_fetched_and_counts_as_running_meanwhile(
    tmp_path: Path,
) -> None:
    bench = Bench(tmp_path)
    named = frame(context=NAMED.encoded())
    bench.pool.submit([named])
    bench.pool.submit([named])  # a duplicate is ignored
    await bench.settle()
    assert bench.pool.running() == [KEY]
    assert not bench.inner.tasks
    bench.service.gate.set()
    await bench.settle()
    assert bench.inner.tasks == {KEY: named}
    assert bench.pool.running() == [KEY]
    assert bench.service.using == [NAMED.hash]
    bench.inner.tasks.clear()
    bench.pool.take([TaskOutcome(*KEY, encode(result(s1=b"\xc0")))])
    assert bench.service.using == []
    assert len(bench.outcomes) == 1
    assert bench.pool.credits_max == 7


async def test_a_task_whose_values_cannot_be_fetched_goes_back_unstarted(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.service.errors = [Unavailable("no voter gave a piece of a value")]
    bench.service.gate.set()
    bench.pool.submit([frame(context=NAMED.encoded())])
    await bench.settle()
    [outcome] = bench.outcomes
    assert outcome.lost is not None
    assert (outcome.lost.code, outcome.lost.started) == ("not_taken", False)
    assert bench.pool.running() == []


async def test_a_task_cancelled_during_its_fetch_is_cancelled_by_the_inner_pool(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.pool.submit([frame(context=NAMED.encoded())])
    await bench.settle()
    bench.pool.cancel(*KEY)
    assert list(bench.inner.tasks) == bench.inner.cancelled == [KEY]
    bench.service.gate.set()
    await bench.settle()
    assert bench.pool.running() == [KEY]
    assert bench.service.using == []


async def test_a_pool_that_is_full_refuses_new_tasks_and_returns_a_cancelled_one_unstarted(
    tmp_path: Path,
) -> None:
    bench = Bench(tmp_path)
    bench.pool.submit([TaskFrame(task(context=NAMED.encoded()), "read", "acme")])
    await bench.settle()
    bench.inner.is_full = True
    with pytest.raises(Overloaded):
        bench.pool.submit([TaskFrame(msgspec.structs.replace(task(), execution_id="y"), "read", "acme")])
    assert list(bench.pool._tenants) == [KEY]
    bench.pool.cancel(*KEY)
    [outcome] = bench.outcomes
    assert outcome.lost is not None
    assert (outcome.lost.code, outcome.lost.started) == ("not_taken", False)
    assert not bench.pool._tenants


async def test_a_write_that_is_still_fetching_is_dropped_unstarted_when_the_leader_is_lost(
    tmp_path: Path,
) -> None:
    bench = Bench(tmp_path)
    bench.pool.submit([frame("write", context=NAMED.encoded())])
    await bench.settle()
    assert bench.pool.lose_writes("no_leader", "no leader") == 1
    [outcome] = bench.outcomes
    assert outcome.lost is not None
    assert (outcome.lost.code, outcome.lost.started) == ("no_leader", False)
    bench.service.gate.set()
    await bench.settle()
    assert not bench.inner.tasks


def write_to_outbox(bench: Bench, data: bytes) -> bytes:
    """Write a value to the outbox as a runner would, and return its encoded reference."""
    reference = manifest_of(pieces(data)).reference
    bench.service.outbox.path(reference.hash).write_bytes(data)
    return reference.encoded()


def large_outcome(bench: Bench) -> TaskOutcome:
    """Return the outcome of a runner that wrote a large result to the outbox."""
    return TaskOutcome(*KEY, encode(result(s1=write_to_outbox(bench, BIG))))


async def test_an_outcome_is_sent_once_its_payloads_are_stored(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    outcome = large_outcome(bench)
    small = TaskOutcome("y", 0, (), 1, encode(result(s1=b"\xc0")))
    bench.pool.take([outcome, small])
    await bench.settle()
    assert bench.outcomes == [small]
    assert bench.pool.running() == [KEY]
    bench.service.gate.set()
    await bench.until_told(2)
    assert bench.outcomes == [small, outcome]
    assert bench.pool.running() == []
    assert list(tmp_path.iterdir()) == []


async def test_a_result_is_stored_for_the_tenant_of_its_task(tmp_path: Path) -> None:
    stored(tmp_path, b"x")
    cut = RunnerPayloads(tmp_path).offload(result(s1=BIG), "acme")
    bench = Bench(tmp_path / "outbox")
    bench.service.gate.set()
    bench.pool.submit([TaskFrame(task(), "read", "acme")])
    bench.pool.take([TaskOutcome(*KEY, encode(cut))])
    await bench.until_told(1)
    assert bench.service.kept == [manifest_of(pieces(BIG), "acme").reference]
    assert bench.outcomes == [TaskOutcome(*KEY, encode(cut))]
    assert not bench.pool._tenants


async def test_two_tasks_with_the_same_result_both_succeed(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.service.gate.set()
    first = large_outcome(bench)
    bench.pool.take([first])
    await bench.until_told(1)
    second = msgspec.structs.replace(first, execution_id="y")  # the first one consumed the file
    bench.pool.take([second])
    await bench.until_told(2)
    assert bench.outcomes == [first, second]


async def test_a_result_is_stored_as_soon_as_there_is_a_majority_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cluster.payloads.pool.STORE_RETRY_S", 0.001)
    bench = Bench(tmp_path)
    bench.service.errors = [Unavailable("no majority")] * 5 + [StorageFull("full")] * 5
    bench.service.gate.set()
    outcome = large_outcome(bench)
    bench.pool.take([outcome])
    await bench.until_told(1)
    assert bench.outcomes == [outcome]


async def test_a_result_that_cannot_be_stored_fails_its_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cluster.payloads.pool.STORE_RETRY_S", 0.001)
    bench = Bench(tmp_path)
    bench.service.errors = [StorageFull("the disk is full")] * 31
    bench.service.gate.set()
    both = {"s1": write_to_outbox(bench, BIG), "s2": write_to_outbox(bench, value(1.5))}
    bench.pool.take([TaskOutcome(*KEY, encode(result(**both)))])
    await bench.until_told(1)
    found = msgspec.msgpack.decode(bench.outcomes[0].result or b"", type=SegmentResult)
    assert found.error is not None
    assert (found.error.code, found.error.retryable) == ("result_not_stored", True)
    assert found.outputs == {}
    assert list(tmp_path.iterdir()) == []  # they will never be stored


async def test_a_shared_outbox_file_stays_until_the_last_result_is_stored(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    first = large_outcome(bench)
    second = msgspec.structs.replace(first, execution_id="y")
    bench.service.errors = [TooLarge("too large")]
    bench.pool.take([first, second])
    await bench.settle()
    bench.service.gate.set()
    await bench.until_told(2)
    assert second in bench.outcomes
    assert list(tmp_path.iterdir()) == []


async def test_a_reference_without_an_outbox_file_fails_the_step(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.service.gate.set()
    bench.pool.take([TaskOutcome(*KEY, encode(result(s1=NAMED.encoded())))])
    await bench.until_told(1)
    found = msgspec.msgpack.decode(bench.outcomes[0].result or b"", type=SegmentResult)
    assert found.error is not None
    assert found.error.code == "result_not_stored"


# ---- starts --------------------------------------------------------------------------------------------------------

ONE = chain(1)


class Unreadable:
    """A fake payload service and key store that cannot read or decrypt anything."""

    checks_classification = False

    def for_members(self, value: bytes) -> bytes:
        return value

    async def read(self, name: bytes, tenant: str) -> AsyncIterator[bytes]:
        raise Unavailable("no voter gave a piece of a value")
        yield b""

    async def keep(self, data: bytes, *, tenant: str) -> PayloadReference:
        return manifest_of(pieces(data), tenant).reference

    async def encryptor_for_new(self, tenant: str) -> None:
        if tenant == "locked":
            raise KeyMissing("this node has no key of tenant locked")

    def may_have_marks(self, tenant: str, **_: bool) -> bool:
        return False

    async def mask_credentials(self, values: list[bytes], tenant: str, **_: Any) -> list[bytes]:
        return values

    async def answer(self, found: Any, values: list[bytes], tenant: str, **_: bool) -> Any:
        if any(value == ENCRYPTED for value in values):
            raise KeyMissing("this node has no key")
        return found, values


ENCRYPTED = wrap_encrypted_body(b"\xa0\x7fTNS" + bytes(60))


@contextlib.asynccontextmanager
async def edge(directory: Path, output: bytes) -> AsyncIterator[tuple[Rig, PayloadEngine]]:
    """Run the `PayloadEngine` of a leader whose steps all return `output`."""
    async with running(directory, {"plan": ONE}, behave=lambda _: done(ONE, 0, output)) as rig:
        watch = LeaderWatch()
        watch.set("n1", 1)
        parts: Any = Unreadable()
        yield (
            rig,
            PayloadEngine(
                extensions=schema().extensions,
                payloads=parts,
                opening=parts,
                node_id="n1",
                local=rig.engine,
                calls=Wires().node("n1"),
                watch=watch,
            ),
        )


async def test_a_missing_tenant_key_does_not_block_starts_of_other_tenants(tmp_path: Path) -> None:
    async with edge(tmp_path, b"\x01") as (rig, engine):
        tenants = ("locked", "open", "locked", "other")
        answers = await engine.start([rig.request(tenant=tenant) for tenant in tenants])
        assert [type(answer) for answer in answers] == [KeyMissing, ExecutionView] * 2
        assert [answer.tenant for answer in answers[1::2] if isinstance(answer, ExecutionView)] == [
            "open",
            "other",
        ]


async def test_a_start_succeeds_even_if_its_result_is_temporarily_unreadable(tmp_path: Path) -> None:
    big = manifest_of(pieces(BIG))
    async with edge(tmp_path, big.reference.encoded()) as (rig, engine):
        await rig.engine.payload_pins.pin(big, 100.0)
        await rig.engine.payload_pins.mark_stored(big.reference.hash, 100.0)
        (view,) = await engine.start([rig.request()], wait_s=10)
        assert isinstance(view, ExecutionView)
        assert view.status == "completed"
        assert big.reference.hash.hex().encode() in value_json(view.node_results["s0"])


async def test_a_start_whose_result_cannot_be_decrypted_has_an_unknown_outcome(
    tmp_path: Path,
) -> None:
    async with edge(tmp_path, ENCRYPTED) as (rig, engine):
        request = rig.request()
        (answer,) = await engine.start([request], wait_s=10)
        assert isinstance(answer, OutcomeUnknown)
        assert request.execution_id in answer.message


async def test_a_mutation_with_an_unreadable_response_is_not_reported_as_having_no_effect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    big = manifest_of(pieces(BIG)).reference.encoded()

    async with edge(tmp_path, b"\x01") as (rig, engine):
        (view,) = await engine.start([rig.request()], wait_s=10)
        assert isinstance(view, ExecutionView)
        results = {"s0": big}

        async def ask(engine: ClusterEngine, question: Any, *, stale: bool = False) -> ExecutionView:
            return replace(view, node_results=results)

        monkeypatch.setattr(ClusterEngine, "call_leader", ask)
        assert (await engine.call_leader(CancelExecution(view.id))).node_results == results
        results = {"s0": ENCRYPTED}
        with pytest.raises(OutcomeUnknown, match=view.id):
            await engine.call_leader(CancelExecution(view.id))


async def test_a_large_signal_is_one_reference_and_an_approval_offloads_only_large_fields(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[bytes] = []

    async def ask(engine: ClusterEngine, question: Any, *, stale: bool = False) -> None:
        sent.append(question.payload)
        raise NotFound("nobody waits")

    monkeypatch.setattr(ClusterEngine, "call_leader", ask)
    async with edge(tmp_path, b"\x01") as (_, engine):
        rows = {f"customer {number}": float(number) for number in range(10_000)}
        for payload in (rows, {"approved": True, "comment": "x" * VALUE_INLINE_MAX}):
            with pytest.raises(NotFound):
                await engine.call_leader(SendSignal("e", "go", codec.encode(payload)))
    whole, decision = sent
    assert reference_of(whole) is not None
    assert codec.encode(True) in decision
    assert len(decision) < 200
    assert len(find_references(decision)) == 1


async def test_references_in_a_query_response_are_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reference = manifest_of(pieces(BIG)).reference
    given = {"s0": reference.encoded(), "s1": codec.encode(1)}

    async def ask(engine: ClusterEngine, question: Any, *, stale: bool = False) -> DeadLetterView:
        return replace(sample(DeadLetterView), inputs=given, item=None)

    async def read(parts: Any, name: bytes, tenant: str) -> AsyncIterator[bytes]:
        yield BIG

    monkeypatch.setattr(ClusterEngine, "call_leader", ask)
    monkeypatch.setattr(Unreadable, "read", read)
    async with edge(tmp_path, b"\x01") as (_, engine):
        seen = await engine.call_leader(GetDeadLetter("dl-1", with_inputs=True))
    assert (seen.inputs, seen.item) == ({"s0": BIG, "s1": codec.encode(1)}, None)


@pytest.mark.parametrize("error", [None, sample(StepError)], ids=["only results", "any response"])
@pytest.mark.parametrize(
    ("copies", "inlined"), [(0.9, ["a"]), (1.2, ["final"]), (1.9, ["final", "a"]), (2.9, ["final", "a", "b"])]
)
async def test_the_final_output_is_inlined_before_the_results_of_steps(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    error: StepError | None,
    copies: float,
    inlined: list[str],
) -> None:
    smaller = codec.encode("x" * (len(BIG) // 2))
    contents = {manifest_of(pieces(each)).reference: each for each in (smaller, BIG)}
    first, last = (each.encoded() for each in contents)

    async def read(parts: Any, name: bytes, tenant: str) -> AsyncIterator[bytes]:
        yield next(content for reference, content in contents.items() if reference.hash == name)

    async def ask(engine: ClusterEngine, query: Any, *, stale: bool = False) -> ExecutionView:
        results = {"a": first, "b": last}
        return replace(view, node_results=results, final_output=last, error=error)

    monkeypatch.setattr(Unreadable, "read", read)
    monkeypatch.setattr("node.cluster.payloads.engine.RESULTS_INLINE_MAX", int(copies * len(BIG)))
    async with edge(tmp_path, b"\x01") as (rig, engine):
        (view,) = await engine.start([rig.request()], wait_s=10)
        assert isinstance(view, ExecutionView)
        monkeypatch.setattr(ClusterEngine, "call_leader", ask)
        seen = await engine.call_leader(CancelExecution(view.id))
    values = {"final": seen.final_output, **seen.node_results}
    assert [name for name, value in values.items() if value in (smaller, BIG)] == inlined
