"""An idle Raft group sends fewer heartbeats, and detects a lost leader just as quickly."""

from __future__ import annotations

import statistics
from itertools import pairwise

import msgspec
import pytest

from raft.messages import Heartbeat, HeartbeatReply, PreVoteReply, PreVoteRequest
from raft.settings import Settings
from tests.sim.raft.lab import Lab

NEVER_IDLE = Settings(rest_after_beats=1 << 60)


def run(lab: Lab, seconds: float, *among: str, change=lambda letter: letter) -> list[float]:
    """Advance time for the nodes in `among` (default: all). Return the times of the heartbeats from `a` to `b`."""
    names, end, beats = among or tuple(lab.nodes), lab.now + seconds, []
    while (due := min((lab[name].core.next_deadline(), name) for name in names))[0] <= end:
        lab.now = max(lab.now, due[0])
        lab.tick(due[1])
        if any(letter[:2] == ("a", "b") and type(letter[2]) is Heartbeat for letter in lab.mail):
            beats.append(lab.now)
        while lab.mail:
            lab.mail = [change(letter) for letter in lab.mail if {*letter[:2]} <= {*names}]
            lab.deliver()
    lab.now = end
    return beats


def gaps(beats: list[float]) -> set[float]:
    return {round(later - earlier, 3) for earlier, later in pairwise(beats)}


def idle_group(settings: Settings | None = None) -> Lab:
    lab = Lab(["a", "b", "c"], settings=settings)
    lab.elect("a")
    run(lab, 3.0)
    return lab


def test_idle_heartbeats_are_half_a_second_apart_and_in_phase_and_nobody_campaigns():
    lab = idle_group(Settings(phase_s=0.123))
    beats = run(lab, 60.0)
    assert gaps(beats) == {0.5}
    assert {round(beat % 0.5, 3) for beat in beats} == {0.123}
    assert lab.leaders == {lab["a"].core.term: "a"}


@pytest.mark.parametrize("after_s", [0.01, 0.2, 0.49])
@pytest.mark.parametrize("cause", ["entry", "stir", "link"])
def test_any_activity_ends_idle_mode_before_a_follower_times_out(cause, after_s):
    lab = idle_group()
    run(lab, lab["a"].core.heartbeat_at - lab.now + after_s)
    began = lab.now
    if cause == "entry":
        lab["a"].propose("x")
    elif cause == "stir":
        lab["a"].core.record_activity()
    else:
        lab["a"].core.link_closed(lab.now, "c")
    lab["a"].pump()
    lab.settle()
    beats = run(lab, 0.9)
    assert beats[0] - began <= 0.15 + 1e-9
    assert max(gaps(beats)) == 0.15
    run(lab, 1.0)
    assert gaps(run(lab, 5.0)) == {0.5}
    assert len(lab.leaders) == 1


def test_a_member_of_an_older_release_prevents_idle_mode():
    def older(letter):
        if letter[0] == "c" and type(letter[2]) is HeartbeatReply:
            return *letter[:2], HeartbeatReply(letter[2].term, letter[2].round)
        if letter[1] == "c" and type(letter[2]) is Heartbeat:
            return *letter[:2], msgspec.structs.replace(letter[2], rests=False)
        return letter

    lab = Lab(["a", "b", "c"])
    lab.elect("a")
    assert max(gaps(run(lab, 30.0, change=older))) == 0.15


def test_a_silent_member_prevents_idle_mode():
    lab = idle_group()
    run(lab, 1.0, "a", "b")
    assert gaps(run(lab, 5.0, "a", "b")) == {0.15}


def test_an_idle_follower_grants_no_vote_between_two_heartbeats():
    lab = idle_group()
    run(lab, lab["a"].core.heartbeat_at - lab.now + 0.49)
    core = lab["c"].core
    lab["b"].receive("c", PreVoteRequest(core.term + 1, core.log.last_index, core.log.last_term))
    assert [letter[2].granted for letter in lab.mail if type(letter[2]) is PreVoteReply] == [False]


def test_an_idle_leader_that_is_cut_off_steps_down():
    lab = idle_group()
    run(lab, lab["a"].core.heartbeat_at - lab.now)
    run(lab, 1.2, "a")
    assert lab["a"].is_leader, "followers that stand still for 0.7 s when they are asked depose nobody"
    run(lab, 0.11, "a")
    assert not lab["a"].is_leader


def test_reads_neither_end_idle_mode_nor_delay_an_election():
    lab = idle_group()
    run(lab, lab["a"].core.heartbeat_at - lab.now)
    deadline = lab["b"].core.next_deadline()
    run(lab, 0.4)
    lab["a"].core.read(1)
    lab["a"].pump()
    lab.settle()
    assert len(lab["a"].reads()) == 1
    assert lab["a"].core.rests
    assert lab["b"].core.next_deadline() == deadline


def test_a_member_with_a_hung_disk_prevents_idle_mode_and_retains_unsynced_entries():
    lab = idle_group()
    lab["c"].auto_sync = False
    index = lab["a"].propose("x")
    lab.settle()
    assert max(gaps(run(lab, 5.0))) == 0.15
    core = lab["c"].core
    lab["c"].receive("a", Heartbeat(core.term, 0, 0, 0, rests=True, is_due=True))
    assert [entry.index for entry in core.log._tail] == [index]


def test_idle_nodes_evict_entries_from_memory_and_read_them_from_disk():
    lab = idle_group()
    index = lab["a"].propose("x", "y")
    lab.settle()
    entries = lab["a"].core.log.slice(index - 1, index, 1000, 10)
    run(lab, 2.0)
    for node in lab.nodes.values():
        assert not node.core.log._tail
        assert node.core.log.slice(index - 1, index, 1000, 10) == entries


def test_a_frozen_leader_is_replaced_as_quickly_in_idle_mode():
    def waits(settings: Settings) -> list[float]:
        lab, found = idle_group(settings), []
        for number in range(100):
            run(lab, 2.0 + number / 100)
            others, began = [name for name in lab.nodes if not lab[name].is_leader], lab.now
            while not any(lab[name].is_leader for name in others):
                run(lab, 0.01, *others)
            found.append(lab.now - began)
        return found

    at_rest, awake = waits(Settings()), waits(NEVER_IDLE)
    assert statistics.mean(at_rest) <= 1.08 * statistics.mean(awake)
    assert max(at_rest) <= Settings().election_timeout_max_s + 0.01
