"""Tests each of the autopilot's rules for choosing voters, on constructed cluster states."""

from __future__ import annotations

from dataclasses import replace

import pytest

from node.cluster.membership.autopilot import (
    Action,
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    HandOver,
    Learn,
    Promote,
    Readdress,
    Remove,
    VoterCandidate,
    can_stop,
    decide,
    losses_survived,
    observe,
    record_failure,
    removal_is_safe,
    working_voters,
)
from tests.transcripts import transcribed

SETTINGS = AutopilotSettings()
COMMIT = 50_000


def voter(name: str, **other: object) -> VoterCandidate:
    return replace(VoterCandidate(id=name, vote="voter", history_complete=True, match=COMMIT), **other)  # type: ignore[arg-type]


def learner(name: str, **other: object) -> VoterCandidate:
    return voter(name, vote="learner", **other)


def standby(name: str, **other: object) -> VoterCandidate:
    return voter(name, vote="none", match=0, **other)


class AutopilotDriver:
    """Feeds cluster states to the autopilot, one second apart, and carries its memory between them."""

    def __init__(self, settings: AutopilotSettings = SETTINGS, leader: str = "n1") -> None:
        self.settings = settings
        self.leader = leader
        self.memory = AutopilotMemory()
        self.at = 1000.0

    def look(self, *seats: VoterCandidate, commit: int = COMMIT) -> AutopilotDecision:
        now = ClusterObservation(leader_id=self.leader, commit_index=commit, seats=seats)
        self.memory = observe(now, self.memory, self.at, self.settings)
        return decide(now, self.memory, self.at, self.settings)

    def stay(self, seconds: float, *seats: VoterCandidate) -> list[Action]:
        """Return the distinct actions that the autopilot proposes if the state does not change for `seconds`."""
        acted: list[Action] = []
        until = self.at + seconds
        while self.at < until:
            action = self.look(*seats).action
            if action is not None and action not in acted:
                acted.append(action)
            self.at += 1.0
        return acted


def test_a_single_node_waits_for_two_more() -> None:
    decision = AutopilotDriver().look(voter("n1"))
    assert decision.action is None
    assert decision.next == transcribed("2")


def test_a_second_node_becomes_a_learner_and_is_not_promoted_alone() -> None:
    driver = AutopilotDriver()
    assert driver.look(voter("n1"), standby("n2", address="h2:1")).action == Learn("n2", "h2:1")
    assert driver.stay(1000, voter("n1"), learner("n2")) == []
    assert driver.look(voter("n1"), learner("n2")).next == transcribed()


def test_two_learners_vote_one_after_the_other_once_both_are_stable() -> None:
    driver = AutopilotDriver()
    assert driver.stay(2, voter("n1"), learner("n2"), learner("n3")) == []
    assert driver.look(voter("n1"), learner("n2"), learner("n3")).action == Promote("n2")
    assert driver.look(voter("n1"), voter("n2"), learner("n3")).action == Promote("n3")
    rested = driver.look(voter("n1"), voter("n2"), voter("n3"))
    assert rested == AutopilotDecision(None, "")


def test_a_fault_tolerant_cluster_observes_learners_for_longer() -> None:
    driver = AutopilotDriver(AutopilotSettings(voters=5))
    seats = (voter("n1"), voter("n2"), voter("n3"), learner("n4"), learner("n5"))
    assert driver.stay(10, *seats) == []
    assert driver.look(*seats).action == Promote("n4")


@pytest.mark.parametrize(
    "flaw",
    [
        {"match": COMMIT - 1001},
        {"match": 0},
        {"history_complete": False},
        {"alive": False},
    ],
)
def test_one_unready_learner_blocks_the_promotion_of_both(flaw: dict[str, object]) -> None:
    driver = AutopilotDriver()
    assert driver.stay(25, voter("n1"), learner("n2"), learner("n3", **flaw)) == []
    assert driver.look(voter("n1"), learner("n2"), learner("n3", **flaw)).next == transcribed()


def test_a_lag_of_a_thousand_entries_is_acceptable() -> None:
    driver = AutopilotDriver()
    near = learner("n3", match=COMMIT - 1000)
    assert driver.stay(12, voter("n1"), learner("n2"), near) == [Promote("n2")]


