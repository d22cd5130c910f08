"""Who votes: the autopilot's rules, one by one, on hand-made moments of a cluster."""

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


class Story:
    """Looks at moments one after the other, a second apart, and keeps the memory between them."""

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
        """What it does in so many seconds if nothing comes of it, without repetitions."""
        acted: list[Action] = []
        until = self.at + seconds
        while self.at < until:
            action = self.look(*seats).action
            if action is not None and action not in acted:
                acted.append(action)
            self.at += 1.0
        return acted


def test_a_single_node_waits_for_two_more() -> None:
    decision = Story().look(voter("n1"))
    assert decision.action is None
    assert decision.next == transcribed("2")


def test_a_second_node_learns_and_never_votes_alone() -> None:
    story = Story()
    assert story.look(voter("n1"), standby("n2", address="h2:1")).action == Learn("n2", "h2:1")
    assert story.stay(1000, voter("n1"), learner("n2")) == []
    assert story.look(voter("n1"), learner("n2")).next == transcribed()


def test_two_learners_vote_one_after_the_other_once_both_are_stable() -> None:
    story = Story()
    assert story.stay(2, voter("n1"), learner("n2"), learner("n3")) == []
    assert story.look(voter("n1"), learner("n2"), learner("n3")).action == Promote("n2")
    assert story.look(voter("n1"), voter("n2"), learner("n3")).action == Promote("n3")
    rested = story.look(voter("n1"), voter("n2"), voter("n3"))
    assert rested == AutopilotDecision(None, "")


def test_where_one_loss_is_survived_a_learner_is_looked_at_for_longer() -> None:
    story = Story(AutopilotSettings(voters=5))
    seats = (voter("n1"), voter("n2"), voter("n3"), learner("n4"), learner("n5"))
    assert story.stay(10, *seats) == []
    assert story.look(*seats).action == Promote("n4")


@pytest.mark.parametrize(
    "flaw",
    [
        {"match": COMMIT - 1001},
        {"match": 0},
        {"history_complete": False},
        {"alive": False},
    ],
)
def test_a_learner_with_a_flaw_holds_back_both(flaw: dict[str, object]) -> None:
    story = Story()
    assert story.stay(25, voter("n1"), learner("n2"), learner("n3", **flaw)) == []
    assert story.look(voter("n1"), learner("n2"), learner("n3", **flaw)).next == transcribed()


def test_a_thousand_entries_behind_is_near_enough() -> None:
    story = Story()
    near = learner("n3", match=COMMIT - 1000)
    assert story.stay(12, voter("n1"), learner("n2"), near) == [Promote("n2")]


def test_under_load_it_is_enough_to_have_what_was_committed_a_second_ago() -> None:
    story = Story()
    for second in range(13):
        commit = COMMIT + second * 20_000
        behind = [learner(name, match=commit - 20_000) for name in ("n2", "n3")]
        decision = story.look(voter("n1"), *behind, commit=commit)
        story.at += 1.0
    assert decision.action == Promote("n2")


def test_one_that_falls_back_has_to_be_stable_for_twice_as_long() -> None:
    story = Story()
    story.stay(5, voter("n1"), learner("n2"), learner("n3"))
    story.stay(1, voter("n1"), learner("n2"), learner("n3", alive=False))
    assert story.stay(20, voter("n1"), learner("n2"), learner("n3")) == []
    assert story.look(voter("n1"), learner("n2"), learner("n3")).action == Promote("n2")


def test_an_even_number_that_cannot_be_completed_is_undone() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2"), learner("n3", alive=False))
    assert story.stay(SETTINGS.even_after_s, *seats) == []
    assert story.look(*seats).action == Remove("n2")
    story.at += 1
    # What was undone learns again, and waits for another.
    assert story.look(voter("n1"), standby("n2")).action == Learn("n2", "")


def test_a_dead_voter_is_replaced_after_five_minutes_and_not_before() -> None:
    story = Story()
    alive = (voter("n1"), voter("n2"), voter("n3"), standby("n4"))
    assert story.stay(20, *alive) == []
    away = (voter("n1"), voter("n2"), voter("n3", alive=False), standby("n4"))
    assert story.stay(31, *away) == [Learn("n4", "")]  # the heir learns meanwhile
    away = (voter("n1"), voter("n2"), voter("n3", alive=False), learner("n4"))
    assert story.stay(269, *away) == []
    assert story.look(*away).action == Remove("n3")
    assert story.look(voter("n1"), voter("n2"), standby("n3", alive=False), learner("n4")).action == Promote(
        "n4"
    )


def test_who_replaces_soon_lets_the_heir_learn_no_later() -> None:
    story = Story(replace(SETTINGS, replace_after_s=5.0))
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    assert story.stay(5, *seats, standby("n4")) == []
    assert story.look(*seats, standby("n4")).action == Learn("n4", "")


