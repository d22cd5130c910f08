"""Tests the quorum clock, which never reaches a time that only a minority of the voters' clocks has reached."""

from __future__ import annotations

import pytest

from node.cluster.membership import facts
from node.cluster.membership.facts import NodeFacts, NodeFactsRegistry
from node.cluster.membership.quorum_clock import (
    CLOCK_AGE_MAX_S,
    CLOCKS_WAIT_S,
    NEVER,
    QuorumClock,
    majority_time,
)

EPOCH = 1_700_000_000.0


@pytest.mark.parametrize(
    ("clocks", "voters", "shown"),
    [
        ([7.0], 1, 7.0),
        ([7.0, 5.0], 2, 5.0),
        ([9.0, 1.0, 5.0], 3, 5.0),
        ([9.0, 1.0, 6.0, 5.0], 4, 5.0),
        ([9.0, 9.0, 1.0, 6.0, 5.0], 5, 6.0),
        ([], 1, NEVER),
        ([7.0], 2, NEVER),
        ([7.0], 3, NEVER),
        ([9.0, 5.0], 3, 5.0),
        ([9.0, 5.0], 4, NEVER),
        ([9.0, 9.0], 5, NEVER),
        ([9.0, 9.0, 5.0], 5, 5.0),
    ],
)
def test_a_time_is_reached_when_a_majority_of_the_clocks_shows_it(clocks, voters, shown):
    assert majority_time(clocks, voters) == shown


class Leader:
    """The leader `n1`, with its own clocks and the clock reports of other nodes."""

    def __init__(self, voters: int) -> None:
        self.passed_s = 1000.0
        self.ahead_s = 0.0
        self.voters = [f"n{number + 1}" for number in range(voters)]
        self.book = NodeFactsRegistry(self.monotonic)
        self.clocks = QuorumClock("n1", self, self.book, lambda: self.voters)

    def monotonic(self) -> float:
        return self.passed_s

    def wall(self) -> float:
        return EPOCH + self.passed_s + self.ahead_s

    async def hear(self, **ahead_s: float | None) -> None:
        """Deliver clock reports with the given offsets. None means an older release that reports no clock."""
        for node_id, ahead in ahead_s.items():
            unix_time = 0.0 if ahead is None else EPOCH + self.passed_s + ahead
            await self.book.handle_report(node_id, facts.encode(NodeFacts(wall=unix_time)))

    def off_s(self) -> float:
        """Return the offset of the quorum clock from the true time."""
        return self.clocks.now() - EPOCH - self.passed_s


async def test_a_single_voter_uses_its_own_clock_immediately():
    leader = Leader(voters=1)
    assert leader.off_s() == 0.0
    leader.ahead_s = -5.0
    assert leader.off_s() == -5.0


@pytest.mark.parametrize("wrong_s", [3600.0, -3600.0])
async def test_any_one_wrong_clock_of_three_has_no_effect(wrong_s):
    leader = Leader(voters=3)
    leader.ahead_s = wrong_s
    await leader.hear(n2=0.0, n3=0.0)
    assert leader.off_s() == 0.0
    leader.ahead_s = 0.0
    await leader.hear(n2=wrong_s)
    assert leader.off_s() == 0.0


async def test_a_jump_of_the_local_clock_does_not_shift_reported_clocks():
    leader = Leader(voters=3)
    await leader.hear(n2=0.25, n3=0.25)
    leader.ahead_s = 3600.0
    leader.passed_s += 0.5
    assert leader.off_s() == 0.25


async def test_delayed_reports_pause_the_clock_and_a_real_jump_is_followed():
    leader = Leader(voters=3)
    await leader.hear(n2=0.0, n3=0.0)
    before = leader.clocks.now()
    await leader.hear(n2=-1.5, n3=-1.5)
    leader.passed_s += 1.0
    assert leader.clocks.now() == before
    leader.passed_s += 1.0
    assert leader.off_s() == -1.5
    await leader.hear(n2=-4.0, n3=-4.0)
    assert leader.off_s() == -4.0


async def test_a_jump_of_a_remote_clock_takes_effect_with_its_next_report():
    leader = Leader(voters=3)
    await leader.hear(n2=0.0, n3=-60.0)
    leader.ahead_s = -60.0
    assert leader.off_s() == -60.0
    await leader.hear(n3=0.0)
    assert leader.off_s() == 0.0


async def test_a_new_leader_waits_for_a_majority_of_reports_from_its_own_term():
    leader = Leader(voters=5)
    await leader.hear(n2=0.0)
    assert leader.clocks.now() == NEVER
    await leader.hear(n3=0.0)
    assert leader.off_s() == 0.0
    leader.passed_s += 1.0
    leader.clocks.reset()
    assert leader.clocks.now() == NEVER


async def test_the_report_of_a_learner_counts_once_it_votes():
    leader = Leader(voters=2)
    await leader.hear(n3=0.0)
    assert leader.clocks.now() == NEVER
    leader.voters.append("n3")
    assert leader.off_s() == 0.0


async def test_a_voter_that_is_away_counts_for_an_hour():
    leader = Leader(voters=3)
    await leader.hear(n3=0.0)
    leader.passed_s += CLOCK_AGE_MAX_S
    await leader.hear(n2=-600.0)
    assert leader.off_s() == 0.0
    leader.passed_s += 1.0
    assert leader.off_s() == -600.0


async def test_the_wait_for_silent_voters_is_limited(caplog):
    leader = Leader(voters=5)
    await leader.hear(n2=-3.0)
    assert leader.clocks.now() == NEVER
    leader.passed_s += CLOCKS_WAIT_S - 0.1
    assert leader.clocks.now() == NEVER
    leader.passed_s += 0.1
    assert leader.off_s() == -3.0
    assert leader.off_s() == -3.0
    assert [record.event for record in caplog.records] == ["cluster.clocks_unknown"]
    await leader.hear(n2=0.0, n3=0.0)
    assert leader.off_s() == 0.0


async def test_an_invalid_clock_reading_is_ignored():
    leader = Leader(voters=2)
    for unix_time in (float("nan"), float("inf"), -1.0):
        await leader.book.handle_report("n2", facts.encode(NodeFacts(wall=unix_time)))
        assert leader.off_s() == NEVER, "it still waits for a valid reading"


async def test_each_clock_is_compared_with_the_quorum_clock():
    leader = Leader(voters=3)
    assert leader.clocks.ahead_s("n1") is None
    await leader.hear(n2=0.0, n3=90.0, standby=-5.0)
    leader.passed_s += 0.5
    offsets = {name: leader.clocks.ahead_s(name) for name in ("n1", "n2", "n3", "standby", "stranger")}
    assert offsets == {"n1": 0.0, "n2": 0.0, "n3": 90.0, "standby": -5.0, "stranger": None}
