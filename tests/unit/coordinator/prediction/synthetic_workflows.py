"""Synthetic workflows whose end is hard to predict, and predictions for them at random times."""

import heapq
import random
from collections.abc import Callable
from typing import NamedTuple

from node.coordinator.prediction.run_sample import FinishedRun, TimedStepVisit, sample_runs
from node.features.optimizer.estimates.remaining_time import OpenStep, time_left

DAY_S = 86_400.0
AT_ONCE = 4


class SyntheticRun(NamedTuple):
    run: FinishedRun
    item_ends: tuple[float, ...] = ()


def about(chance, usual_s, spread=0.5):
    return usual_s * chance.lognormvariate(0, spread)


def in_sequence(*steps, at=0.0):
    """Return consecutive visits for (name, seconds) pairs."""
    visits = []
    for name, took_s in steps:
        visits.append(TimedStepVisit(name, at, at := at + took_s))
    return visits


def ended(visits, item_ends=()):
    return SyntheticRun(FinishedRun(max(visit.ended_s for visit in visits), visits), item_ends)


def chain(chance):
    return ended(
        in_sequence(*((name, about(chance, s)) for name, s in zip("abcd", (1, 5, 0.1, 2), strict=True)))
    )


def heavy_tail(chance):
    return ended(in_sequence(("call", about(chance, 1, 1.3)), ("note", about(chance, 0.1))))


def branches(chance):
    """Generate a run in which an early branch determines the duration of a later step."""
    way, packing_s = ("abroad", 30) if chance.random() < 0.3 else ("home", 1)
    return ended(
        in_sequence((way, about(chance, 1)), ("pay", about(chance, 10)), ("pack", about(chance, packing_s)))
    )


def rare_person(chance):
    waits = [("approve", about(chance, DAY_S, 0.8))] if chance.random() < 0.05 else []
    return ended(in_sequence(("check", about(chance, 1)), *waits, ("pay", about(chance, 2))))


def rework(chance):
    steps = []
    while not steps or chance.random() < 0.5:
        steps += [("write", about(chance, 5)), ("review", about(chance, 3))]
    return ended(in_sequence(*steps))


def fan(chance):
    visits = [TimedStepVisit(f"quote{at}", 0.0, about(chance, 3, 0.7)) for at in range(6)]
    return ended(
        visits + in_sequence(("choose", about(chance, 1)), at=max(visit.ended_s for visit in visits))
    )


def uneven_sides(chance):
    visits = [
        *in_sequence(("a1", about(chance, 3)), ("a2", about(chance, 3))),
        TimedStepVisit("b", 0.0, about(chance, 6)),
    ]
    return ended(visits + in_sequence(("join", about(chance, 1)), at=max(visit.ended_s for visit in visits)))


def sized(chance):
    size = int(2 ** chance.uniform(10, 16))
    visit = TimedStepVisit("convert", 0.0, about(chance, size / 1000, 0.2), size)
    return ended([visit, *in_sequence(("upload", about(chance, size / 4000, 0.2)), at=visit.ended_s)])


def loop(chance):
    """Generate a loop over a service that is slower for some executions than for others."""
    items, pace_s, free, ends = int(2 ** chance.uniform(3, 7)), about(chance, 1), [0.0] * AT_ONCE, []
    for _ in range(items):
        ends.append(free[0] + about(chance, pace_s))
        heapq.heapreplace(free, ends[-1])
    ends.sort()
    visit = TimedStepVisit("each", 0.0, ends[-1], items, ends[items // 2])
    return ended([visit, *in_sequence(("sum", about(chance, 0.5)), at=visit.ended_s)], tuple(ends))


WORLDS = (chain, heavy_tail, branches, rare_person, rework, fan, uneven_sides, sized, loop)


def left_at(runs, made, at_s):
    visits, items = made.run.visits, sum(end <= at_s for end in made.item_ends)
    running = [
        OpenStep(visit.step, at_s - visit.began_s, visit.size, items if visit.half_s else None, AT_ONCE)
        for visit in visits
        if visit.began_s <= at_s < visit.ended_s
    ]
    return time_left(runs, at_s, running, [visit.step for visit in visits if visit.ended_s <= at_s])


def sample_predictions(world: Callable, seed, history, looks):
    """Yield (prediction, actual remaining seconds) pairs. Executions are sampled in proportion to their duration."""
    chance = random.Random(seed)
    runs = sample_runs(world(chance).run for _ in range(history))
    later = [world(chance) for _ in range(looks * 5)]
    for made in chance.choices(later, [each.run.duration_s for each in later], k=looks):
        at_s = chance.uniform(0, made.run.duration_s)
        yield left_at(runs, made, at_s), made.run.duration_s - at_s
