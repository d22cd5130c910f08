"""A backup delays the moves from and to its partitions."""

import pytest

from node.errors import NotFound
from node.feature_levels import LEVEL_0_23
from node.features.partitions.moves.queries import RequestMoveMutation
from node.features.partitions.recovery.queries import DelayMoves
from tests.unit.coordinator.rig import running


async def test_a_move_is_proposed_only_while_no_backup_of_its_partitions_runs(tmp_path):
    async with running(tmp_path, {}, level=LEVEL_0_23) as rig:
        leader, move = rig.engine, RequestMoveMutation("shop", "eu")
        for partitions in (("default", "us"), ("eu",)):
            await DelayMoves(partitions, 3600).execute(leader)
            assert (await move.execute(leader, False)).awaits_backup
            await DelayMoves(partitions, 0).execute(leader)
        await DelayMoves(("us",), 3600).execute(leader)
        with pytest.raises(NotFound):  # The command was applied, and `eu` does not exist.
            await move.execute(leader, False)
