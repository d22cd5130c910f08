"""User-facing explanations of why a scenario has no prediction, and of what a prediction assumes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from node.features.optimizer.outline import GUARDS
from node.features.optimizer.simulation.recording import WorkloadRecording
from node.features.optimizer.simulation.service_load import (
    ServiceCall,
    ServiceLoadHistory,
    ServiceProfile,
    concurrency_per_execution,
    concurrency_quantile,
)
from node.features.optimizer.simulation.workflow_model import LOOPS, SimulatedLimits, WorkflowModel

_NAMED_MAX: Final = 8
_REPLAYED_FIELDS: Final = frozenset({"max_concurrency", "tolerated_failures", "timeout", "duration"})


def format_step_names(steps: Iterable[str]) -> str:
    """Return the first few step names, and the count of the rest."""
    names = sorted(steps)
    more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
    return ", ".join(names[:_NAMED_MAX]) + more


def format_seconds(value: float) -> str:
    """Format a duration with up to three significant digits, or as whole seconds if it is longer."""
    return f"{value:,.0f} s" if value >= 100 else f"{value:.3g} s" if value >= 0.001 else f"{value:.4f} s"


def missing_data_reason(recording: WorkloadRecording, recorded: WorkflowModel, model: WorkflowModel) -> str:
    """Return why the recorded data is not enough for the changed definition, or an empty string."""
    if model.workflow_limits.unknown not in ((), recorded.workflow_limits.unknown):
        return "the workflow's limit is keyed by its inputs, which are not in the analytics tables"
    for step, segment in model.segment_of.items():
        before = recorded.segment_of.get(step)
        if (
            segment.limits.unknown
            and step == segment.steps[-1]
            and (not before or before.limits != segment.limits)
        ):
            return f"the limit of {step} is keyed by the inputs, which are not in the analytics tables"
        if step not in recording.visits:
            continue
        if model.steps[step].loops != recorded.steps[step].loops:
            return f"{step} has moved to a different loop, so it is unknown how often it would run"
        if not segment.loop or step != segment.steps[0] or before is None:
            continue
        written = (each.steps[step].data.get("max_concurrency") for each in (recorded, model))
        if len(set(map(repr, written))) > 1 and segment.max_concurrency is None:
            return (
                f"max_concurrency of {step} comes from a template, and values are not in the analytics tables"
            )
        bodies = [[(at.id, at.policy) for at in each.outline.body_of(step)] for each in (recorded, model)]
        if step in recording.summarized_loops and (
            segment.max_concurrency != before.max_concurrency or bodies[0] != bodies[1]
        ):
            return f"the loop {step} is summarized in the history, so its items have no individual durations"
    return ""


def unobserved_load_reason(
    service: ServiceProfile,
    calls: list[ServiceCall],
    history: ServiceLoadHistory,
    recorded: WorkflowModel,
    model: WorkflowModel,
    load_factor: float,
) -> str:
    """Return how the replay exceeds the observed load of a service, or an empty string.

    A concurrency limit in a definition protects the service, so raising it requires that such concurrency was observed.
    Adding workers requires that only for a service that is known to slow down under load.
    """
    load_factor = load_factor if service.curve is None else 1.0
    if why := service.excess_rate_reason(calls, history, load_factor):
        return why
    needed = concurrency_quantile(calls, 0.9) if service.curve is not None else 0.0
    if model is not recorded:
        step = service.step
        step_and_loops = [step, *model.steps[step].loops]
        pairs = [(recorded.segment_of[each].limits, model.segment_of[each].limits) for each in step_and_loops]
        if any(_is_looser(*pair) for pair in [*pairs, (recorded.workflow_limits, model.workflow_limits)]):
            needed = concurrency_quantile(calls, 0.9)
        if any(
            model.segment_of[loop].max_concurrency != recorded.segment_of[loop].max_concurrency
            for loop in step_and_loops[1:]
        ):
            needed = max(needed, concurrency_per_execution(calls))
            if (usual := concurrency_quantile(calls, 0.5)) > 2 * max(needed, service.concurrency):
                needed = usual
    return service.excess_concurrency_reason(needed, history, load_factor)


def _is_looser(before: SimulatedLimits, after: SimulatedLimits) -> bool:
    if before.unknown:
        return before != after
    return before.slot is not None and (after.slot is None or after.slot[1] > before.slot[1])


def definition_assumptions(
    recording: WorkloadRecording, recorded: WorkflowModel, model: WorkflowModel
) -> Iterator[str]:
    """Yield the assumptions that the simulation makes about a changed definition."""
    both = {
        step: (recorded.steps[step], model.steps[step]) for step in model.steps if step in recording.visits
    }
    other_data = [
        step
        for step, (before, after) in both.items()
        if after.type not in GUARDS
        and (before.type, _unsimulated_fields(before.data)) != (after.type, _unsimulated_fields(after.data))
    ]
    if other_data:
        yield (
            f"{format_step_names(other_data)}: the changed data leads to the same durations, failures, "
            "ports and items as recorded"
        )
    pairs = {step: (before.policy, after.policy) for step, (before, after) in both.items()}
    if steps := [step for step, (before, after) in pairs.items() if before.retry != after.retry]:
        yield (
            f"{format_step_names(steps)}: each attempt ends like the recorded attempt with the same number, "
            "regardless of the backoff"
        )
    if steps := [step for step, (before, after) in pairs.items() if after.hedge and not before.hedge]:
        yield (
            f"{format_step_names(steps)}: a hedged attempt is as fast as any other attempt, however slow "
            "the first one is"
        )
    if steps := [step for step, (before, after) in pairs.items() if before.hedge and not after.hedge]:
        yield (
            f"{format_step_names(steps)}: just as fast without hedging, because the slower attempt's "
            "duration is not recorded"
        )
    moved = [
        step
        for step, (before, after) in pairs.items()
        if (before.queue, before.labels, before.resources) != (after.queue, after.labels, after.resources)
    ]
    if moved:
        yield f"{format_step_names(moved)}: just as fast on other nodes or with other resources"


def service_assumptions(
    services: Mapping[str, ServiceProfile], calls: Mapping[str, list[ServiceCall]]
) -> Iterator[str]:
    """Yield the assumptions that the simulation makes about external services."""
    for step, service in list(services.items())[:_NAMED_MAX]:
        if (
            calls.get(step)
            and (most := concurrency_quantile(calls[step], 0.9)) > 1.1 * service.concurrency + 0.5
        ):
            yield (
                f"{step}: just as fast with {most:.0f} concurrent calls; these executions had up to "
                f"{service.concurrency:.0f}"
            )


def steps_without_history(
    recording: WorkloadRecording, model: WorkflowModel, takes_s: Mapping[str, float]
) -> list[str]:
    """Return the steps for which no duration is known."""
    return [
        step.id
        for step in model.steps.values()
        if step.id not in recording.attempts and step.id not in takes_s and model.delay_s(step.id) is None
        if recording.summarized_loops.isdisjoint(step.loops) and not step.is_handler
    ]


def takes_time(model: WorkflowModel, step: str) -> bool:
    """Return whether the step may take noticeable time. Only pure built-in steps do not."""
    outline_step = model.steps[step]
    return bool(outline_step.python) or outline_step.effect != "pure" or outline_step.type in LOOPS


def _unsimulated_fields(data: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in data.items() if name not in _REPLAYED_FIELDS and name[:1] != "_"}
