"""Tests that recordings reproduce the live states under faults. Every world checks this (`recording_checks.py`).

For a soak run, use `python -m tests.sim.coordinator --crowds --seeds 1000`.
"""

from collections import Counter

from tests.sim.coordinator.cluster_world import simulate
from tests.sim.coordinator.contention_world import ContentionWorld


def test_replayed_states_equal_live_states_with_limits_breakers_and_breakpoints(tmp_path_factory):
    worlds = [simulate(seed, tmp_path_factory.mktemp("world"), kind=ContentionWorld) for seed in range(5)]
    seen = sum([world.checks.recordings.seen for world in worlds], Counter())
    assert seen["states"] > 1000
    assert sum(world.crashes for world in worlds) > 0
    taken = {"CHANCE", "RATE", "WINDOW", "BREAKER", "LETTER", "BREAKPOINT"}
    assert seen.keys() >= taken | {
        "SlotAcquired",
        "BreakerReleased",
        "Lost",
        "WritesGranted",
        "JournaledReports",
        "Pause",
        "RedriveDeadLettersCommand",
        "RecordSnapshot",
        "BreakpointEnded",
        "Continue",
    }
