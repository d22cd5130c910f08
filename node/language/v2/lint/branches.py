"""Finds steps that would do something other than they say when parallel branches meet."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.plan import ERROR_PORT

ports_max: Final = 4096
"""The number of ports to track, which bounds the memory. Branches from further ports count as parallel."""
compared_max: Final = 50
"""The number of earlier branches that each branch is compared with, which bounds the time."""


class _Condition(NamedTuple):
    """The ports that were certainly taken, and certainly not taken, if a step runs. Both are bit sets."""

    taken: int = 0
    not_taken: int = 0

    def excludes(self, other: _Condition) -> bool:
        return bool(self.taken & other.not_taken or self.not_taken & other.taken)

    def either(self, other: _Condition) -> _Condition:
        return _Condition(self.taken & other.taken, self.not_taken & other.not_taken)


class _Branches:
    """Determines which steps and edges can never run in the same execution."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._bits: dict[str, dict[str | None, int]] = {}
        edges = dict.fromkeys(edge for step in plan.steps for edge in step.sources)
        choosers = {source for source, port in edges if port is not None}
        for at, (source, port) in enumerate([edge for edge in edges if edge[0] in choosers][:ports_max]):
            self._bits.setdefault(source, {})[port] = 1 << at

    @cached_property
    def steps(self) -> Mapping[str, _Condition]:
        found: dict[str, _Condition] = {}
        for step in self._plan.steps:  # In execution order.
            first, *others = self._edges(step, found) or [_Condition()]
            for other in others:
                first = first.either(other)
            found[step.id] = first
        return found

    def _edges(self, step: StepPlan, steps: Mapping[str, _Condition]) -> list[_Condition]:
        found = []
        for source, port in step.sources:
            before, bits = steps.get(source, _Condition()), self._bits.get(source, {})
            own = bits.get(port, 0)
            if port is None:  # Any success follows the unnamed port.
                others = bits.get(ERROR_PORT, 0)
            else:
                others = sum(bits.values()) - own - (0 if port == ERROR_PORT else bits.get(None, 0))
            found.append(_Condition(before.taken | own, before.not_taken | others))
        return found

    def has_more_inputs_than(self, step: StepPlan, count: int) -> bool:
        """Return whether more than `count` of the step's incoming edges may be followed in one execution."""
        if len(step.sources) <= count or self._plan.is_compensation_entry(step):
            return False
        alternatives: list[deque[_Condition]] = []
        for edge in self._edges(step, self.steps):
            group = next((each for each in alternatives if all(map(edge.excludes, each))), None)
            if group is not None:
                group.append(edge)
            elif len(alternatives) == count:
                return True
            else:
                alternatives.append(deque([edge], compared_max))
        return False


def check_merges(plan: Plan) -> Iterable[ValidationIssue]:
    """Report a third operand, and a `join` that is meant as a race."""
    merges = [step for step in plan.steps if step.type in ("operation", "join") and len(step.sources) > 1]
    if not merges:
        return
    branches = _Branches(plan)
    for step in sorted(merges, key=lambda step: step.step.index):
        path, strategy = f"nodes[{step.step.index}]", _data(step).get("join_strategy")
        if step.type == "operation" and branches.has_more_inputs_than(step, 2):
            text = (
                f"an operation takes two numbers, but {len(step.sources)} edges lead to {step.id!r}; use an "
                "expression step, such as node.a + node.b + node.c"
            )
            yield ValidationIssue(path, text)
        if strategy in ("any", "first") and branches.has_more_inputs_than(step, 1):
            text = (
                f"a join with {strategy!r} would wait for all of its parallel branches, and return the one that is "
                'listed first; use a step of type race to continue with the fastest, or "all" to get every result'
            )
            yield ValidationIssue(f"{path}.data.join_strategy", text)


def check_shared_totals(plan: Plan) -> Iterable[ValidationIssue]:
    """Report an `accumulator` or `counter` step that continues the total of another without saying so."""
    for kind in ("accumulator", "counter"):
        steps = [step for step in plan.steps if step.type == kind]
        for step, earlier in _continued_totals(plan, steps) if len(steps) > 1 else ():
            text = (
                f"{step.id!r} would add to the total of {earlier.id!r}, because an execution has only one {kind}; "
                'set "shared": true in its data if that is intended, or compute a separate total in an expression step'
            )
            yield ValidationIssue(f"nodes[{step.step.index}]", text)


def _continued_totals(plan: Plan, steps: Sequence[StepPlan]) -> Iterator[tuple[StepPlan, StepPlan]]:
    conditions = _Branches(plan).steps
    earlier: deque[StepPlan] = deque(maxlen=compared_max)
    for step in steps:
        data, own = _data(step), conditions[step.id]
        is_counter = step.type == "counter"
        if is_counter and (data["counter_op"] == "reset" or data.get("initial_value") is not None):
            earlier.clear()
        if data["counter_op"] in ("get", "reset") if is_counter else not step.sources:
            continue
        other = next((each for each in earlier if not own.excludes(conditions[each.id])), None)
        if other is not None and data.get("shared") is not True:
            yield step, other
        earlier.append(step)


def check_cache_races(plan: Plan) -> Iterable[ValidationIssue]:
    """Report two parallel steps that use the same cache key, if at least one of them writes it."""
    users: dict[str, list[StepPlan]] = {}
    for step in plan.steps:
        key = _data(step).get("cache_key") if step.type == "cache" else None
        if type(key) is str and "{{" not in key and plan.places[step.id].handler is None:
            users.setdefault(key, []).append(step)
    if all(len(steps) < 2 for steps in users.values()):
        return
    before, conditions = _ancestors(plan), _Branches(plan).steps
    for key, steps in users.items():
        touched = wrote = 0
        for step in steps:
            writes = _data(step).get("cache_op") != "get"
            if unordered := (touched if writes else wrote) & ~before[step.index]:
                other = plan.steps[unordered.bit_length() - 1]
                if not conditions[step.id].excludes(conditions[other.id]):
                    text = (
                        f"this step and {other.id!r} use the same cache key {key!r}, and may run in any order; "
                        "connect them with an edge"
                    )
                    yield ValidationIssue(f"nodes[{step.step.index}]", text)
            touched |= 1 << step.index
            wrote |= 1 << step.index if writes else 0


def _ancestors(plan: Plan) -> Sequence[int]:
    """Return a bit set of the steps that each step waits for, through edges or `node.ID`."""
    positions = {step.id: step.index for step in plan.steps}
    before = [0] * len(plan.steps)
    incoming: dict[str, list[str]] = {}
    for edge in plan.definition.edges:
        incoming.setdefault(edge.target, []).append(edge.source)
    for step in plan.steps:
        read = [name for each in getattr(step.step.data, "expressions", ()) for name in each.nodes]
        for source in (*incoming.get(step.id, ()), *[name for name in read if name in positions]):
            before[step.index] |= before[positions[source]] | 1 << positions[source]
    return before


def _data(step: StepPlan) -> Mapping[str, Any]:
    return step.step.data or {}
