"""Tests three Raft drivers on an in-memory network with real threads and time, and drivers with failing disks."""

from __future__ import annotations

import asyncio
import errno
import re
import shutil
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from pathlib import Path

import msgspec
import pytest

from raft import ConfigChanged, DiskSlow, MemoryNetwork, Raft, Role, RoleChanged, Settings
from raft.errors import (
    JournalDamaged,
    MembershipRefused,
    NotLeader,
    OutcomeUnknown,
    SettingsInvalid,
    Stopped,
    StorageFailed,
    StorageFull,
    Unavailable,
)
from raft.journal import FileJournal, JournalSettings
from raft.messages import Heartbeat, decode_known_messages
from raft.snapshots import FileSnapshotStore
from tests.property.raft.simulated_disk import SimulatedDisk
from tests.transcripts import transcribed
from tests.waiting import until

FAST = Settings(
    election_timeout_min_s=0.15,
    election_timeout_max_s=0.3,
    heartbeat_interval_s=0.03,
    read_timeout_s=1.0,
    slow_disk_s=0.3,
)


class Machine:
    def __init__(self) -> None:
        self.applied_index = 0
        self.commands: list[bytes] = []

    def apply(self, index: int, term: int, commands: Sequence[bytes]) -> Sequence[object]:
        self.applied_index = index
        self.commands.extend(commands)
        return [len(self.commands)] * len(commands)

    def durable_index(self) -> int:
        return self.applied_index

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        return self.applied_index, iter([msgspec.msgpack.encode(self.commands)])

    def restore(self, index: int, term: int, chunks: Iterable[bytes]) -> None:
        self.commands = msgspec.msgpack.decode(b"".join(chunks), type=list[bytes])
        self.applied_index = index


class Group:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.network = MemoryNetwork()
        self.rafts: dict[str, Raft] = {}
        self.machines: dict[str, Machine] = {}
        self.events: dict[str, list[object]] = {}

    async def start(self, name: str, voters: Iterable[str]) -> Raft:
        self.machines[name] = Machine()
        self.events[name] = []
        self.rafts[name] = await Raft.open(
            data_dir=self.directory / name,
            node_id=name,
            initial_voters=dict.fromkeys(voters, ""),
            state_machine=self.machines[name],
            transport=self.network.transport(),
            settings=FAST,
            listener=self.events[name].append,
        )
        return self.rafts[name]

    async def leader(self) -> Raft:
        def is_ready(raft: Raft) -> bool:
            return raft.is_leader and raft.status().applied_index >= raft.status().commit_index > 1

        return await until(lambda: next(filter(is_ready, self.rafts.values()), None), every_s=0.01)

    async def followers(self) -> list[Raft]:
        leader = await self.leader()
        return [raft for raft in self.rafts.values() if raft is not leader]


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[Group]:
    made = Group(tmp_path)
    for name in "abc":
        await made.start(name, "abc")
    yield made
    for raft in made.rafts.values():
        await raft.close()


async def retried(call: Callable[[], Awaitable[object]], refusal: type[Exception]) -> object:
    """Repeat the call until it no longer raises `refusal`, and return its result."""

    async def attempt() -> list[object]:
        try:
            return [await call()]
        except refusal:
            return []

    return (await until(attempt, every_s=0.02))[0]


async def test_a_command_reaches_every_state_machine(group: Group) -> None:
    leader = await group.leader()
    assert await leader.propose(b"x") == 1
    await until(lambda: all(machine.commands == [b"x"] for machine in group.machines.values()))


async def test_a_follower_names_the_leader(group: Group) -> None:
    leader = await group.leader()
    for follower in await group.followers():
        await until(lambda follower=follower: follower.status().leader_id == leader.node_id)
        with pytest.raises(NotLeader) as refused:
            await follower.propose(b"x")
        assert refused.value.leader_id == leader.node_id
        assert leader.node_id in str(refused.value)


