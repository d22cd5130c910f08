"""Tests that the keys of classified data are backed up to a separate file, and that a restore accepts any
such file.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.coordinator.state.tables import encode
from node.features.backup.format import BACKUP_MAGIC, BackupDecoder, BackupInvalid, verify_backup, verify_keys
from node.features.backup.keys import KeyCoverage, find_newer_key_file, key_file_path
from node.features.backup.restore import check_backup, restore_backup
from node.features.backup.writer import write_backup
from node.features.privacy.protection.key_rows import key_rows_of
from node.values.class_keys import derive_key_part
from node.values.key_row_format import KeyRow
from tests.features.backup.test_backup import node
from tests.features.masking import mask_numbers
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import Rig
from thaiyyal.api.backup import BackupSplitter, key_file_prefix

STAYS, ERASED, EXPIRED, FORGOTTEN, BARRED, BATCH, LATER = (bytes([number]) * 13 for number in range(1, 8))
ITEM = BATCH + b"itemitem"


def row_of(id: bytes, **more) -> KeyRow:
    return KeyRow("default", "2,1", b"SECRET seed " + id[-4:], b"SECRET " + id[-4:], "w", **more)


def unpacked(file: Path, magic: bytes = BACKUP_MAGIC) -> bytes:
    with file.open("rb") as source:
        return encode(list(BackupDecoder(source, "", magic).frames()))


async def add_classification_key(rig: Rig) -> None:
    await rig.run("two")
    state = rig.engine.state
    state.vault.put(("default", "classes", "key"), b"sealed", state.now, state.limits.vault, instead_of=b"")


async def back_up(rig: Rig, file: Path) -> Path:
    await rig.run("two")  # A log entry causes the rows to be flushed.
    keys = bytearray()
    splitter = BackupSplitter(keys.extend)
    file.write_bytes(
        b"".join([splitter.take(part) async for part in write_backup(rig.engine, with_keys=True)])
    )
    if keys:
        key_file_path(file).write_bytes(keys)
    return file


@pytest.fixture
async def two(tmp_path: Path) -> tuple[Path, Path]:
    """Two backups, taken before and after each key row was changed."""
    async with node(tmp_path / "a") as rig:
        await add_classification_key(rig)
        rows = key_rows_of(rig.engine.state)
        for id in (STAYS, ERASED, EXPIRED, FORGOTTEN, BATCH):
            rows.add(id, row_of(id, users=int(id in (STAYS, ERASED))))
        rows.add(BARRED, row_of(BARRED, follows=BATCH))
        rows.add(ITEM, KeyRow("default", subjects=b"SECRET item", feeds=(BATCH,)))
        first = await back_up(rig, tmp_path / "first")
        rows.put(STAYS, row_of(STAYS, ended=5, hosts=("bank",)))
        rows.erase(ERASED, 7.0)
        rows.erase(BATCH, 7.0)
        rows.expire(EXPIRED, ["payment"], 8.0)
        rows.forget(FORGOTTEN)
        rows.put(BARRED, replace(rows.get(BARRED), is_barred=True))
        rows.add(LATER, row_of(LATER))
        return first, await back_up(rig, tmp_path / "second")


async def test_newer_keys_decrypt_everything_except_data_removed_since_the_backup(two, tmp_path):
    first, second = two
    assert b"SECRET" not in unpacked(first) + unpacked(second)
    found = restore_backup(first, tmp_path / "b", key_file_path(second))
    assert found.opened == KeyCoverage(whole=2, erased=3, without_key=1, barred=1, live_closed=1)
    async with node(tmp_path / "b") as rig:
        rows = key_rows_of(rig.engine.state)
        assert rows.get(STAYS) == row_of(STAYS, users=1, hosts=("bank",))
        assert rows.get(ERASED).erased == {"payment": 7, "personal": 7}
        assert rows.get(LATER) is None
        assert rows.get(BARRED).is_barred
        assert rows.fed_by(BATCH, rows.get(BATCH)) == [BARRED]
        ids = [id for id, _ in rows.page()]
        assert [id for id in ids if rows.part(id, "payment")] == [STAYS, BARRED, ITEM]
        assert rows.part(EXPIRED, "personal") == derive_key_part(row_of(EXPIRED).seed, "personal")
        assert [each for id in [*ids, LATER] for each in rows.ids_for_subject(row_of(id).subjects)] == [
            STAYS,
            EXPIRED,
            BARRED,
            ITEM,
        ]
        third = await back_up(rig, tmp_path / "third")
    assert check_backup(first, key_file_path(third)).opened.whole == 2, "a restored cluster's keys fit too"
    assert find_newer_key_file(verify_backup(first).header, [tmp_path]) == key_file_path(third)
    assert find_newer_key_file(verify_backup(third).header, [tmp_path]) is None


async def test_older_keys_do_not_restore_data_that_the_backup_records_as_erased(two, tmp_path):
    first, second = two
    assert restore_backup(second, tmp_path / "b", key_file_path(first)).opened == KeyCoverage(
        whole=3, without_key=1
    )
    async with node(tmp_path / "b") as rig:
        rows = key_rows_of(rig.engine.state)
        assert [id for id, row in rows.page() if row.seed] == [STAYS, BARRED]
        assert list(rows.get(EXPIRED).parts) == ["personal"]
        assert rows.ids_for_subject(row_of(ERASED).subjects) == []


async def test_without_keys_nothing_can_be_decrypted(two, tmp_path):
    assert restore_backup(two[0], tmp_path / "b").opened == KeyCoverage(without_key=6, live_closed=2)
    assert b"SECRET" not in (tmp_path / "b" / "live.db").read_bytes()


async def test_keys_that_do_not_fit_are_refused_before_anything_is_written(two, tmp_path):
    first, second = two
    async with node(tmp_path / "c") as rig:
        assert not key_file_path(await back_up(rig, tmp_path / "unmarked")).exists()
        await add_classification_key(rig)
        other = await back_up(rig, tmp_path / "other")
    (tmp_path / "cut").write_bytes(key_file_path(second).read_bytes()[:-1])
    for file, keys in (
        (first, key_file_path(other)),
        (first, tmp_path / "cut"),
        (first, second),
        (key_file_path(first), None),
    ):
        with pytest.raises(BackupInvalid) as refused:
            restore_backup(file, tmp_path / "b", keys)
        assert mask_numbers(str(refused.value)) == transcribed()
    assert not (tmp_path / "b").exists()


async def test_the_backup_and_its_key_file_have_the_same_header(two):
    header = verify_backup(two[0]).header
    assert verify_keys(key_file_path(two[0])).header == header
    assert min(header.cluster_time, header.applied_term) > 0


@pytest.mark.parametrize("keys", [b"", b"the keys"])
@pytest.mark.parametrize("size", [1, 7, 100])
def test_the_response_is_split_correctly_for_any_chunk_size(keys, size):
    whole = (keys and key_file_prefix(len(keys))) + keys + b"THAIYYAL-BACKUP\n"
    taken = bytearray()
    splitter = BackupSplitter(taken.extend)
    rest = b"".join([splitter.take(whole[at : at + size]) for at in range(0, len(whole), size)])
    assert (taken, rest) == (keys, b"THAIYYAL-BACKUP\n")
