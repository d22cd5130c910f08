"""The requests that reach a node before it has compared its directory with the leader's."""

import asyncio
from types import SimpleNamespace

import pytest

from node.api.residency import DirectoryGate
from node.cluster.partitions.directory import Directory, Partition
from node.cluster.partitions.local import DIRECTORY_FILE, LocalPartitions, write_directory
from node.errors import Unavailable


async def is_delayed(data_dir, *, leader=None, is_first_start=False):
    """Return whether a request with a body waits for the directory."""
    partitions = LocalPartitions(data_dir, is_first_start=is_first_start)
    partitions.is_confirmed = False
    partitions.contexts["default"] = SimpleNamespace(watch=SimpleNamespace(leader_id=leader))
    request = asyncio.create_task(DirectoryGate(partitions).wait("shop", has_body=True))
    await asyncio.sleep(0)
    waited = not request.done()
    partitions.confirm()
    await request
    return waited


async def test_a_cluster_without_partitions_does_not_wait_for_a_leader(tmp_path):
    assert not await is_delayed(tmp_path)
    write_directory(tmp_path, Directory(deleted=(1,)))
    assert not await is_delayed(tmp_path)


async def test_a_request_waits_if_the_tenant_may_live_in_another_region(tmp_path):
    assert await is_delayed(tmp_path, leader="n1")
    assert await is_delayed(tmp_path, is_first_start=True)
    write_directory(tmp_path, Directory({"eu": Partition(2, "eu", within=("eu",))}, deleted=(1,)))
    assert await is_delayed(tmp_path)
    (tmp_path / DIRECTORY_FILE).write_bytes(b"damaged")
    assert await is_delayed(tmp_path)


def test_a_request_that_needs_default_before_it_has_started_can_be_retried():
    with pytest.raises(Unavailable):
        LocalPartitions().default_context()
