"""The ids of removed nodes outlive the process that was told of them."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.identity import removed_nodes
from node.identity.removed_nodes import FILE, RemovedNodeStore


async def test_what_was_told_is_there_after_a_restart(tmp_path: Path) -> None:
    await RemovedNodeStore(tmp_path).add(["a", "b"])
    await RemovedNodeStore(tmp_path).add(["c"])
    await RemovedNodeStore(tmp_path).add([])
    assert set(RemovedNodeStore(tmp_path).ids) == {"a", "b", "c"}
    assert [path.name for path in tmp_path.iterdir()] == [FILE]


async def test_of_too_many_those_told_of_last_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(removed_nodes, "REMOVED_NODES_MAX", 2)
    kept = RemovedNodeStore(tmp_path)
    await kept.add(["a"])
    await kept.add(["b"])
    await kept.add(["c"])
    assert RemovedNodeStore(tmp_path).ids == ("c", "b")


@pytest.mark.parametrize("content", [b"", b"{", b"7", b'{"a": 1}', b"\xff", b"[1, null]"])
async def test_a_damaged_file_is_made_anew(tmp_path: Path, content: bytes) -> None:
    (tmp_path / FILE).write_bytes(content)
    kept = RemovedNodeStore(tmp_path)
    assert kept.ids == ()
    await kept.add(["a"])
    assert RemovedNodeStore(tmp_path).ids == ("a",)
