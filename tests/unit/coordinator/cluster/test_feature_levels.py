"""The cluster feature level is raised when all members support it, and is never lowered.

A node that does not support the level stops without changing its data.
"""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import (
    LEVEL,
    CommandUnknown,
    LevelUnknown,
    check_level_supported,
    level_support,
)
from node.coordinator.state.state import State
from node.coordinator.state.store.live import LiveStore
from node.errors import Conflict, RequestInvalid
from node.features import schema
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_22, LEVEL_0_23
from raft.effects import Role
from raft.errors import StorageFull
from tests.support.rigs.cluster_rig import Rig
from tests.transcripts import transcribed
from tests.unit.coordinator.cluster.test_members import HASH, member, token
from tests.unit.coordinator.plans import Machine
from tests.unit.coordinator.rig import MemoryLog, member_up, raise_level, running
from tests.waiting import until

RELEASED = 265
"""The number of commands that the last release has."""


def up_at(id: str, level: int) -> c.MemberUp:
    m = member(id)
    return c.MemberUp(id, m.address, m.api_address, m.role, m.version, m.slots, m.queues, m.labels, level)


def machine_of(**levels: int) -> Machine:
    machine = Machine()
    machine.do(token(uses=9))
    for number, (id, level) in enumerate(levels.items()):
        if number:
            machine.do(c.AdmitMember(HASH, member(id, level=level)))
        machine.do(up_at(id, level))
    return machine


def answer(machine: Machine, command: c.Command) -> object:
    return machine.do(command).answers[-1]


def test_the_highest_possible_level_is_the_one_that_all_members_support():
    members = [member("n1", level=3), member("n2", level=2), member("n3", level=3, up=False)]
    assert level_support(members) == (2, 3, ("n2",))
    assert level_support(members[::2]) == (3, 3, ())
    assert level_support([]) == (1, 1, ())


def test_a_version_accepts_levels_up_to_its_own():
    check_level_supported(LEVEL)
    with pytest.raises(LevelUnknown, check=transcribed(LEVEL + 1, LEVEL)):
        check_level_supported(LEVEL + 1)


def test_the_level_rises_only_to_what_every_member_supports_and_never_falls():
    machine = machine_of(n1=3, n2=2)
    machine.do(c.MemberDown("n2"))
    held = answer(machine, c.RaiseLevel(3))
    assert isinstance(held, CommandRefused)
    assert (held.code, "n2" in held.message, machine.state.level) == ("level_held_back", True, 1)
    assert answer(machine, c.RaiseLevel(2)) is None
    assert answer(machine, c.RaiseLevel(1)) is None
    assert machine.state.level == 2
    machine.do(c.RemoveMember("n2"))
    assert answer(machine, c.RaiseLevel(3)) is None
    assert machine.state.level == 3


def test_a_node_below_the_level_can_neither_join_nor_rejoin():
    machine = machine_of(n1=2, n2=2)
    machine.do(c.RaiseLevel(2))
    refused = answer(machine, c.AdmitMember(HASH, member("n3", level=1)))
    assert isinstance(refused, CommandRefused)
    assert refused.code == "level_too_low"
    assert refused.message == transcribed("n3", "1", "2")
    downgraded = answer(machine, up_at("n2", 1))
    assert isinstance(downgraded, CommandRefused)
    assert machine.state.membership.members["n2"].level == 2
    assert machine.state.membership.tokens[HASH].uses_left == 8, "no use of the token was spent"


def test_a_node_may_be_downgraded_until_the_level_is_raised():
    machine = machine_of(n1=2, n2=2)
    assert isinstance(answer(machine, up_at("n2", 1)), ClusterMember)
    assert isinstance(answer(machine, c.RaiseLevel(2)), CommandRefused)


# ---- through the coordinator and its stores


NEXT = Settings(feature_level=LEVEL + 1)


async def raised(tmp_path, log: MemoryLog) -> None:
    """Raise the feature level on a single node of the next version."""
    async with running(tmp_path, {}, log=log, settings=NEXT) as rig:
        assert not await rig.engine.cluster.raise_level(), "there is no member that speaks it yet"
        await member_up(
            rig.engine,
            id="n1",
            address="a:1",
            api_address="a:2",
            role="voter",
            version="2",
            slots=2,
            level=LEVEL + 1,
        )
        assert await rig.engine.cluster.raise_level()
        assert rig.engine.state.level == LEVEL + 1
        assert not await rig.engine.cluster.raise_level()
        _, made = await rig.engine.cluster.create_token("any", 60.0, 1)
        with pytest.raises(RequestInvalid, check=transcribed()) as refused:
            await rig.engine.cluster.admit(made.hash, member("n2"))
        assert (refused.value.detail_code, refused.value.status) == ("level_too_low", 409)
        await rig.engine.replica.flush()