def test_under_load_a_lag_of_one_second_is_acceptable() -> None:
    driver = AutopilotDriver()
    for second in range(13):
        commit = COMMIT + second * 20_000
        behind = [learner(name, match=commit - 20_000) for name in ("n2", "n3")]
        decision = driver.look(voter("n1"), *behind, commit=commit)
        driver.at += 1.0
    assert decision.action == Promote("n2")


def test_a_flapping_learner_must_be_stable_for_twice_as_long() -> None:
    driver = AutopilotDriver()
    driver.stay(5, voter("n1"), learner("n2"), learner("n3"))
    driver.stay(1, voter("n1"), learner("n2"), learner("n3", alive=False))
    assert driver.stay(20, voter("n1"), learner("n2"), learner("n3")) == []
    assert driver.look(voter("n1"), learner("n2"), learner("n3")).action == Promote("n2")


def test_an_even_voter_count_is_reverted_if_it_cannot_be_made_odd() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2"), learner("n3", alive=False))
    assert driver.stay(SETTINGS.even_after_s, *seats) == []
    assert driver.look(*seats).action == Remove("n2")
    driver.at += 1
    # The demoted node becomes a learner again and waits for another one.
    assert driver.look(voter("n1"), standby("n2")).action == Learn("n2", "")


def test_a_dead_voter_is_replaced_after_five_minutes_and_not_before() -> None:
    driver = AutopilotDriver()
    alive = (voter("n1"), voter("n2"), voter("n3"), standby("n4"))
    assert driver.stay(20, *alive) == []
    away = (voter("n1"), voter("n2"), voter("n3", alive=False), standby("n4"))
    assert driver.stay(31, *away) == [Learn("n4", "")]  # the replacement catches up
    away = (voter("n1"), voter("n2"), voter("n3", alive=False), learner("n4"))
    assert driver.stay(269, *away) == []
    assert driver.look(*away).action == Remove("n3")
    assert driver.look(voter("n1"), voter("n2"), standby("n3", alive=False), learner("n4")).action == Promote(
        "n4"
    )


def test_a_short_replacement_delay_also_adds_the_learner_early() -> None:
    driver = AutopilotDriver(replace(SETTINGS, replace_after_s=5.0))
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    assert driver.stay(5, *seats, standby("n4")) == []
    assert driver.look(*seats, standby("n4")).action == Learn("n4", "")


def test_a_dead_voter_without_a_replacement_stays_a_voter() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    assert driver.stay(1000, *seats) == []
    assert driver.look(*seats).next == transcribed("n3")
    assert driver.look(*seats).next == transcribed()


def test_two_dead_voters_of_five_are_removed_to_restore_fault_tolerance() -> None:
    driver = AutopilotDriver(replace(SETTINGS, voters=5))
    dead = [voter(name, alive=False) for name in ("n4", "n5")]
    live = [voter(name) for name in ("n1", "n2", "n3")]
    assert driver.stay(300, *live, *dead) == []
    assert driver.look(*live, *dead).action == Remove("n4")
    assert driver.look(*live, dead[1]).action == Remove("n5")
    assert driver.look(*live).action is None


def test_seven_voters_with_three_dead_shrink_to_five() -> None:
    driver = AutopilotDriver(replace(SETTINGS, voters=7))
    dead = [voter(name, alive=False) for name in ("n5", "n6", "n7")]
    live = [voter(name) for name in ("n1", "n2", "n3", "n4")]
    driver.stay(301, *live, *dead)
    assert driver.look(*live, *dead).action == Remove("n6")
    assert driver.look(*live, dead[0], dead[2]).action == Remove("n7")
    assert driver.stay(100, *live, dead[0]) == []


def test_no_live_voter_is_removed_without_a_working_majority() -> None:
    driver = AutopilotDriver(replace(SETTINGS, voters=5))
    seats = [voter("n1"), voter("n2", draining=True)]
    seats += [voter(name, alive=False) for name in ("n3", "n4", "n5")]
    actions = driver.stay(1000, *seats)
    # Removing a dead voter is safe whenever it can be committed. A live voter must not be removed here.
    assert Remove("n2") not in actions


def test_a_draining_voter_is_replaced_before_it_loses_its_vote() -> None:
    driver = AutopilotDriver()
    drained = (voter("n1"), voter("n2"), voter("n3", draining=True))
    assert driver.look(*drained, standby("n4")).action == Learn("n4", "")
    assert driver.stay(10, *drained, learner("n4")) == []
    assert driver.look(*drained, learner("n4")).action == Promote("n4")
    assert driver.look(*drained, voter("n4")).action == Remove("n3")


