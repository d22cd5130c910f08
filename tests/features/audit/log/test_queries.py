"""Tests the leader's audit queries: lists, signed exports and execution histories."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_chain import digest, link
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.store.history_copy import decode_record, encode_record
from node.errors import Conflict, NotFound, Unavailable
from node.features.audit.log import queries as auditor
from node.features.audit.log.queries import (
    AuditFilter,
    ExportAudit,
    ExportHistory,
    ListAudit,
    RecordAuditCalls,
)
from node.features.audit.log.verification.export_verifier import VerifiedExport, read_authorities, verify
from node.features.audit.storage import reader
from node.features.queues.queries import SetQueuePaused
from node.identity.chain_signatures import signer_of
from node.identity.identity import NodeIdentity, bootstrap_cluster
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import Rig, running

ANN = Caller("local:ann", "default", "admin", "local", "::1", "r1", True)
BOB = Caller("token:9 (bob)", "acme", "operator", "token", "10.0.0.7", "r2")
EVERYTHING = AuditFilter(tenant=None)


@pytest.fixture(scope="module")
def identity(tmp_path_factory) -> NodeIdentity:
    return bootstrap_cluster(tmp_path_factory.mktemp("founder"), node_id="n1")


@pytest.fixture
async def rig(tmp_path: Path, identity: NodeIdentity) -> AsyncIterator[Rig]:
    async with running(tmp_path, {"plan": chain(1)}, settings=Settings(audit_keep_max=50)) as found:
        found.engine.signer = lambda: signer_of(identity)
        yield found


async def listed(rig: Rig, *, below: int = auditor.NEWEST, limit: int = 100, **wanted) -> list[str]:
    asked = ListAudit(AuditFilter(**({"tenant": None} | wanted)), below, limit)
    page = await engine_of(rig.engine).call_leader(asked)
    return [f"{r['who']} {r['action']} {r.get('target', '')}" for r in map(json.loads, page.records)]


async def exported(rig: Rig, question: ExportAudit | ExportHistory) -> list[bytes]:
    pieces = auditor.stream_export(engine_of(rig.engine).call_leader, question)
    return b"".join([piece async for piece in pieces]).splitlines(keepends=True)


def checked(lines: list[bytes], identity: NodeIdentity) -> VerifiedExport:
    return verify(lines, read_authorities(identity.ca_cert))


async def test_a_completed_call_is_listed_immediately(rig):
    view = await rig.run(by=BOB)
    with acting_as(ANN):
        await engine_of(rig.engine).call_leader(SetQueuePaused("gpu"))
    assert await listed(rig) == ["local:ann pauseQueue gpu", f"token:9 (bob) startExecution {view.id}"]


async def test_lists_are_filtered_and_continue_at_their_cursor(rig):
    for _ in range(3):
        await rig.run(by=BOB)
    with acting_as(ANN):
        await engine_of(rig.engine).call_leader(SetQueuePaused("gpu"))
    assert await listed(rig, tenant="acme", limit=2) == (await listed(rig, tenant="acme"))[:2]
    assert len(await listed(rig, tenant="acme", below=3)) == 2
    assert await listed(rig, who="ann") == ["local:ann pauseQueue gpu"]
    assert await listed(rig, action="pauseQueue", tenant="acme") == []
    assert await listed(rig, refused=True) == []
    assert await listed(rig, since=4e9) == []
    assert await listed(rig, until=1.0) == []


async def test_refused_calls_are_found_among_the_others(rig):
    await rig.run(by=BOB)
    await engine_of(rig.engine).call_leader(
        RecordAuditCalls("n2", [ReportedCall(BOB, "deleteWorkflow", "w", "forbidden")])
    )
    assert await listed(rig, refused=True, tenant="acme") == ["token:9 (bob) deleteWorkflow w"]


async def test_an_export_in_many_pieces_verifies(rig, identity, monkeypatch):
    monkeypatch.setattr(reader, "BLOCK_RECORDS", 2)
    for _ in range(9):
        await rig.run(by=BOB)
    found = checked(await exported(rig, ExportAudit(EVERYTHING)), identity)
    assert (found.first, found.last) == (1, 9)
    assert found.cluster == identity.cluster_id


async def test_records_that_remain_after_retention_still_verify(rig, identity):
    for _ in range(60):
        await rig.run(by=BOB)
    found = checked(await exported(rig, ExportAudit(EVERYTHING)), identity)
    assert (found.first, found.last) == (11, 60)


async def test_a_tenant_gets_the_whole_chain_but_only_the_content_of_its_own_records(rig, identity):
    await rig.run(by=BOB)
    await rig.run(by=ANN)
    lines = await exported(rig, ExportAudit(AuditFilter(tenant="acme")))
    assert checked(lines, identity).withheld == 1
    assert not any(b"local:ann" in line for line in lines)


async def test_an_export_of_a_time_without_records_is_empty_and_signed(rig, identity):
    await rig.run(by=BOB)
    for wanted in (AuditFilter(tenant=None, since=4e9), AuditFilter(tenant=None, until=1.0)):
        found = checked(await exported(rig, ExportAudit(wanted)), identity)
        assert found.last < found.first


async def test_the_history_of_an_execution_is_a_chain_of_its_own(rig, identity, monkeypatch):
    monkeypatch.setattr(auditor, "_EXPORT_EVENTS", 2)
    view = await rig.run()
    lines = await exported(rig, ExportHistory(view.id))
    found = checked(lines, identity)
    assert found.chain == f"execution:{view.id}"
    assert found.last == len(await rig.engine.executions.history(view.id))
    types = [json.loads(line)["record"]["type"] for line in lines[1:-1]]
    assert (types[0], types[-1]) == ("execution_accepted", "execution_completed")
    with pytest.raises(NotFound):
        await exported(rig, ExportHistory("nobody"))


def changed_on_disk(directory: Path, statement: str, *values: object) -> None:
    with contextlib.closing(sqlite3.connect(directory / "history.db")) as connection, connection:
        connection.execute(statement, values)


async def test_a_record_modified_on_disk_is_not_signed(rig, tmp_path):
    for _ in range(3):
        await rig.run(by=BOB)
    await exported(rig, ExportAudit(EVERYTHING))
    changed_on_disk(tmp_path, "UPDATE audit SET record = replace(record, 'bob', 'eve') WHERE number = 2")
    with pytest.raises(Conflict, check=transcribed("2")):
        await exported(rig, ExportAudit(EVERYTHING))


async def test_a_chain_recomputed_after_a_modification_is_not_signed(rig, tmp_path):
    """This also applies to an export that ends before the modified record, because the log could have ended there."""
    for _ in range(3):
        await rig.run(by=BOB)
    await listed(rig)
    rows = (await rig.engine.stores.read_history(lambda reader: reader.audit_range(0, 3, 1 << 20))).rows
    hash = rows[0].hash
    for row in rows[1:]:
        record = row.record.replace(b"bob", b"eve")
        hash = link(hash, digest(record))
        changed_on_disk(
            tmp_path, "UPDATE audit SET record = ?, hash = ? WHERE number = ?", record, hash, row.number
        )
    for question in (ExportAudit(EVERYTHING), ExportAudit(EVERYTHING, 0, 1)):
        with pytest.raises(Conflict, check=transcribed()):
            await exported(rig, question)


async def test_a_history_that_differs_on_another_voter_is_not_signed(rig, identity):
    view = await rig.run()
    same = await rig.engine.history_transfer.record(view.id)
    x = decode_execution(decode_record(same)[0])
    x.journal.pop(1)
    answers = {
        "same": same,
        "another": encode_record(encode_execution(x), decode_record(same)[1]),
        "none": None,
    }
    for name, answer in answers.items():

        async def fetch(id: str, answer: bytes | None = answer) -> bytes | None:
            return answer

        rig.engine.history_transfer.fetch_record = fetch
        if name == "another":
            with pytest.raises(Conflict, check=transcribed()):
                await exported(rig, ExportHistory(view.id))
        else:
            checked(await exported(rig, ExportHistory(view.id)), identity)


@pytest.mark.slow
async def test_without_a_key_nothing_is_exported(rig):
    rig.engine.signer = None
    with pytest.raises(Unavailable, check=transcribed()):
        await exported(rig, ExportAudit(EVERYTHING))
