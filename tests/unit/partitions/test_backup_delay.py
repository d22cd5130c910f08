"""A backup delays the moves from and to its partitions."""

from types import SimpleNamespace

import pytest

from node.errors import Conflict, NotFound
from node.features.partitions.moves import api
from node.features.partitions.moves.queries import RequestMoveMutation
from node.features.partitions.recovery.queries import DelayMoves
from node.schema.feature_levels import LEVEL_0_23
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


async def test_a_move_that_has_waited_too_long_for_a_backup_is_a_conflict(tmp_path, monkeypatch):
    async def check_partition(call, name):
        pass

    monkeypatch.setattr(api, "_check_target", check_partition)
    monkeypatch.setattr(api, "_check_source", check_partition)
    monkeypatch.setattr(api, "BACKUP_WAIT_S", -1.0)
    async with running(tmp_path, {}, level=LEVEL_0_23) as rig:

        async def call_leader(request):
            in_doubt = [False] if isinstance(request, RequestMoveMutation) else []
            return await request.execute(rig.engine, *in_doubt)

        async def read(kind):
            return kind(to="eu")

        call = SimpleNamespace(call_leader=call_leader, read=read, query=dict, check_level=lambda *_: None)
        call.parameters = {"name": "shop"}
        await DelayMoves(("eu",), 3600).execute(rig.engine)
        with pytest.raises(Conflict, match="backup"):
            await api.move_tenant.handler(call)
