"""Replays the history of a workflow function on the target version's code. Only the leader does this.

Step IDs are numbered in source order, so an edit can rename the step of a call. The replay therefore compares only
arguments. It reports the new step of each call, which must do the same work as the old one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.api.shared.function_replays import DATA_ERASED, FunctionReplay, FunctionReplayer
from node.coordinator.state.executions.call_history import CallHistory
from node.coordinator.state.executions.execution import Execution
from node.errors import ThaiyyalError
from node.features.workflows.migrations.reasons import CannotMigrate
from node.language.plan import Plan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LOCATION_CHARS_MAX: Final = 300

CallTargets = dict[str, tuple[object, ...]]
"""The step types that receive the arguments of each call site, by step ID."""


class ReplayedCalls(Struct, frozen=True, array_like=True):
    """The step and source line that each call of a history has in the new version."""

    progress: tuple[int, int, int]  # `progress_of` the history that was replayed
    sites: list[tuple[str, str]]
    calls: list[int]  # indexes in `sites`
    unpatched: tuple[str, ...] = ()  # See `MigrationState`.

    def step_of(self, number: int, default: str) -> str:
        """Return the new step of a call, or `default` if the call was not replayed."""
        return self.sites[self.calls[number]][0] if number < len(self.calls) else default


def progress_of(history: CallHistory) -> tuple[int, int, int]:
    """Return a value that changes whenever the function does something that a replay must repeat."""
    return history.received, len(history.calls), sum([call.cancelled_after >= 0 for call in history.calls])


def is_replayed(x: Execution, replayed: ReplayedCalls | None) -> bool:
    """Return whether a replay covers everything that the execution's function has done, if it has one."""
    return x.calls is None or (replayed is not None and replayed.progress == progress_of(x.calls))


def nothing_replayed(x: Execution) -> ReplayedCalls | None:
    """Return the result of replaying a successor that has had no turn."""
    return None if x.calls is None else ReplayedCalls(progress_of(x.calls), [], [])


def call_targets(plan: Plan) -> CallTargets:
    """Return the type and the Python step of each step, and those of its compensation."""
    own = {
        step.id: (step.type, (step.step.raw or {}).get("step") if step.type == "task" else None)
        for step in plan.steps
    }
    undone = {
        plan.steps[body.undoes].id: plan.steps[plan.segments[body.segments[0]].steps[0]].id
        for body in plan.bodies
        if body.undoes is not None
    }
    return {id: (target, own.get(undone.get(id, ""))) for id, target in own.items()}


async def replay_calls(
    leader: Coordinator, x: Execution, definition: bytes, old: CallTargets, new: CallTargets
) -> ReplayedCalls:
    """Replay an execution on the code of a definition. Raises `CannotMigrate` if it differs from its history."""
    assert x.calls is not None
    history = replace(
        x.calls, calls=[replace(call) for call in x.calls.calls]
    )  # It may grow during the replay.
    replayer, x = leader.singleton(FunctionReplayer), replace(x, calls=history)
    own = leader.state.definitions[x.plan].payload
    try:
        replay = await replayer.replay(x, definition, matches_calls=True)
        before = (await replayer.replay(x, own, matches_calls=True)).replies if replay.replies else {}
    except ThaiyyalError as error:
        raise CannotMigrate("replay_failed", "", error.message) from None
    if replay.error is not None and replay.error.code == DATA_ERASED:
        raise CannotMigrate("replay_failed", "", "the function has read data that is no longer available")
    replayed = match_calls(history, replay, old, new)
    for key, (checksum, location) in replay.replies.items():
        if key in before and before[key][0] != checksum:
            raise CannotMigrate("reply_differs", "", location)
    return replayed


def match_calls(
    history: CallHistory, replay: FunctionReplay, old: CallTargets, new: CallTargets
) -> ReplayedCalls:
    """Return the new steps of the calls. Raises `CannotMigrate` unless the replay has repeated all of them."""
    calls, (location, number) = history.calls, replay.differs_at or ("", -1)
    for at, (call, (step, line)) in enumerate(zip(calls, replay.matched, strict=False)):
        if old[call.step] != new.get(step):
            location, number = line, at
            break
    if 0 <= number < len(calls):
        step, line = calls[number].step, calls[number].location
        raise CannotMigrate("replay_differs", step, f"{location}, where the history has {step} from {line}")
    if location or len(replay.matched) != len(calls):
        raise CannotMigrate("replay_differs", "", location)
    if replay.bug:
        raise CannotMigrate("still_fails", "", replay.bug)
    sites: dict[tuple[str, str], int] = {}
    indexes = [
        sites.setdefault((step, line[:_LOCATION_CHARS_MAX]), len(sites)) for step, line in replay.matched
    ]
    return ReplayedCalls(progress_of(history), list(sites), indexes, tuple(sorted(replay.unpatched)))
