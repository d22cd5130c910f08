"""Builds the view of an execution with many rounds without reading its whole journal at each event. Pure.

The step statuses of a round depend only on the entries of its own path and of the root scope. The view of a journal
prefix is therefore cached, and only rounds that have progressed since are read again.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from node.coordinator.engine import ExecutionView
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.state.cost.usage import sum_usages
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_of
from node.coordinator.state.executions.path_meter import PathMeter
from node.coordinator.state.executions.scopes import scopes_of
from node.features import schema
from node.features.debugging.recordings.ledger import Path
from node.features.debugging.recordings.timeline import Timeline
from node.language.messages import ControlPlan

PREFIX_INTERVAL: Final = 256
"""Prefixes end at multiples of this length, so stepping forward reads the whole journal once per interval."""


class _JournalPrefix(NamedTuple):
    length: int
    plan: ControlPlan
    view: ExecutionView
    by_path: dict[Path, list[int]]  # indexes of each path's entries


_prefixes: Final[WeakKeyDictionary[Timeline, _JournalPrefix]] = WeakKeyDictionary()
"""The most recently used prefix of each timeline."""


def view_with_steps(timeline: Timeline, x: Execution, plan: ControlPlan) -> ExecutionView:
    """Return what `view_of` would for a state of this timeline. The last journal entry may be truncated."""
    count = (len(x.journal) - 1) // PREFIX_INTERVAL * PREFIX_INTERVAL
    rest = x.journal[count:]
    if count <= 0 or x.status or any(map(_is_retry, rest)):  # an end or a retry affects all rounds
        return view_of(x, plan, nobody_runs, steps=True, meters=schema().extensions[PathMeter])
    prefix = _prefixes.get(timeline)
    if prefix is None or prefix.length != count or prefix.plan is not plan:
        prefix = _prefixes[timeline] = _build_prefix(x, plan, count)
    paths = {entry.path for entry in rest} | {scope.path for scope in scopes_of(x)}
    earlier = [x.journal[at] for at in sorted([at for path in paths for at in prefix.by_path.get(path, ())])]
    view = view_of(replace(x, journal=earlier + rest), plan, nobody_runs, steps=True)
    steps = [step for step in prefix.view.steps or () if step.path not in paths] + (view.steps or [])
    numbers = {id: number for number, id in enumerate(plan.step_ids)}
    steps.sort(key=lambda step: (numbers[step.id], step.path))
    used = prefix.view.usage, view_of(replace(x, journal=rest), plan, nobody_runs, steps=True).usage
    usage = sum_usages(filter(None, used))
    if usage.meters != usage.metered:  # the critical path spans both parts
        for meter in schema().extensions[PathMeter]:
            usage = meter.with_total(x, plan, usage) or usage
    return replace(view, steps=steps, usage=usage)


def _build_prefix(x: Execution, plan: ControlPlan, count: int) -> _JournalPrefix:
    journal, by_path = x.journal[:count], defaultdict(list)
    for at, entry in enumerate(journal):
        by_path[entry.path].append(at)
    view = view_of(replace(x, journal=journal, attempts={}, scopes=None), plan, nobody_runs, steps=True)
    return _JournalPrefix(count, plan, view, by_path)


def _is_retry(entry: JournalEntry) -> bool:
    return entry.kind == EntryKind.OPERATION and operation_of(entry)["event"] in (
        "execution_retried",
        "execution_reopened",
    )