def test_a_dead_voter_without_an_heir_keeps_its_vote() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    assert story.stay(1000, *seats) == []
    assert story.look(*seats).next == transcribed("n3")
    assert story.look(*seats).next == transcribed()


def test_of_two_lost_among_five_both_go_so_that_one_more_loss_is_survived() -> None:
    story = Story(replace(SETTINGS, voters=5))
    dead = [voter(name, alive=False) for name in ("n4", "n5")]
    live = [voter(name) for name in ("n1", "n2", "n3")]
    assert story.stay(300, *live, *dead) == []
    assert story.look(*live, *dead).action == Remove("n4")
    assert story.look(*live, dead[1]).action == Remove("n5")
    assert story.look(*live).action is None


def test_of_seven_three_lost_leave_five_with_one_of_them() -> None:
    story = Story(replace(SETTINGS, voters=7))
    dead = [voter(name, alive=False) for name in ("n5", "n6", "n7")]
    live = [voter(name) for name in ("n1", "n2", "n3", "n4")]
    story.stay(301, *live, *dead)
    assert story.look(*live, *dead).action == Remove("n6")
    assert story.look(*live, dead[0], dead[2]).action == Remove("n7")
    assert story.stay(100, *live, dead[0]) == []


def test_without_a_working_majority_nothing_is_taken_away() -> None:
    story = Story(replace(SETTINGS, voters=5))
    seats = [voter("n1"), voter("n2", draining=True)]
    seats += [voter(name, alive=False) for name in ("n3", "n4", "n5")]
    actions = story.stay(1000, *seats)
    # Dropping the dead is always safe where it can be committed; a living voter is never dropped here.
    assert Remove("n2") not in actions


def test_a_draining_voter_is_replaced_before_it_loses_its_vote() -> None:
    story = Story()
    drained = (voter("n1"), voter("n2"), voter("n3", draining=True))
    assert story.look(*drained, standby("n4")).action == Learn("n4", "")
    assert story.stay(10, *drained, learner("n4")) == []
    assert story.look(*drained, learner("n4")).action == Promote("n4")
    assert story.look(*drained, voter("n4")).action == Remove("n3")


def test_a_new_leader_does_not_take_for_dead_whom_it_has_not_heard_yet() -> None:
    story = Story(leader="n2")
    silent = (voter("n1", draining=True, match=0), voter("n2"), voter("n3"))
    assert story.look(*silent, standby("n4")).action == Learn("n4", "")
    linked_later = learner("n4", alive=False, match=0)
    assert story.stay(SETTINGS.settle_s - 1, *silent, linked_later) == []
    assert story.look(*silent, learner("n4")).action is None
    story.at += 1.0
    assert story.look(*silent, learner("n4")).action == Remove("n1"), "it is dead, and was to go anyway"


def test_with_nobody_to_replace_it_a_draining_voter_goes_and_the_set_shrinks_to_one() -> None:
    story = Story()
    assert story.look(voter("n1"), voter("n2"), voter("n3", draining=True)).action == Remove("n3")
    rest = (voter("n1"), voter("n2"), standby("n3", draining=True))
    assert story.stay(SETTINGS.even_after_s, *rest) == []
    assert story.look(*rest).action == Remove("n2")
    alone = (voter("n1"), learner("n2"), standby("n3", draining=True))
    assert story.stay(100, *alone) == []


def test_a_draining_voter_waits_for_an_heir_only_so_long() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2"), voter("n3", draining=True), learner("n4", history_complete=False))
    assert story.stay(SETTINGS.drain_patience_s, *seats) == []
    assert story.look(*seats).action == Remove("n3")


def test_a_draining_voter_is_kept_while_the_others_are_no_majority() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2", alive=False), voter("n3", draining=True))
    assert story.stay(100, *seats) == []
    assert story.look(*seats).next == transcribed("n3")


def test_a_draining_leader_hands_over_first_to_who_is_furthest() -> None:
    story = Story()
    seats = (voter("n1", draining=True), voter("n2", match=COMMIT - 5), voter("n3"), standby("n4"))
    assert story.look(*seats).action == HandOver("n3")
    story.memory = record_failure(story.memory, HandOver("n3"), story.at)
    assert story.look(*seats).action == HandOver("n2")


def test_a_draining_leader_alone_gives_its_vote_to_the_only_learner() -> None:
    story = Story()
    story.stay(10, voter("n1", draining=True), learner("n2"))
    assert story.look(voter("n1", draining=True), learner("n2")).action == Promote("n2")
    assert story.look(voter("n1", draining=True), voter("n2")).action == HandOver("n2")
    after = Story(leader="n2")
    assert after.look(voter("n1", draining=True), voter("n2")).action == Remove("n1")