async def test_a_version_below_the_level_of_its_store_does_not_start_and_changes_nothing(tmp_path):
    log = MemoryLog()
    await raised(tmp_path, log)
    before = (tmp_path / "live.db").read_bytes()
    with pytest.raises(LevelUnknown, check=transcribed()):
        async with running(tmp_path, {}, log=log):
            pass
    assert (tmp_path / "live.db").read_bytes() == before
    async with running(tmp_path, {}, log=log, settings=NEXT) as rig:
        assert rig.engine.state.level == LEVEL + 1, "the version that it was upgraded to goes on"


async def test_a_version_that_meets_a_higher_level_in_the_log_stops_there_and_writes_none_of_it(tmp_path):
    log = MemoryLog()
    await raised(tmp_path / "new", log)
    with pytest.raises(LevelUnknown):
        async with running(tmp_path / "old", {}, log=log):
            pass
    store = LiveStore(tmp_path / "old" / "live.db", schema())
    state, index, _ = store.load()
    store.close()
    assert (state.level, index) == (1, 0)


async def test_a_replica_that_stopped_in_the_middle_of_an_entry_is_never_flushed(tmp_path):
    async with running(tmp_path, {}) as rig:
        await member_up(
            rig.engine,
            id="n1",
            address="a:1",
            api_address="a:2",
            role="voter",
            version="2",
            slots=2,
            level=LEVEL + 1,
        )
        await rig.engine.replica.flush()
        index = rig.engine.replica.applied_index
        batch = c.encode(c.Batch(0.0, 0.0, 1 << 40, [c.RaiseLevel(LEVEL + 1)]))
        with pytest.raises(LevelUnknown):
            rig.engine.replica.apply(index + 1, rig.log.term, [batch])
        await rig.engine.replica.flush()
    store = LiveStore(tmp_path / "live.db", schema())
    assert store.load()[0].level == LEVEL
    store.close()


async def test_an_unknown_command_stops_the_replica_with_its_position_and_a_remedy(tmp_path):
    log = MemoryLog()
    async with running(tmp_path, {}, log=log) as rig:
        await rig.engine.cluster.set_named_client("a", b"1")
        await rig.engine.replica.flush()
        index = rig.engine.replica.applied_index
        batch = msgspec.msgpack.decode(c.encode(c.Batch(0.0, 0.0, 1 << 40, [])))
        batch[-1] = [[999, "from the future"]]
        known = c.encode(c.Batch(0.0, 0.0, (1 << 40) + 1, [c.SetNamedClient("a", b"2")]))
        with pytest.raises(CommandUnknown, check=transcribed(index + 1)):
            rig.engine.replica.apply(index + 1, log.term, [known, msgspec.msgpack.encode(batch)])
        await rig.engine.replica.flush()
    async with running(tmp_path, {}, log=log) as rig:
        assert rig.engine.cluster.named_clients() == {"a": b"1"}, (
            "what came before it in the entry was not kept"
        )


async def test_a_snapshot_of_a_higher_level_is_refused_whole(tmp_path):
    await raised(tmp_path / "new", MemoryLog())
    source = LiveStore(tmp_path / "new" / "live.db", schema(), level=LEVEL + 1)
    chunks = list(source.begin_snapshot()[1])
    source.close()
    store = LiveStore(tmp_path / "old.db", schema())
    with pytest.raises(LevelUnknown):
        store.install(chunks)
    assert store.load()[1:] == (0, 0)
    store.close()
    store = LiveStore(tmp_path / "other.db", schema(), level=LEVEL + 1)
    state, _ = store.install(chunks)
    assert isinstance(state, State)
    assert state.level == LEVEL + 1
    store.close()


async def test_a_new_cluster_has_the_current_level_before_it_leads(tmp_path):
    async with running(tmp_path, {}) as rig:
        [first, *_] = [schema().decode(batch) for _, entry in rig.log.entries for batch in entry]
        assert first.commands == [c.RaiseLevel(LEVEL)]


