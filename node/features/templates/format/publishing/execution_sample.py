"""Builds a sample from an execution: the results of its steps with effects, and the expected outcome."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import Any, Final

from msgspec.structs import replace

from node.features.editor.test_runs.planning.sample_definition import (
    steps_needing_mocks,
)
from node.features.editor.test_runs.planning.samples import entry_from_result, reminders_max
from node.features.editor.test_runs.planning.verdicts import SampleStepRun, SampleVerdict
from node.features.templates.format.parameters import Path
from node.features.templates.format.publishing.fragments import leaves
from node.features.templates.format.template import Tree
from node.language.mocks.sample_steps import ERROR, REMINDERS
from node.language.plan import Plan
from node.language.values import Bytes, Value, to_json

_DIFFERS: Final = object()


def sample_results(plan: Plan, runs: Iterable[SampleStepRun], masks: Collection[str]) -> Tree:
    """Return the sample's `results` as JSON. A result that is one of `masks` is left unchanged."""
    mocked, loops = steps_needing_mocks(plan), {id: place.loops for id, place in plan.places.items()}
    runs = [replace(run, path=plan.places[run.id].iterations(run.path)) for run in runs if run.id in loops]
    runs = sorted(runs, key=lambda run: run.path)
    rounds = {
        (loop, run.path[:depth]): run.path[depth] + 1
        for run in runs
        for depth, loop in enumerate(loops.get(run.id, ())[: len(run.path)])
    }
    results: Tree = {}
    for run in runs:
        if run.id not in mocked or len(run.path) != len(loops[run.id]):
            continue
        if run.error is not None:
            entry: Value = {ERROR: {name: run.error[name] for name in ("code", "message")}}
        elif type(run.value) is str and run.value in masks:
            entry = run.value
        else:
            entry = entry_from_result(mocked[run.id], run.value)
        if mocked[run.id] == "approval" and type(entry) is dict and (run.id, run.path) in rounds:
            entry = entry | {REMINDERS: min(rounds[run.id, run.path], reminders_max)}
        holder: Any = results
        key: str | int = run.id
        for number in run.path:
            items = (results.get(run.id) if holder is results else holder[key]) or []
            items += [None] * (number + 1 - len(items))
            holder[key] = items
            holder, key = items, number
        holder[key] = to_sample_json(entry)
    return results


def masked_paths(sample: Tree, masks: Collection[str]) -> list[Path]:
    """Return the paths in the sample whose value is one of `masks`."""
    return [path for path, value in leaves(sample) if type(value) is str and value in masks]


def to_sample_json(value: Value) -> Any:
    """Convert a value to the JSON form used in samples. Text files are written as readable text."""
    if type(value) is dict:
        return {name: to_sample_json(each) for name, each in value.items()}
    if type(value) is list:
        return [to_sample_json(each) for each in value]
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


def derive_expectation(first: SampleVerdict, second: SampleVerdict) -> Tree:
    """Return `expect` or `expect_error` from two test runs on the same sample.

    Output that differs between the two runs is left out of the expectation.
    """
    if first.error is not None:
        return {"expect_error": {name: first.error[name] for name in ("code", "node") if first.error[name]}}
    stable = _stable_part(to_sample_json(first.final_output), to_sample_json(second.final_output))
    return {} if stable is _DIFFERS else {"expect": stable}


def _stable_part(one: Any, other: Any) -> Any:
    if one == other:
        return one
    if isinstance(one, dict) and isinstance(other, dict) and not any(key[:1] == "$" for key in one):
        both = {name: _stable_part(each, other[name]) for name, each in one.items() if name in other}
        return {name: each for name, each in both.items() if each is not _DIFFERS}
    if isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        items = list(map(_stable_part, one, other, strict=True))
        return _DIFFERS if any(each is _DIFFERS for each in items) else items
    return _DIFFERS


def replace_strings(value: Any, replacements: Mapping[str, str]) -> Any:
    """Apply the replacements to all strings and keys in `value`, the longest search string first."""
    if isinstance(value, dict):
        return {
            replace_strings(key, replacements): replace_strings(each, replacements)
            for key, each in value.items()
        }
    if isinstance(value, list):
        return [replace_strings(each, replacements) for each in value]
    for old in sorted(replacements, key=len, reverse=True) if isinstance(value, str) else ():
        value = value.replace(old, replacements[old])
    return value