def test_a_new_leader_waits_before_it_treats_silent_members_as_dead() -> None:
    driver = AutopilotDriver(leader="n2")
    silent = (voter("n1", draining=True, match=0), voter("n2"), voter("n3"))
    assert driver.look(*silent, standby("n4")).action == Learn("n4", "")
    linked_later = learner("n4", alive=False, match=0)
    assert driver.stay(SETTINGS.settle_s - 1, *silent, linked_later) == []
    assert driver.look(*silent, learner("n4")).action is None
    driver.at += 1.0
    assert driver.look(*silent, learner("n4")).action == Remove("n1"), "it is dead, and was to go anyway"


def test_a_draining_voter_without_a_replacement_is_removed_and_one_voter_remains() -> None:
    driver = AutopilotDriver()
    assert driver.look(voter("n1"), voter("n2"), voter("n3", draining=True)).action == Remove("n3")
    rest = (voter("n1"), voter("n2"), standby("n3", draining=True))
    assert driver.stay(SETTINGS.even_after_s, *rest) == []
    assert driver.look(*rest).action == Remove("n2")
    alone = (voter("n1"), learner("n2"), standby("n3", draining=True))
    assert driver.stay(100, *alone) == []


def test_a_draining_voter_waits_a_limited_time_for_a_replacement() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2"), voter("n3", draining=True), learner("n4", history_complete=False))
    assert driver.stay(SETTINGS.drain_patience_s, *seats) == []
    assert driver.look(*seats).action == Remove("n3")


def test_a_draining_voter_stays_while_the_others_are_not_a_majority() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2", alive=False), voter("n3", draining=True))
    assert driver.stay(100, *seats) == []
    assert driver.look(*seats).next == transcribed("n3")


def test_a_draining_leader_transfers_leadership_to_the_most_current_voter() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1", draining=True), voter("n2", match=COMMIT - 5), voter("n3"), standby("n4"))
    assert driver.look(*seats).action == HandOver("n3")
    driver.memory = record_failure(driver.memory, HandOver("n3"), driver.at)
    assert driver.look(*seats).action == HandOver("n2")


def test_a_draining_leader_alone_gives_its_vote_to_the_only_learner() -> None:
    driver = AutopilotDriver()
    driver.stay(10, voter("n1", draining=True), learner("n2"))
    assert driver.look(voter("n1", draining=True), learner("n2")).action == Promote("n2")
    assert driver.look(voter("n1", draining=True), voter("n2")).action == HandOver("n2")
    after = AutopilotDriver(leader="n2")
    assert after.look(voter("n1", draining=True), voter("n2")).action == Remove("n1")


def test_when_all_drain_nothing_is_done_and_it_says_so() -> None:
    driver = AutopilotDriver()
    assert driver.stay(100, voter("n1", draining=True)) == []
    assert "n1 is draining" in driver.look(voter("n1", draining=True)).next


def test_a_voter_that_was_removed_loses_its_vote() -> None:
    driver = AutopilotDriver()
    assert driver.look(voter("n1"), voter("n2"), voter("n3", member=False)).action == Remove("n3")


def test_surplus_voters_are_removed() -> None:
    driver = AutopilotDriver()
    five = [voter(f"n{i}") for i in range(1, 6)]
    assert driver.look(*five).action == Remove("n5")
    assert driver.look(*five[:4]).action == Remove("n4")
    assert driver.look(*five[:3]).action is None


def test_surplus_learners_are_removed() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2"), voter("n3"), standby("n4"))
    assert driver.stay(100, *seats) == []
    surplus = (voter("n1"), voter("n2"), voter("n3"), learner("n4"))
    assert driver.stay(SETTINGS.replace_after_s, *surplus) == []
    assert driver.look(*surplus).action == Remove("n4")


@pytest.mark.parametrize("flaw", [{"draining": True}, {"member": False}, {"may_vote": False}])
def test_a_learner_that_may_never_vote_is_dropped_at_once(flaw: dict[str, object]) -> None:
    assert AutopilotDriver().look(voter("n1"), learner("n2", **flaw)).action == Remove("n2")


def test_a_dead_learner_is_dropped_after_a_while() -> None:
    driver = AutopilotDriver()
    assert driver.stay(30, voter("n1"), learner("n2", alive=False)) == []
    assert driver.look(voter("n1"), learner("n2", alive=False)).action == Remove("n2")


