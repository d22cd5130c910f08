"""Audit records are written atomically with their effects, and are stored, expired and copied correctly."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_chain import START, AuditRow, digest, link
from node.coordinator.state.audit.audit_records import ReportedCall, record_of
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.store.audit import AuditRange, ChainPosition
from node.coordinator.state.store.history_copy import HistoryCopier, HistoryPageRequest, serve_page
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable
from node.features import schema
from node.features.audit.storage.reader import AuditLog
from node.features.partitions.moves.state import MoveCommand
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain, image, start
from tests.unit.coordinator.rig import running
from tests.unit.coordinator.storage.test_history_copy import open_target_stores

pytestmark = pytest.mark.also_in("old-sqlite")

PLAN = chain(1)
ANN = Caller("token:4f (ann)", "acme", "operator", "token", "10.0.0.7", "r-1")


def summarize_records(rows: list[AuditRow]) -> list[tuple[str, str, str, str]]:
    """Return (who, action, target, outcome) for each record."""
    records = [record_of(row.record) for row in rows]
    return [(record.who, record.action, record.target, record.outcome) for record in records]


def test_every_command_has_an_audit_description_or_is_internal():
    for kind in schema().commands:
        is_move = issubclass(kind, MoveCommand)  # Their base class describes them by their `action`.
        assert "audit_description" in vars(kind) or issubclass(kind, InternalCommand) or is_move, (
            f"{kind.__name__} has no audit description"
        )


def test_a_command_of_a_caller_leaves_a_record_in_its_own_entry():
    machine = Machine(PLAN)
    fx = machine.do(start(PLAN, "x", workflow_id="billing"), by=ANN)
    (row,) = fx.audited
    record = record_of(row.record)
    assert summarize_records([row]) == [("token:4f (ann)", "startExecution", "x", "done")]
    assert (record.about, record.address, record.request) == ("billing", "10.0.0.7", "r-1")
    assert (record.at, record.tenant, row.tenant) == (1_000_000, "acme", "acme")
    assert (machine.state.audit.number, machine.state.audit.hash) == (1, link(START, digest(row.record)))


def test_internal_commands_are_not_audited():
    machine = Machine(PLAN)
    assert machine.do(start(PLAN, "x")).audited == []
    assert machine.do(c.GrantWrites([]), by=ANN).audited == []
    assert machine.state.audit.number == 0


def test_a_command_without_effect_is_not_recorded_as_done():
    machine = Machine(PLAN)
    fx = machine.do(start(PLAN, "x", key="k"), c.Cancel("nobody", ""), start(PLAN, "y", key="k"), by=ANN)
    assert summarize_records(fx.audited) == [
        ("token:4f (ann)", "startExecution", "x", "done"),
        ("token:4f (ann)", "startExecution", "y", "repeated"),
    ]


def test_records_of_cluster_wide_actions_belong_to_no_tenant():
    fx = Machine().do(c.PauseQueue("gpu", True, "ann", "because"), by=ANN)
    assert fx.audited[0].tenant == ""


def test_each_rejected_call_that_a_node_reports_gets_a_record():
    mallory = Caller("anonymous", "", "", "none", "10.9.9.9", "r\n2")
    refusals = [
        ReportedCall(ANN, "deleteWorkflow", "w", "forbidden"),
        ReportedCall(mallory, "x", "", "unauthenticated", 9000),
    ]
    fx = Machine().do(c.ReportCalls("n2", refusals), by=Caller("node:n2", "", "", "node"))
    records = [record_of(row.record) for row in fx.audited]
    assert [(r.number, r.outcome, r.count, r.node) for r in records] == [
        (1, "forbidden", 1, "n2"),
        (2, "unauthenticated", 9000, "n2"),
    ]
    assert records[1].request == "r\ufffd2"


def test_no_value_reason_or_secret_reaches_a_record():
    marker = b"MARKER"
    text = marker.decode()
    machine = Machine(PLAN)
    rows = []
    for command in (
        start(PLAN, "x", context=marker, tags={"a": text}, key=text),
        c.Signal("x", "go", marker, text),
        c.Pause("x", "ann", text, text),
        c.Cancel("x", text),
        c.SetNamedClient("sink", marker),
        c.PutVaultRow("acme", "secret", "password", marker),
        c.PauseQueue("gpu", True, text, text),
    ):
        found = machine.do(command, by=ANN).audited
        assert len(found) == 1, command
        rows += found
    assert not [row for row in rows if marker in row.record]


def test_replicas_build_the_same_hash_chain_from_the_same_log():
    one, other = Machine(PLAN), Machine()
    one.do(start(PLAN, "x"), start(PLAN, "y"), by=ANN)
    one.do(c.Cancel("x", ""), by=ANN)
    for data in one.log:
        apply(other.state, schema().decode(data))  # type: ignore[arg-type]
    assert one.state.audit.number == 3
    assert other.state.audit.hash == one.state.audit.hash


# ---- on disk


class Node:
    """A state machine and its stores."""

    def __init__(self, directory, **settings) -> None:
        self.settings = Settings(**settings)
        self.stores = Stores(directory, self.settings, schema=schema())
        self.machine = Machine(PLAN)
        self.index = 1

    async def start(self, count: int, *, after: float = 0.0) -> None:
        """Start `count` executions, one per batch, and then flush."""
        for _ in range(count):
            self.index += 1
            fx = self.machine.do(start(PLAN, f"x{self.index}"), by=ANN, after=after)
            self.stores.add_audited(fx.audited)
        self.stores.begin(self.machine.state, self.index, 1)
        await self.stores.finish(self.machine.state)

    async def range(self, after: int = 0) -> AuditRange:
        return await self.stores.read_history(lambda reader: reader.audit_range(after, 1 << 60, 1 << 20))

    async def answer(self, request: bytes) -> bytes:
        return await serve_page(request, self.stores, self.settings)


def numbers(found: AuditRange) -> list[int]:
    return [row.number for row in found.rows]


async def test_records_are_on_disk_after_a_flush_and_the_head_is_in_the_state(tmp_path):
    node = Node(tmp_path)
    await node.start(3)
    assert numbers(await node.range()) == [1, 2, 3]
    await node.stores.close()
    again = Stores(tmp_path, Settings(), schema=schema())
    state, _, _ = again.load()
    assert image(state) == image(node.machine.state)
    assert again.is_complete
    await again.close()


async def test_retention_deletes_the_oldest_records_and_the_chain_stays_verifiable(tmp_path):
    node = Node(tmp_path, audit_keep_max=4)
    await node.start(10)
    found = await node.range()
    assert numbers(found) == [7, 8, 9, 10]
    hash = found.start.hash
    for row in found.rows:
        hash = link(hash, digest(row.record))
    assert hash == node.machine.state.audit.hash
    await node.stores.close()


async def test_retention_by_age_applies_even_without_new_records(tmp_path):
    node = Node(tmp_path, audit_keep_s=100.0)
    await node.start(2)
    node.machine.do(after=1000.0)
    await node.start(0)
    found = await node.range()
    assert (numbers(found), found.start) == ([], ChainPosition(2, node.machine.state.audit.hash))
    await node.stores.close()


async def test_a_snapshot_leaves_a_gap_in_the_log_that_is_copied_from_another_node(tmp_path):
    node = Node(tmp_path / "source", history_page_bytes_max=500)
    await node.start(9)
    index, chunks = node.stores.begin_snapshot()
    with open_target_stores(tmp_path) as stores:
        stores.install(index, chunks)
        assert stores.audit_gap is not None
        assert not stores.is_complete
    with open_target_stores(tmp_path) as stores:
        assert stores.audit_gap is not None, "a restart does not forget it"
        copier = HistoryCopier(stores, node.answer, node.settings, now=lambda: node.machine.now)
        pages = 0
        while stores.audit_gap is not None:
            await copier.copy_audit()
            pages += 1
        assert pages > 2
        copied = await stores.read_history(lambda reader: reader.audit_range(0, 1 << 60, 1 << 20))
        assert copied == await node.range()
    await node.stores.close()


async def test_the_remaining_records_are_copied_from_a_node_that_deleted_its_oldest(tmp_path):
    node = Node(tmp_path / "source", audit_keep_max=4)
    await node.start(9)
    index, chunks = node.stores.begin_snapshot()
    with open_target_stores(tmp_path) as stores:
        stores.install(index, chunks)
        await HistoryCopier(stores, node.answer, node.settings, now=lambda: 0.0).copy_audit()
        assert stores.audit_gap is None
        copied = await stores.read_history(lambda reader: reader.audit_range(0, 1 << 60, 1 << 20))
        assert copied == await node.range()
    await node.stores.close()


@pytest.mark.parametrize("what", ["changed", "dropped", "invented", "other beginning"])
async def test_tampered_records_from_another_node_are_rejected(tmp_path, what):
    node = Node(tmp_path / "source")
    await node.start(5)
    index, chunks = node.stores.begin_snapshot()
    found = await node.range()
    rows = list(found.rows)
    if what == "changed":
        rows[2] = msgspec.structs.replace(rows[2], record=rows[2].record.replace(b"ann", b"bob"))
    elif what == "dropped":
        del rows[2]
    elif what == "other beginning":
        found = AuditRange(ChainPosition(0, b"1" * 32), found.rows)
    else:  # a forged chain that is internally consistent
        hash = START
        for position, row in enumerate(rows):
            record = row.record.replace(b"ann", b"bob")
            hash = link(hash, digest(record))
            rows[position] = msgspec.structs.replace(row, record=record, hash=hash)
    with open_target_stores(tmp_path) as stores:
        stores.install(index, chunks)
        with pytest.raises(Unavailable):
            await stores.copy_audit(AuditRange(found.start, rows))
        assert stores.audit_gap is not None
        assert stores.audit_gap.next == 1
    await node.stores.close()


async def test_a_node_with_a_gap_gives_no_records_to_others(tmp_path):
    node = Node(tmp_path / "source")
    await node.start(2)
    index, chunks = node.stores.begin_snapshot()
    with open_target_stores(tmp_path) as stores:
        stores.install(index, chunks)
        with pytest.raises(Unavailable, check=transcribed()):
            await serve_page(
                msgspec.msgpack.encode(HistoryPageRequest(0, 0.0, 0, audit=(0, 9))), stores, node.settings
            )
    await node.stores.close()


async def test_a_reader_cancelled_during_its_flush_does_not_block_later_flushes(tmp_path):
    async with running(tmp_path, {"plan": chain(1)}, serve=True) as rig:
        ann = Caller("local:ann", "default", "admin", "local")
        runs = 0
        while runs < 20:  # If a periodic flush has already stored the record, the reader starts none.
            await rig.run(by=ann)
            runs += 1
            reader = asyncio.create_task(rig.engine.singleton(AuditLog).head())
            await asyncio.sleep(0)
            if rig.engine.stores.is_flushing:
                break
            await reader
        assert rig.engine.stores.is_flushing
        reader.cancel()
        await rig.run(by=ann)
        assert (await rig.engine.singleton(AuditLog).head()).number == runs + 1
