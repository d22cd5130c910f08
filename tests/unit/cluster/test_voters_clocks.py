"""Which moment has come, by the clocks of the voters: never one that only a minority shows."""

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
def test_a_moment_has_come_when_a_majority_of_the_clocks_shows_it(clocks, voters, shown):
    assert majority_time(clocks, voters) == shown


class Leader:
    """n1, its clocks, and what it is told."""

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
        """None: a release that tells no clock."""
        for node_id, ahead in ahead_s.items():
            wall = 0.0 if ahead is None else EPOCH + self.passed_s + ahead
            await self.book.handle_report(node_id, facts.encode(NodeFacts(wall=wall)))

    def off_s(self) -> float:
        """How far what dates go by is from the true time."""
        return self.clocks.now() - EPOCH - self.passed_s


async def test_a_single_voter_goes_by_its_own_clock_at_once():
    leader = Leader(voters=1)
    assert leader.off_s() == 0.0
    leader.ahead_s = -5.0
    assert leader.off_s() == -5.0


@pytest.mark.parametrize("wrong_s", [3600.0, -3600.0])
async def test_one_wrong_clock_of_three_moves_nothing_whosever_it_is(wrong_s):
    leader = Leader(voters=3)
    leader.ahead_s = wrong_s
    await leader.hear(n2=0.0, n3=0.0)
    assert leader.off_s() == 0.0
    leader.ahead_s = 0.0
    await leader.hear(n2=wrong_s)
    assert leader.off_s() == 0.0


async def test_a_step_of_the_own_clock_does_not_move_what_others_have_told():
    leader = Leader(voters=3)
    await leader.hear(n2=0.25, n3=0.25)
    leader.ahead_s = 3600.0
    leader.passed_s += 0.5
    assert leader.off_s() == 0.25


async def test_time_stands_still_where_late_words_would_set_it_back_and_follows_a_real_step():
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


async def test_a_step_of_anothers_clock_shows_at_its_next_word():
    leader = Leader(voters=3)
    await leader.hear(n2=0.0, n3=-60.0)
    leader.ahead_s = -60.0
    assert leader.off_s() == -60.0
    await leader.hear(n3=0.0)
    assert leader.off_s() == 0.0


async def test_a_new_leader_waits_for_a_majority_of_the_clocks_and_forgets_what_it_heard_in_another_term():
    leader = Leader(voters=5)
    await leader.hear(n2=0.0)
    assert leader.clocks.now() == NEVER
    await leader.hear(n3=0.0)
    assert leader.off_s() == 0.0
    leader.passed_s += 1.0
    leader.clocks.reset()
    assert leader.clocks.now() == NEVER


async def test_what_a_learner_tells_counts_once_it_votes():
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


async def test_a_majority_of_older_releases_leaves_it_to_the_own_clock():
    leader = Leader(voters=3)
    leader.ahead_s = 7.0
    await leader.hear(n2=None)
    assert leader.clocks.now() == NEVER, "n3 may still tell its clock"
    await leader.hear(n3=None)
    assert leader.off_s() == 7.0
    await leader.hear(n3=0.0)
    assert leader.off_s() == 0.0


async def test_dates_do_not_wait_for_ever_for_voters_that_tell_nothing(caplog):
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


async def test_no_clock_is_made_of_a_number_that_is_none():
    leader = Leader(voters=2)
    for wall in (float("nan"), float("inf"), -1.0):
        await leader.book.handle_report("n2", facts.encode(NodeFacts(wall=wall)))
        assert leader.off_s() == 0.0


async def test_each_clock_is_compared_with_what_dates_go_by():
    leader = Leader(voters=3)
    assert leader.clocks.ahead_s("n1") is None
    await leader.hear(n2=0.0, n3=90.0, standby=-5.0)
    leader.passed_s += 0.5
    told = {name: leader.clocks.ahead_s(name) for name in ("n1", "n2", "n3", "standby", "stranger")}
    assert told == {"n1": 0.0, "n2": 0.0, "n3": 90.0, "standby": -5.0, "stranger": None}
