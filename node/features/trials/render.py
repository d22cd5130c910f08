"""A trial as whoever drew it thinks of it: without the steps that only its definition has. Pure."""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec import Raw

from node.api.render import error_object, plain, value_json
from node.coordinator.engine import TRIAL_TAG, WHOLE_TRIAL, ExecutionView
from workflow import codec
from workflow.messages import StepError
from workflow.trials.given import GIVEN, KEPT, PICK
from workflow.trials.runs import Path, path_of, results_in_loops

_OWN: Final = re.compile(r"\$(?:input|past|loop):")
_NUMBER: Final = re.compile(r"\[\d+\](?:\.|$)")


def trial_object(view: ExecutionView) -> dict[str, Any]:
    """Of an execution with its steps."""
    tried, steps = view.tags[TRIAL_TAG], view.steps or []
    item = max([path_of(step.id) or () for step in steps], key=len, default=())
    given = [s.id for s in steps if s.type in (GIVEN, KEPT) and s.status in ("completed", "failed")]
    around = {len(step.path): step.id for step in steps if step.type == PICK}
    hidden = {*given, *around.values()} - {tried}
    outside = {name: value for name, value in view.node_results.items() if name not in hidden}
    loops = {name: codec.decode(value) for name, value in outside.items() if path_of(name)}
    inside = results_in_loops(loops)
    results: dict[str, Any] = {
        name: Raw(value_json(value)) for name, value in outside.items() if not _OWN.match(name)
    }
    results |= {name: plain(value) for name, (_, value) in inside.items()}
    for mask in filter(None, map(_mask_in, loops.values())):
        results.setdefault(tried, mask)
    took = {
        step.id: round((step.finished_at - step.started_at) * 1000, 3)
        for step in steps
        if step.id in results and step.started_at is not None and step.finished_at is not None
    }
    return {
        "id": view.id,
        "step": None if tried == WHOLE_TRIAL else tried,
        "status": view.status,
        "results": results,
        "given": [name for name in dict.fromkeys(given) if not _OWN.match(name)],
        "error": None if view.error is None else _error(view.error, item, around),
        "took": took,
    }


def _mask_in(loop: Any) -> str:
    """What stands for the results of a loop around the step, which are objects for who may read them."""
    rounds = loop.get("results") if isinstance(loop, dict) else loop
    found = rounds[0] if isinstance(rounds, list) and rounds else rounds
    return found if isinstance(found, str) else ""


def _error(error: StepError, item: Path, loops: dict[int, str]) -> dict[str, Any]:
    """With the loops and the numbers of items that the drawing has. `loops`: those around the step, by their depth."""
    found = error_object(error)
    if item and error.path:
        path = [*item[: len(error.path)], *error.path[len(item) :]]
        names = _NUMBER.split(error.place)[: len(path)]
        names = [loops.get(at + 1, name) if path_of(name) else name for at, name in enumerate(names)]
        place = ".".join(f"{name}[{number}]" for name, number in zip(names, path, strict=False))
        found |= {"path": path, "place": place}
    return found
