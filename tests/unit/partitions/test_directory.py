"""The commands that add partitions to the directory."""

import pytest

from node.cluster.partitions.directory import Partition
from node.coordinator.run import commands as c
from node.errors import Overloaded
from node.features import schema
from node.features.partitions.directory import state
from node.features.partitions.recovery.state import AdoptPartition
from tests.unit.coordinator.rig import running


async def test_a_restored_partition_counts_towards_the_limit_unless_it_replaces_one(tmp_path, monkeypatch):
    monkeypatch.setattr(state, "partitions_max", 1)
    async with running(tmp_path, {}) as rig:
        propose = rig.engine.commands.propose
        await propose(c.RaiseLevel(schema().level))
        created = await propose(state.CreatePartition(Partition(0, "eu")))
        for command in (state.CreatePartition(Partition(0, "us")), AdoptPartition(Partition(0, "us"), {})):
            with pytest.raises(Overloaded):
                await propose(command)
        await propose(AdoptPartition(created, {}))
        assert state.require_partition(rig.engine.state, "eu").number == created.number + 1
