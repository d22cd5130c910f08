"""A sample that is drawn from an execution: what its steps with an effect gave, and what a trial makes of that."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import Any, Final

from workflow.plan import Plan
from workflow.templates.parameters import Path
from workflow.templates.publishing.pieces import leaves
from workflow.templates.template import Tree
from workflow.trials.sampled import ERROR, REMINDERS
from workflow.trials.samples import entry_of, reminders_max
from workflow.trials.sampling import answered_steps, loops_around
from workflow.trials.verdicts import Outcome, StepRun
from workflow.values import Bytes, Value, to_json

_DIFFERS: Final = object()


def results_of(plan: Plan, runs: Iterable[StepRun], masks: Collection[str]) -> Tree:
    """`results` of the sample, as JSON. A result that is one of `masks` stays that."""
    answered, loops = answered_steps(plan), loops_around(plan)
    runs = sorted(runs, key=lambda run: run.path)
    rounds = {
        (loop, run.path[:depth]): run.path[depth] + 1
        for run in runs
        for depth, loop in enumerate(loops.get(run.id, ())[: len(run.path)])
    }
    results: Tree = {}
    for run in runs:
        if run.id not in answered or len(run.path) != len(loops[run.id]):
            continue
        if run.error is not None:
            entry: Value = {ERROR: {name: run.error[name] for name in ("code", "message")}}
        elif type(run.value) is str and run.value in masks:
            entry = run.value
        else:
            entry = entry_of(answered[run.id], run.value)
        if answered[run.id] == "approval" and type(entry) is dict and (run.id, run.path) in rounds:
            entry = entry | {REMINDERS: min(rounds[run.id, run.path], reminders_max)}
        holder: Any = results
        key: str | int = run.id
        for number in run.path:
            items = (results.get(run.id) if holder is results else holder[key]) or []
            items += [None] * (number + 1 - len(items))
            holder[key] = items
            holder, key = items, number
        holder[key] = written(entry)
    return results


def masked_places(sample: Tree, masks: Collection[str]) -> list[Path]:
    """Where it has one of the masks for a value."""
    return [path for path, value in leaves(sample) if type(value) is str and value in masks]


def written(value: Value) -> Any:
    """As a sample has it. A file that is a text can be read there."""
    if type(value) is dict:
        return {name: written(each) for name, each in value.items()}
    if type(value) is list:
        return [written(each) for each in value]
    if type(value) is datetime:
        return {"$date": to_json(value)}
    if type(value) is float and value.is_integer() and abs(value) < 1e15:
        return int(value)
    if type(value) is Bytes:
        text = value.data.decode("utf-8", "replace")
        if "\ufffd" not in text and "".join(text.split()).isprintable():
            return {"$text": text} | {
                key: each for key, each in (("type", value.type), ("name", value.name)) if each
            }
    return to_json(value)


def expectation(first: Outcome, second: Outcome) -> Tree:
    """`expect` or `expect_error`, of two trials on one sample: what differs between them is not expected."""
    if first.error is not None:
        return {"expect_error": {name: first.error[name] for name in ("code", "node") if first.error[name]}}
    steady = _steady(written(first.final_output), written(second.final_output))
    return {} if steady is _DIFFERS else {"expect": steady}


def _steady(one: Any, other: Any) -> Any:
    if one == other:
        return one
    if isinstance(one, dict) and isinstance(other, dict) and not any(key[:1] == "$" for key in one):
        both = {name: _steady(each, other[name]) for name, each in one.items() if name in other}
        return {name: each for name, each in both.items() if each is not _DIFFERS}
    if isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        items = list(map(_steady, one, other))
        return _DIFFERS if any(each is _DIFFERS for each in items) else items
    return _DIFFERS


def with_replaced(value: Any, replacements: Mapping[str, str]) -> Any:
    """In all its texts and keys; the longest first."""
    if isinstance(value, dict):
        return {
            with_replaced(key, replacements): with_replaced(each, replacements) for key, each in value.items()
        }
    if isinstance(value, list):
        return [with_replaced(each, replacements) for each in value]
    for old in sorted(replacements, key=len, reverse=True) if isinstance(value, str) else ():
        value = value.replace(old, replacements[old])
    return value
