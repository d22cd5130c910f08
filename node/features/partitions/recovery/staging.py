"""The folder in which a restored or recovered partition waits until the cluster has adopted it. All functions block."""

from __future__ import annotations

import secrets
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.cluster.partitions.directory import Directory, Partition
from node.cluster.partitions.local import FOLDER, STAGED
from node.features.partitions.recovery.settlement import TenantCopies
from node.system.disk import sync_path


class StagedPartition(Struct, frozen=True, array_like=True):
    """The file that marks a staged folder as complete. `partition.number` is the number that it replaces, or 0."""

    partition: Partition
    tenants: TenantCopies


def staged_dir(data_dir: Path, name: str) -> Path:
    """Return the staged folder of a partition."""
    return data_dir / FOLDER / f"{name}.{STAGED}"


def mark_staged(data_dir: Path, partition: Partition, tenants: TenantCopies, directory: Directory) -> None:
    """Mark a folder, whose files must be durable, to be adopted at the next start. Raises `OSError`.

    If the directory lists the partition, it keeps its current settings.
    """
    listed = directory.partitions.get(partition.name) or replace(partition, number=0)
    staged = StagedPartition(replace(listed, copy_id=secrets.token_hex(8)), tenants)
    temporary = staged_dir(data_dir, partition.name) / f"{STAGED}.tmp"
    temporary.write_bytes(msgspec.msgpack.encode(staged))
    sync_path(temporary)
    rename_durably(temporary, temporary.with_name(STAGED))


def read_staged(folder: Path) -> StagedPartition:
    """Read the mark of a staged folder. Raises `OSError` or `msgspec.DecodeError`."""
    return msgspec.msgpack.decode((folder / STAGED).read_bytes(), type=StagedPartition)


def move_aside(folder: Path) -> Path:
    """Give a folder a name under which no node uses or deletes it, and return the new path. Raises `OSError`."""
    target = folder.with_name(f"{folder.name}.old-{secrets.token_hex(4)}")
    rename_durably(folder, target)
    return target


def rename_durably(source: Path, target: Path) -> None:
    """Rename a file or folder within its parent. Raises `OSError`."""
    source.rename(target)
    sync_path(target.parent)