def test_a_stuck_learner_does_not_block_new_learners() -> None:
    driver = AutopilotDriver()
    slow = learner("n2", match=0)
    seats = (voter("n1"), voter("n2a"), slow, standby("n3"), voter("n4", alive=False))
    actions = driver.stay(SETTINGS.learner_patience_s + 1, *seats)
    assert Learn("n3", "") in actions


def test_a_worker_never_becomes_a_learner() -> None:
    assert AutopilotDriver().stay(50, voter("n1"), standby("n2", may_vote=False)) == []


def test_a_node_that_moved_is_recorded_with_its_new_address() -> None:
    seats = (voter("n1", address="new:1", log_address="old:1"), learner("n2"))
    assert AutopilotDriver().look(*seats).action == Readdress("n1", "new:1")


def test_nothing_is_decided_before_the_leader_is_recorded() -> None:
    decision = AutopilotDriver().look(voter("n1", member=False), voter("n2", member=False))
    assert decision.action is None
    assert "recorded" in decision.next


def test_a_failed_action_is_retried_with_backoff() -> None:
    driver = AutopilotDriver()
    waits = []
    for _ in range(6):
        action = driver.look(voter("n1"), standby("n2")).action
        assert action == Learn("n2", "")
        driver.memory = record_failure(driver.memory, action, driver.at)
        since = driver.at
        while driver.look(voter("n1"), standby("n2")).action is None:
            driver.at += 1.0
        waits.append(driver.at - since)
    assert waits == [2.0, 4.0, 8.0, 16.0, 30.0, 30.0]


def test_fault_tolerance_counts_only_working_voters() -> None:
    driver = AutopilotDriver()
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    driver.look(*seats)
    now = ClusterObservation(leader_id="n1", commit_index=COMMIT, seats=seats)
    assert (working_voters(now, driver.memory), losses_survived(now, driver.memory)) == (2, 0)
    assert removal_is_safe(now, driver.memory, "n3")
    assert not removal_is_safe(now, driver.memory, "n2")


def test_departed_members_are_forgotten() -> None:
    driver = AutopilotDriver()
    driver.look(voter("n1"), standby("n2"))
    driver.look(voter("n1"))
    assert set(driver.memory.health) == {"n1"}


@pytest.mark.parametrize("voters", [0, 2, 4, 9])
def test_even_numbers_of_voters_are_refused(voters: int) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        AutopilotSettings(voters=voters)


@pytest.mark.parametrize("draining", [False, True])
def test_a_live_member_with_keys_on_disk_stays_a_learner(draining: bool) -> None:
    three = (voter("n1"), voter("n2"), voter("n3"))
    former = standby("n4", has_keys=True, draining=draining)
    learning = replace(former, vote="learner", match=COMMIT)
    assert AutopilotDriver().stay(5, *three, former, standby("n5")) == [Learn("n4", "")]
    assert AutopilotDriver().stay(2, *three, replace(learning, alive=False)) == [], (
        "its link is still to come"
    )
    assert AutopilotDriver().stay(400, *three, learning) == []
    assert AutopilotDriver().stay(60, *three, replace(learning, alive=False)) == [Remove("n4")]
    assert AutopilotDriver().stay(5, *three, replace(learning, member=False)) == [Remove("n4")]


def test_a_former_voter_follows_the_log_until_it_has_erased_the_tenants_that_have_left() -> None:
    three = (voter("n1"), voter("n2"), voter("n3"))
    former = standby("n4", has_old_tenants=True)
    learning = replace(former, vote="learner", match=COMMIT, history_complete=True)
    assert AutopilotDriver().stay(5, *three, former, standby("n5")) == [Learn("n4", "")]
    assert AutopilotDriver().stay(400, *three, learning) == []
    assert AutopilotDriver().stay(400, *three, replace(learning, has_old_tenants=False)) == [Remove("n4")]


def test_a_voter_whose_log_is_stuck_does_not_count():
    driver = AutopilotDriver()
    seats = voter("n1"), voter("n2", draining=True, keeps_vote=True), voter("n3", match=COMMIT - 1)
    now = ClusterObservation(leader_id="n1", commit_index=COMMIT, seats=seats)
    driver.stay(1, *seats)
    assert (working_voters(now, driver.memory), can_stop(now, driver.memory, "n2")) == (3, False)
    driver.stay(5, *seats)
    assert working_voters(now, driver.memory) == 2