def log_of_old_cluster(level: int) -> MemoryLog:
    """Return a log in which n1 is up and n2 is down, and both last ran a release of this level."""
    machine, log = machine_of(n1=level, n2=level), MemoryLog()
    machine.do(c.MemberDown("n2"), c.RaiseLevel(level))
    log.entries, log.term = [(1, [batch]) for batch in machine.log], 1
    return log


@pytest.mark.parametrize("level", [LEVEL_0_1, LEVEL_0_22])
async def test_the_data_of_an_old_release_is_raised_although_a_member_is_missing(tmp_path, level):
    async with running(tmp_path, {}, log=log_of_old_cluster(level), level=LEVEL_0_23) as rig:
        state = rig.engine.state
        assert state.level == LEVEL_0_23
        assert {id: each.up for id, each in state.membership.members.items()} == {"n1": True, "n2": False}
        await raise_level(rig.engine, LEVEL)
        assert level_support(state.membership.members.values()) == (LEVEL_0_23, LEVEL, ("n2",))
        await rig.engine.commands.propose(c.RemoveMember("n2"))
        assert await rig.engine.cluster.raise_level()


async def test_a_leader_that_cannot_raise_an_old_level_tries_again_and_does_not_lead(
    tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr("node.coordinator.coordinator._RAISE_AGAIN_S", 0.0)
    log = log_of_old_cluster(LEVEL_0_22)
    log.error = StorageFull("the disk is full")

    async def free_the_disk():
        await until(lambda: caplog.text.count("cannot be raised") > 1)
        was_leading, log.error = log.coordinator.is_leading, None
        return was_leading

    freeing = asyncio.create_task(free_the_disk())
    async with running(tmp_path, {}, log=log, level=LEVEL_0_23) as rig:
        assert (await freeing, rig.engine.state.level) == (False, LEVEL_0_23)


@pytest.mark.parametrize("level", [2, 18])
async def test_the_log_of_an_unreleased_level_is_refused(tmp_path, level):
    with pytest.raises(LevelUnknown, match=f"feature level {level}, .* run release 0.23.0"):
        async with running(tmp_path, {}, log=log_of_old_cluster(level)):
            pass


class PutLater(c.Command, frozen=True, tag=9999):
    """A command of a feature level that not every member supports."""

    feature_level = LEVEL


def test_every_unreleased_command_requires_a_feature_level():
    ungated = [kind for kind in schema().commands if kind.feature_level <= LEVEL_0_23]
    assert len(ungated) == RELEASED, "older replicas stop at a new command: set feature_level (ADR 0011)"


async def test_an_unsupported_command_is_rejected_and_the_old_member_is_named(tmp_path):
    async with running(tmp_path, {}, level=LEVEL_0_23) as rig:
        await member_up(
            rig.engine,
            id="n1",
            address="a:1",
            api_address="a:2",
            role="voter",
            version="0.23.0",
            slots=2,
            level=LEVEL_0_23,
        )
        with pytest.raises(Conflict, check=transcribed(LEVEL, "n1 (0.23.0)")):
            await rig.engine.commands.propose(PutLater())
        assert not rig.engine.leader.proposer.inbox_commands


# ---- through the leader's control


async def test_the_leader_raises_the_level_when_the_last_old_member_is_upgraded_or_gone(tmp_path):
    rig = Rig(tmp_path)
    rig.feature_level, rig.level_max = LEVEL + 1, LEVEL
    try:
        leader = await rig.found("n1")
        await rig.join("w1", role="worker")
        await rig.join("w2", role="worker")
        for name, role in (("n1", "voter"), ("w1", "worker")):
            await member_up(
                leader.coordinator,
                id=name,
                address="h:1",
                api_address="",
                role=role,
                version="2",
                slots=2,
                level=LEVEL + 1,
            )
        view = await leader.control.view()
        assert (view.feature_level, view.feature_level_max) == (LEVEL, LEVEL + 1)
        assert view.feature_level_held_by == ["w2"]
        rig.level_max = LEVEL + 1
        assert not await leader.coordinator.cluster.raise_level()
        await leader.control.remove("w2", force=True)
        await until(lambda: leader.coordinator.state.level == LEVEL + 1)
        view = await leader.control.view()
        assert (view.feature_level, view.feature_level_max, view.feature_level_held_by) == (
            LEVEL + 1,
            LEVEL + 1,
            [],
        )
        assert leader.raft.status().role is Role.LEADER
    finally:
        await rig.close()
