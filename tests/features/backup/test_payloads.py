"""Payloads in a backup."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.cluster.payloads.store import ObjectStore
from node.coordinator.compiler import language_compiler
from node.coordinator.coordinator import Coordinator
from node.errors import Unavailable
from node.features import schema
from node.features.backup.format import verify_backup
from node.features.backup.payloads import FOLDER
from node.features.backup.restore import restore_backup
from node.features.backup.writer import write_backup
from node.values.references import CHUNK_BYTES, manifest_of
from tests.support.rigs.payload_rig import PayloadNode, three_voters, value
from tests.transcripts import transcribed
from tests.waiting import until


async def back_up(coordinator: Coordinator, path: Path) -> None:
    with path.open("wb") as file:
        async for piece in write_backup(coordinator):
            file.write(piece)


async def test_a_restored_cluster_has_the_payloads_of_the_backup(tmp_path: Path) -> None:
    file = tmp_path / "backup"
    async with three_voters(tmp_path / "old") as rig:
        leader = await rig.leader()
        assert leader.coordinator is not None
        references = [await leader.payloads.keep(value(2.5, number), tenant="default") for number in range(3)]
        await until(leader.payloads.is_complete)
        await back_up(leader.coordinator, file)
    assert verify_backup(file).rows["payloads.objects"] == 9
    new = tmp_path / "new"
    restore_backup(file, new)
    store = ObjectStore(new / FOLDER)
    coordinator = Coordinator(new, schema=schema(), compile_payload=language_compiler())
    try:
        assert set(coordinator.payloads.rows) == {reference.hash for reference in references}
        for number, reference in enumerate(references):
            chunks = coordinator.payloads.rows[reference.hash].manifest.chunks
            assert b"".join(store.get(digest) or b"" for digest in chunks) == value(2.5, number)
    finally:
        await coordinator.close()


async def test_a_node_that_lacks_a_payload_makes_no_backup(tmp_path: Path) -> None:
    async with three_voters(tmp_path) as rig:
        leader: PayloadNode = await rig.leader()
        assert leader.coordinator is not None
        reference = await leader.payloads.keep(value(2.5), tenant="default")
        table, store = leader.coordinator.payloads, leader.payloads.store
        await until(lambda: all(map(store.has, table.rows[reference.hash].manifest.chunks)))
        await leader.stop_copying()
        # Advances the time past the first payload.
        await leader.payloads.keep(value(1.5, 1), tenant="default")
        leader.payloads.store.delete(manifest_of([value(2.5)[:CHUNK_BYTES]]).chunks[0])
        with pytest.raises(Unavailable, check=transcribed()):
            await back_up(leader.coordinator, tmp_path / "backup")


async def test_a_payload_that_expires_during_a_backup_does_not_stop_it(tmp_path: Path) -> None:
    async with three_voters(tmp_path) as rig:
        leader = await rig.leader()
        assert leader.coordinator is not None
        coordinator, store = leader.coordinator, leader.payloads.store
        await leader.stop_copying()  # The test controls when it is deleted.
        reference = await leader.payloads.keep(value(2.5), keep_s=0.5, tenant="default")
        chunks = coordinator.payloads.rows[reference.hash].manifest.chunks
        file = tmp_path / "backup"
        with file.open("wb") as written:
            pieces = write_backup(coordinator)
            written.write(await anext(pieces))

            def is_gone() -> bool:
                coordinator.payload_pins.drop_expired()
                return reference.hash not in coordinator.payloads.rows

            await until(is_gone)
            for digest in chunks:
                store.delete(digest)
            async for piece in pieces:
                written.write(piece)
    rows = verify_backup(file).rows
    assert (rows["live.payloads"], rows.get("payloads.objects", 0)) == (1, 0)