def test_when_all_drain_nothing_is_done_and_it_says_so() -> None:
    story = Story()
    assert story.stay(100, voter("n1", draining=True)) == []
    assert "n1 drains" in story.look(voter("n1", draining=True)).next


def test_a_voter_that_was_removed_loses_its_vote() -> None:
    story = Story()
    assert story.look(voter("n1"), voter("n2"), voter("n3", member=False)).action == Remove("n3")


def test_fewer_are_wanted_than_vote() -> None:
    story = Story()
    five = [voter(f"n{i}") for i in range(1, 6)]
    assert story.look(*five).action == Remove("n5")
    assert story.look(*five[:4]).action == Remove("n4")
    assert story.look(*five[:3]).action is None


def test_what_does_not_vote_when_enough_do_is_no_learner() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2"), voter("n3"), standby("n4"))
    assert story.stay(100, *seats) == []
    surplus = (voter("n1"), voter("n2"), voter("n3"), learner("n4"))
    assert story.stay(SETTINGS.replace_after_s, *surplus) == []
    assert story.look(*surplus).action == Remove("n4")


@pytest.mark.parametrize("flaw", [{"draining": True}, {"member": False}, {"may_vote": False}])
def test_a_learner_that_may_never_vote_is_dropped_at_once(flaw: dict[str, object]) -> None:
    assert Story().look(voter("n1"), learner("n2", **flaw)).action == Remove("n2")


def test_a_dead_learner_is_dropped_after_a_while() -> None:
    story = Story()
    assert story.stay(30, voter("n1"), learner("n2", alive=False)) == []
    assert story.look(voter("n1"), learner("n2", alive=False)).action == Remove("n2")


def test_a_learner_that_never_gets_ready_does_not_keep_others_from_learning() -> None:
    story = Story()
    slow = learner("n2", match=0)
    seats = (voter("n1"), voter("n2a"), slow, standby("n3"), voter("n4", alive=False))
    actions = story.stay(SETTINGS.learner_patience_s + 1, *seats)
    assert Learn("n3", "") in actions


def test_a_worker_is_never_asked_to_learn() -> None:
    assert Story().stay(50, voter("n1"), standby("n2", may_vote=False)) == []


def test_a_node_that_moved_is_recorded_with_its_new_address() -> None:
    seats = (voter("n1", address="new:1", log_address="old:1"), learner("n2"))
    assert Story().look(*seats).action == Readdress("n1", "new:1")


def test_nothing_is_decided_before_the_leader_is_recorded() -> None:
    decision = Story().look(voter("n1", member=False), voter("n2", member=False))
    assert decision.action is None
    assert "recorded" in decision.next


def test_what_failed_is_tried_again_later_and_later() -> None:
    story = Story()
    waits = []
    for _ in range(6):
        action = story.look(voter("n1"), standby("n2")).action
        assert action == Learn("n2", "")
        story.memory = record_failure(story.memory, action, story.at)
        since = story.at
        while story.look(voter("n1"), standby("n2")).action is None:
            story.at += 1.0
        waits.append(story.at - since)
    assert waits == [2.0, 4.0, 8.0, 16.0, 30.0, 30.0]


def test_losses_survived_counts_who_works() -> None:
    story = Story()
    seats = (voter("n1"), voter("n2"), voter("n3", alive=False))
    story.look(*seats)
    now = ClusterObservation(leader_id="n1", commit_index=COMMIT, seats=seats)
    assert (working_voters(now, story.memory), losses_survived(now, story.memory)) == (2, 0)
    assert removal_is_safe(now, story.memory, "n3")
    assert not removal_is_safe(now, story.memory, "n2")


def test_who_is_gone_is_forgotten() -> None:
    story = Story()
    story.look(voter("n1"), standby("n2"))
    story.look(voter("n1"))
    assert set(story.memory.health) == {"n1"}


@pytest.mark.parametrize("voters", [0, 2, 4, 9])
def test_even_numbers_of_voters_are_refused(voters: int) -> None:
    with pytest.raises(ValueError, check=transcribed()):
        AutopilotSettings(voters=voters)


@pytest.mark.parametrize("draining", [False, True])
def test_a_living_member_with_keys_on_its_disk_goes_on_learning(draining: bool) -> None:
    three = (voter("n1"), voter("n2"), voter("n3"))
    former = standby("n4", has_keys=True, draining=draining)
    learning = replace(former, vote="learner", match=COMMIT)
    assert Story().stay(5, *three, former, standby("n5")) == [Learn("n4", "")]
    assert Story().stay(2, *three, replace(learning, alive=False)) == [], "its link is still to come"
    assert Story().stay(400, *three, learning) == []
    assert Story().stay(60, *three, replace(learning, alive=False)) == [Remove("n4")]
    assert Story().stay(5, *three, replace(learning, member=False)) == [Remove("n4")]