async def test_a_read_barrier_that_coincides_with_a_heartbeat_shares_its_frame(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = await group.leader()
    frames, carry = [], group.network.carry

    def record(sender: str, to: str, frame: bytes) -> None:
        if sender == leader.node_id:
            frames.append([type(message) for message in decode_known_messages(frame)[0]])
        carry(sender, to, frame)

    monkeypatch.setattr(group.network, "carry", record)
    for _ in range(20):
        begun = asyncio.Event()
        leader.call_at_heartbeat(begun.set)
        await begun.wait()
        assert await leader.read_barrier() == leader.status().applied_index
    assert frames.count([Heartbeat, Heartbeat]) >= 20, "most of 20 rounds to two followers"


async def test_a_read_barrier_on_a_follower_covers_what_was_acknowledged_before(group: Group) -> None:
    leader = await group.leader()
    for number in range(20):
        await leader.propose(b"%d" % number)
        for follower in await group.followers():
            await follower.read_barrier()
            assert len(group.machines[follower.node_id].commands) == number + 1


async def test_a_leader_that_is_cut_off_leaves_the_outcome_unknown_and_steps_down(group: Group) -> None:
    leader = await group.leader()
    await leader.propose(b"before")
    group.network.isolate(leader.node_id)
    with pytest.raises(OutcomeUnknown):
        await leader.propose(b"into the void")
    assert not leader.is_leader
    with pytest.raises(Unavailable):
        await leader.read_barrier()
    await until(lambda: any(raft.is_leader for raft in group.rafts.values()))
    new = next(raft for raft in group.rafts.values() if raft.is_leader)
    await new.propose(b"after")
    group.network.heal()
    await until(lambda: all(m.commands == [b"before", b"after"] for m in group.machines.values()))


async def test_leadership_moves_on_request(group: Group) -> None:
    leader = await group.leader()
    target = (await group.followers())[0]
    assert await leader.transfer_leadership(target.node_id) == target.node_id
    await until(lambda: target.is_leader)
    assert any(isinstance(e, RoleChanged) and e.role is Role.LEADER for e in group.events[target.node_id])


async def test_only_a_leader_that_reaches_a_majority_is_confirmed(group: Group) -> None:
    leader, (one, other) = await group.leader(), await group.followers()
    await leader.confirm_leadership()
    with pytest.raises(NotLeader):
        await one.confirm_leadership()
    await one.close()
    await other.close()
    with pytest.raises((NotLeader, Unavailable)):
        await leader.confirm_leadership()


async def test_a_leader_that_is_replaced_while_it_waits_is_not_confirmed_by_its_successor(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, (one, _) = await group.leader(), await group.followers()
    await_read_round = leader._await_read_round

    async def after_a_transfer(*, is_check: bool) -> int:
        await leader.transfer_leadership(one.node_id)
        return await await_read_round(is_check=is_check)

    monkeypatch.setattr(leader, "_await_read_round", after_a_transfer)
    with pytest.raises(NotLeader):
        await leader.confirm_leadership()


async def test_a_leader_with_a_stalled_disk_is_confirmed_and_can_transfer_leadership(group: Group) -> None:
    leader = await group.leader()
    recovered = threading.Event()
    leader._journal_worker.submit(recovered.wait, lambda *_: None)
    try:
        proposal = leader.propose_nowait(b"stalled")
        await until(lambda: leader.status().commit_index > leader.status().synced_index)
        await leader.confirm_leadership()
        assert not proposal.done()
        [slow, *_] = await until(lambda: [e for e in group.events[leader.node_id] if isinstance(e, DiskSlow)])
        assert set(slow.healthy) == set("abc") - {leader.node_id}
        successor = group.rafts[await leader.transfer_leadership(slow.healthy[0])]
        with pytest.raises(OutcomeUnknown):
            await proposal
        await successor.propose(b"after")
    finally:
        recovered.set()
    await until(lambda: all(m.commands == [b"stalled", b"after"] for m in group.machines.values()))


async def test_a_leadership_transfer_to_a_dead_voter_is_abandoned(group: Group) -> None:
    leader = await group.leader()
    target = (await group.followers())[0]
    await target.close()
    del group.rafts[target.node_id]
    await leader.propose(b"something it lacks")
    with pytest.raises(Unavailable):
        await leader.transfer_leadership(target.node_id)
    assert await leader.propose(b"goes on") == 2


async def test_a_learner_joins_is_promoted_and_an_old_voter_leaves(group: Group) -> None:
    leader = await group.leader()
    for number in range(10):
        await leader.propose(b"%d" % number)
    await group.start("d", [])
    await leader.add_learner("d", "address of d")
    await until(lambda: len(group.machines["d"].commands) == 10)
    await retried(lambda: leader.promote("d"), MembershipRefused)
    assert leader.status().voters["d"] == "address of d"
    assert any(isinstance(event, ConfigChanged) for event in group.events["d"])
    gone = next(raft for raft in group.rafts.values() if raft is not leader and raft.node_id != "d")
    await leader.remove(gone.node_id)
    assert gone.node_id not in leader.status().voters
    assert await leader.propose(b"after") == 11


async def test_a_leader_asked_to_remove_itself_hands_over_and_names_its_successor(group: Group) -> None:
    leader = await group.leader()
    with pytest.raises(NotLeader) as refused:
        await leader.remove(leader.node_id)
    successor = group.rafts[refused.value.leader_id or ""]
    await until(lambda: successor.is_leader)
    await retried(lambda: successor.remove(leader.node_id), MembershipRefused)
    assert leader.node_id not in successor.status().voters


async def test_a_wiped_directory_is_a_new_node(group: Group, tmp_path: Path) -> None:
    """R23: the name is bound to the directory, so a wiped voter cannot vote a second time under its old name."""
    fresh = await Raft.open(data_dir=tmp_path / "new", state_machine=Machine(), initial_voters={})
    assert fresh.node_id not in (await group.leader()).status().voters
    assert fresh.status().voters == {}
    await fresh.close()
    with pytest.raises(SettingsInvalid):
        await Raft.open(
            data_dir=tmp_path / "new", state_machine=Machine(), node_id="a", initial_voters={"a": ""}
        )
    with pytest.raises(SettingsInvalid, check=transcribed()):
        await Raft.open(
            data_dir=tmp_path / "other", state_machine=Machine(), node_id="z", initial_voters={"a": ""}
        )


async def test_a_voter_restored_from_an_old_copy_of_its_directory_stops_with_an_error(
    group: Group, tmp_path: Path
) -> None:
    """The voter acknowledged entries that it no longer has, and could elect a candidate that lacks them too."""
    leader = await group.leader()
    await leader.propose(b"before")
    name = (await group.followers())[0].node_id
    await group.rafts[name].close()
    shutil.copytree(tmp_path / name, tmp_path / "copy")
    await group.start(name, "abc")
    for _ in range(5):
        await leader.propose(b"after")
    await until(lambda: group.machines[name].commands.count(b"after") == 5)
    await group.rafts[name].close()
    shutil.rmtree(tmp_path / name)
    shutil.copytree(tmp_path / "copy", tmp_path / name)
    old = await group.start(name, "abc")
    await until(lambda: old.status().failure is not None)
    assert re.sub(r"\b([abc]|\d+)\b", "_", str(old.status().failure)) == transcribed()
    assert await leader.propose(b"the others go on") == 7


async def test_garbage_from_a_peer_is_counted_and_harmless(group: Group) -> None:
    leader = await group.leader()
    peer = (await group.followers())[0]
    group.network.carry(peer.node_id, leader.node_id, b"\xc1 garbage")
    await until(lambda: leader.status().frames_refused_total == 1)
    assert await leader.propose(b"x") == 1


async def test_a_message_of_an_unknown_kind_is_counted_and_harmless(group: Group) -> None:
    leader = await group.leader()
    peer = (await group.followers())[0]
    group.network.carry(peer.node_id, leader.node_id, b"\x91\x93\x63\x01\xa1x")  # [[99, 1, "x"]]
    await until(lambda: leader.status().messages_unknown_total == 1)
    assert leader.status().frames_refused_total == 0
    assert await leader.propose(b"x") == 1


async def test_waiting_for_a_leader_ends_when_one_is_known(group: Group) -> None:
    names = {await raft.wait_leader() for raft in group.rafts.values()}
    assert names <= set("abc")


# -- disks


async def on(disk: SimulatedDisk, directory: Path, **sizes: int) -> Raft:
    settings = JournalSettings(**{"segment_bytes": 16384, "reserve_bytes": 2048, **sizes})
    raft = await Raft.open(
        data_dir=directory,
        state_machine=Machine(),
        settings=FAST,
        journal=FileJournal.open("/j", files=disk, settings=settings),
        snapshots=FileSnapshotStore.open("/s", files=disk),
    )
    await raft.read_barrier()
    return raft


async def test_a_failing_sync_stops_the_node_and_nothing_is_acknowledged(tmp_path: Path) -> None:
    disk = SimulatedDisk()
    raft = await on(disk, tmp_path)
    await raft.propose(b"good")
    disk.fault = lambda operation, path: errno.EIO if operation == "sync_data" else None
    with pytest.raises(OutcomeUnknown):
        await raft.propose(b"bad")
    disk.fault = lambda operation, path: None
    with pytest.raises(Stopped) as stopped:
        await raft.propose(b"the page is 'clean' again")
    assert isinstance(stopped.value.__cause__, StorageFailed)
    with pytest.raises(Stopped):
        await raft.read_barrier()
    with pytest.raises(StorageFailed):
        await raft.wait_stopped()
    assert "EIO" in (raft.status().failure or "")
    await raft.close()


async def test_a_full_disk_rejects_commands_serves_reads_and_recovers_when_space_is_freed(
    tmp_path: Path,
) -> None:
    disk = SimulatedDisk(capacity=80_000)
    raft = await on(disk, tmp_path)
    done = 0

    async def fill() -> None:
        nonlocal done
        while done < 200:
            await raft.propose(bytes(1000))
            done += 1

    with pytest.raises(StorageFull):
        await fill()
    assert done > 10
    assert raft.status().storage_full
    assert await raft.read_barrier() == raft.status().applied_index
    with pytest.raises(StorageFull):
        await raft.propose(bytes(1000))
    disk.capacity = 1 << 30
    assert await retried(lambda: raft.propose(b"space is back"), StorageFull) == done + 1
    assert not raft.status().storage_full
    await raft.close()
    machine = Machine()
    again = await Raft.open(
        data_dir=tmp_path,
        state_machine=machine,
        journal=FileJournal.open(
            "/j", files=disk, settings=JournalSettings(segment_bytes=16384, reserve_bytes=2048)
        ),
        snapshots=FileSnapshotStore.open("/s", files=disk),
    )
    await again.read_barrier()
    assert len(machine.commands) == done + 1
    await again.close()


async def test_no_space_for_a_snapshot_is_a_warning_and_it_is_tried_again_later(tmp_path: Path) -> None:
    disk = SimulatedDisk()
    raft = await on(disk, tmp_path)
    await raft.propose(b"x")
    disk.fault = lambda operation, path: errno.ENOSPC if path.startswith("/s") else None
    with pytest.raises(StorageFull):
        await raft.snapshot()
    assert await raft.propose(b"y") == 2
    disk.fault = lambda operation, path: None
    assert await raft.snapshot() == raft.status().applied_index
    await raft.close()


async def test_damage_in_the_middle_of_the_journal_is_refused_at_the_start(tmp_path: Path) -> None:
    disk = SimulatedDisk()
    raft = await on(disk, tmp_path)
    for _ in range(10):
        await raft.propose(bytes(range(200)))
    await raft.close()
    (name,) = [name for name in disk.names() if name.endswith(".seg")]
    content = disk.content(name)
    content[1500] ^= 0xFF
    with pytest.raises(JournalDamaged):
        await on(disk, tmp_path)


async def test_a_log_whose_snapshots_are_gone_is_refused_at_the_start(tmp_path: Path) -> None:
    raft = await Raft.open(data_dir=tmp_path, state_machine=Machine(), settings=FAST)
    await raft.wait_leader()
    for _ in range(3):
        await raft.propose(b"x")
    await raft.snapshot()
    journal = raft._journal
    journal.reset(raft.status().last_index, raft.status().term)
    journal.sync()
    await raft.close()
    for path in (tmp_path / "raft" / "snapshots").iterdir():
        path.unlink()
    with pytest.raises(StorageFailed, check=transcribed()):
        await Raft.open(data_dir=tmp_path, state_machine=Machine())


async def test_a_state_machine_that_is_ahead_of_the_log_is_refused(tmp_path: Path) -> None:
    machine = Machine()
    machine.applied_index = 100
    with pytest.raises(StorageFailed, check=transcribed("100")):
        await Raft.open(data_dir=tmp_path, state_machine=machine)
