"""Makes simulated replicas evict waiting executions at random, each in its own way."""

import random


def evict_at_random(coordinator, seed, totals):
    """Let the replica put executions to sleep however near their timers are, and count them in `totals`."""
    rng, stores = random.Random(f"{seed}/eviction"), coordinator.stores
    share, on_asleep = rng.choice([0.0, 0.5, 1.0, 1.0]), stores.on_asleep

    def count(executions):
        totals["evicted"] += len(executions)
        on_asleep(executions)

    stores.should_sleep = lambda wait_s: rng.random() < share
    stores.on_asleep = count
