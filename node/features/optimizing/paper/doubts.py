"""Why a change gets no answer, and what an answer assumes: in words for people."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from node.features.optimizing.outline import GUARDS
from node.features.optimizing.paper.course import LOOPS, Course, Throttle
from node.features.optimizing.paper.load import Call, History, Service, at_once, at_once_alone
from node.features.optimizing.paper.recording import Recording

_NAMED_MAX: Final = 8
_REPLAYED_FIELDS: Final = frozenset({"max_concurrency", "tolerated_failures", "timeout", "duration"})


def named(steps: Iterable[str]) -> str:
    """The first few."""
    names = sorted(steps)
    more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
    return ", ".join(names[:_NAMED_MAX]) + more


def seconds(value: float) -> str:
    """With three digits at the most, unless it has more before the point."""
    return f"{value:,.0f} s" if value >= 100 else f"{value:.3g} s" if value >= 0.001 else f"{value:.4f} s"


def why_not_recorded(recording: Recording, recorded: Course, course: Course) -> str:
    """If the tables lack what a changed definition needs."""
    if course.gate.unknown not in ((), recorded.gate.unknown):
        return "the limit of the workflow goes by a key of its inputs, and inputs are not in the tables"
    for step, leg in course.leg_of.items():
        before = recorded.leg_of.get(step)
        if leg.limits.unknown and step == leg.steps[-1] and (not before or before.limits != leg.limits):
            return f"the limit of {step} goes by a key of the inputs, and inputs are not in the tables"
        if step not in recording.visits:
            continue
        if course.steps[step].loops != recorded.steps[step].loops:
            return f"{step} is in another loop than it was, and it is not known how often it would run"
        if not leg.loop or step != leg.steps[0] or before is None:
            continue
        written = (each.steps[step].data.get("max_concurrency") for each in (recorded, course))
        if len(set(map(repr, written))) > 1 and leg.at_once is None:
            return f"a template gives max_concurrency of {step}, and values are not in the tables"
        bodies = [[(at.id, at.policy) for at in each.outline.body_of(step)] for each in (recorded, course)]
        if step in recording.summed and (leg.at_once != before.at_once or bodies[0] != bodies[1]):
            return f"the history has summed up the loop {step}, so its items have no times of their own"
    return ""


def why_beyond(
    service: Service, calls: list[Call], history: History, recorded: Course, course: Course, beyond: float
) -> str:
    """If a replay puts a load on a service that it was never seen under.

    A bound in a definition is there for the service, so a higher one needs calls that were seen as many at once. More
    workers need that only of a service that is known to get slower.
    """
    beyond = beyond if service.curve is None else 1.0
    if why := service.why_too_often(calls, history, beyond):
        return why
    needed = at_once(calls, 0.9) if service.curve is not None else 0.0
    if course is not recorded:
        step = service.step
        around = [step, *course.steps[step].loops]
        pairs = [(recorded.leg_of[each].limits, course.leg_of[each].limits) for each in around]
        if any(_lets_more(*pair) for pair in [*pairs, (recorded.gate, course.gate)]):
            needed = at_once(calls, 0.9)
        if any(course.leg_of[loop].at_once != recorded.leg_of[loop].at_once for loop in around[1:]):
            needed = max(needed, at_once_alone(calls))
            if (usual := at_once(calls, 0.5)) > 2 * max(needed, service.at_once):
                needed = usual
    return service.why_too_many(needed, history, beyond)


def _lets_more(before: Throttle, after: Throttle) -> bool:
    if before.unknown:
        return before != after
    return before.slot is not None and (after.slot is None or after.slot[1] > before.slot[1])


def of_definition(recording: Recording, recorded: Course, course: Course) -> Iterator[str]:
    """What is assumed of a changed one."""
    both = {
        step: (recorded.steps[step], course.steps[step]) for step in course.steps if step in recording.visits
    }
    other_data = [
        step
        for step, (before, after) in both.items()
        if after.type not in GUARDS and (before.type, _rest(before.data)) != (after.type, _rest(after.data))
    ]
    if other_data:
        yield f"{named(other_data)}: with other data the same times, failures, ports and items as recorded"
    pairs = {step: (before.policy, after.policy) for step, (before, after) in both.items()}
    if steps := [step for step, (before, after) in pairs.items() if before.retry != after.retry]:
        yield f"{named(steps)}: an attempt ends as the one of its number did, however long the wait before it"
    if steps := [step for step, (before, after) in pairs.items() if after.hedge and not before.hedge]:
        yield f"{named(steps)}: a second worker is as quick as any attempt, however slow the first is"
    if steps := [step for step, (before, after) in pairs.items() if before.hedge and not after.hedge]:
        yield f"{named(steps)}: as quick without a hedge, since what the slower worker took is not recorded"
    moved = [
        step
        for step, (before, after) in pairs.items()
        if (before.queue, before.labels, before.resources) != (after.queue, after.labels, after.resources)
    ]
    if moved:
        yield f"{named(moved)}: as quick on other nodes, or with other resources"


def of_services(services: Mapping[str, Service], calls: Mapping[str, list[Call]]) -> Iterator[str]:
    """What is assumed of them."""
    for step, service in list(services.items())[:_NAMED_MAX]:
        if calls.get(step) and (most := at_once(calls[step], 0.9)) > 1.1 * service.at_once + 0.5:
            yield (
                f"{step}: as quick with {most:.0f} calls at once; in these executions it had up to "
                f"{service.at_once:.0f}"
            )


def never_ran(recording: Recording, course: Course, takes_s: Mapping[str, float]) -> list[str]:
    """Steps without times."""
    return [
        step.id
        for step in course.steps.values()
        if step.id not in recording.tries and step.id not in takes_s and course.delay_s(step.id) is None
        if recording.summed.isdisjoint(step.loops)
    ]


def takes_time(course: Course, step: str) -> bool:
    """All but built-in steps that only compute may."""
    placed = course.steps[step]
    return bool(placed.python) or placed.effect != "pure" or placed.type in LOOPS


def _rest(data: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in data.items() if name not in _REPLAYED_FIELDS and name[:1] != "_"}
