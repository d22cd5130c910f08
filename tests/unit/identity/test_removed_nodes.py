"""Tests that the IDs of removed nodes are persisted across restarts."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.identity import removed_nodes
from node.identity.removed_nodes import FILE, RemovedNodeStore


async def test_removed_ids_survive_a_restart(tmp_path: Path) -> None:
    await RemovedNodeStore(tmp_path).add(["a", "b"])
    await RemovedNodeStore(tmp_path).add(["c"])
    await RemovedNodeStore(tmp_path).add([])
    assert set(RemovedNodeStore(tmp_path).ids) == {"a", "b", "c"}
    assert [path.name for path in tmp_path.iterdir()] == [FILE]


async def test_the_most_recent_ids_are_retained_at_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(removed_nodes, "REMOVED_NODES_MAX", 2)
    removed = RemovedNodeStore(tmp_path)
    await removed.add(["a"])
    await removed.add(["b"])
    await removed.add(["c"])
    assert RemovedNodeStore(tmp_path).ids == ("c", "b")


@pytest.mark.parametrize("content", [b"", b"{", b"7", b'{"a": 1}', b"\xff", b"[1, null]"])
async def test_a_damaged_file_is_recreated(tmp_path: Path, content: bytes) -> None:
    (tmp_path / FILE).write_bytes(content)
    removed = RemovedNodeStore(tmp_path)
    assert removed.ids == ()
    await removed.add(["a"])
    assert RemovedNodeStore(tmp_path).ids == ("a",)
