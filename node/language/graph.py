"""Graph functions that determine the order of steps, which steps run, and their inputs.

They work on IDs and edges only, and do not depend on what a step does.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from node.language.definition import Definition, FlowEdge, LoadError, ValidationIssue
from node.language.values import Value

CYCLE_TEXT: Final = "workflow contains cycles (circular dependencies)"


class GraphInvalid(LoadError):
    """The steps and edges do not form a runnable graph. `text` is the original Go engine's message, if any."""

    def __init__(self, text: str, problems: list[ValidationIssue] | None = None) -> None:
        super().__init__(text, problems, code="workflow_graph_invalid")


def execution_order(definition: Definition, references: Iterable[tuple[str, str]] = ()) -> list[int]:
    """Return the positions in `definition.steps` in the order in which the original Go engine runs them.

    Roots come first, sorted by ID. The rest follow breadth first, in edge order. `references` holds additional (source,
    target) ordering constraints for language version 2. Raises `GraphInvalid`.
    """
    ids = [step.id for step in definition.steps]
    positions = {step_id: position for position, step_id in enumerate(ids)}
    unknown = unknown_targets(definition.edges, positions)
    if unknown:
        raise GraphInvalid(unknown[0].message, unknown)
    repeated = repeated_ids(ids)
    if repeated:
        raise GraphInvalid(CYCLE_TEXT, repeated)

    targets: dict[str, list[str]] = {}
    waiting_for = dict.fromkeys(positions, 0)
    for source, target in _pairs(definition.edges, references):
        if target in waiting_for:
            waiting_for[target] += 1
            targets.setdefault(source, []).append(target)
    queue = deque(sorted(step_id for step_id, count in waiting_for.items() if count == 0))
    order: list[int] = []
    while queue:
        step_id = queue.popleft()
        order.append(positions[step_id])
        for target in targets.get(step_id, ()):
            waiting_for[target] -= 1
            if waiting_for[target] == 0:
                queue.append(target)
    if len(order) < len(positions):
        raise GraphInvalid(CYCLE_TEXT, _explain_blocked_steps(definition, positions, waiting_for))
    return order


def _pairs(edges: Sequence[FlowEdge], references: Iterable[tuple[str, str]]) -> Iterable[tuple[str, str]]:
    for edge in edges:
        yield edge.source, edge.target
    yield from references


def repeated_ids(ids: Sequence[str | None]) -> list[ValidationIssue]:
    """Return a problem for each step that reuses an earlier ID. None entries are ignored."""
    seen: set[str] = set()
    problems = []
    for position, step_id in enumerate(ids):
        if step_id in seen:
            problems.append(ValidationIssue(f"nodes[{position}].id", f"id {step_id!r} is used twice"))
        if step_id is not None:
            seen.add(step_id)
    return problems


def unknown_targets(edges: Sequence[FlowEdge], positions: Container[str]) -> list[ValidationIssue]:
    """Return a problem for each edge from a known step to an unknown one.

    The original Go engine crashes on such an edge. An edge between two unknown steps has no effect.
    """
    return [
        ValidationIssue(f"edges[{index}].target", f"edge {index} leads to an unknown node: {edge.target!r}")
        for index, edge in enumerate(edges)
        if edge.target not in positions and edge.source in positions
    ]


def _explain_blocked_steps(
    definition: Definition, positions: Mapping[str, int], waiting_for: Mapping[str, int]
) -> list[ValidationIssue]:
    """Explain why steps cannot be ordered: an edge comes from an unknown step, or there is a cycle."""
    problems = [
        ValidationIssue(f"edges[{index}].source", f"edge {index} comes from an unknown node: {edge.source!r}")
        for index, edge in enumerate(definition.edges)
        if edge.source not in positions and edge.target in positions
    ]
    if not problems:
        on_cycle = [step_id for step_id, count in waiting_for.items() if count > 0]
        shown = ", ".join(map(repr, on_cycle[:10])) + (" …" if len(on_cycle) > 10 else "")
        problems = [ValidationIssue("edges", f"these nodes are in a cycle or downstream of one: {shown}")]
    return problems


def is_satisfied(handle: str, result: Value) -> bool:
    """Return whether a conditional edge with this handle is live, given the result of its source.

    Only the shape of the result matters, not the type of the source step.
    """
    if type(result) is not dict:
        return False
    if result.get("path") == handle or result.get("output_path") == handle:
        return True
    if handle == "true":
        flag = result.get("true_path")
        if type(flag) is not bool:
            flag = result.get("condition_met")
        return flag is True
    if handle == "false":
        flag = result.get("false_path")
        if type(flag) is not bool:
            flag = result.get("condition_met")
            return flag is False
        return flag
    return False


def inputs_of(sources: Sequence[tuple[str, str | None]], results: Mapping[str, Value]) -> list[Value] | None:
    """Return the results of a step's sources in edge order, or None if the step is skipped.

    `sources` holds (ID, handle) pairs. A step without incoming edges always runs. Any other step runs if a live edge
    comes from a source that has a result. It then receives every source's result, even across dead edges.
    """
    inputs: list[Value] = []
    is_live = not sources
    for source, handle in sources:
        if source in results:
            result = results[source]
            inputs.append(result)
            if not is_live:
                is_live = handle is None or is_satisfied(handle, result)
    return inputs if is_live else None
