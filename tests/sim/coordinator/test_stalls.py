"""Long pauses of workers and late results never repeat a write or exceed a concurrency limit (stall_world.py).

`python -m tests.sim.coordinator --stalls --seeds 10000` runs many more seeds.
"""

from collections import Counter

import pytest

from node.coordinator.leader.scheduling import dispatcher
from node.coordinator.leader.workers.sessions import SessionTable
from tests.seeds import with_smoke
from tests.sim.coordinator import payment_world, stall_world
from tests.sim.coordinator.saga_world import SagaWorld
from tests.sim.coordinator.stall_world import simulate

MUTANTS = {
    "exceeds the concurrency limit": (dispatcher, "may_outlast_grace", lambda *_: True),
    "took effect twice": (dispatcher, "late_success", lambda *_: None),
    "was in doubt": (SessionTable, "waits_for_writes", lambda *_: False),
}


@pytest.mark.parametrize("block", with_smoke(range(2)))
def test_every_guarantee_holds_through_stalls(block):
    totals = Counter()
    for seed in (range(20), range(20, 100))[block]:
        print(f"seed {seed}")
        totals += simulate(seed).totals()
    assert totals["late_results"]


@pytest.mark.parametrize("kind", [payment_world.PaymentWorld, SagaWorld])
def test_late_results_repeat_and_forget_no_write_in_loops_children_and_sagas(kind):
    for seed in range(60):
        print(f"seed {seed}")
        payment_world.simulate(seed, checks_recordings=seed % 2 == 0, kind=kind, has_late_results=True)


@pytest.mark.parametrize("verdict", MUTANTS)
def test_the_simulation_finds_a_missing_rule(monkeypatch, verdict):
    if "concurrency" in verdict:  # Few writes of the usual mix outlast the grace period.
        monkeypatch.setattr(stall_world, "HALF_WRITES_S", [1.0, 40.0])
        list(map(simulate, range(60)))
    monkeypatch.setattr(*MUTANTS[verdict])
    with pytest.raises(AssertionError, match=verdict):
        list(map(simulate, range(500)))
