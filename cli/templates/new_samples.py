"""Collects the samples that `templates publish` adds, from executions, their children, and files."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final, cast

import click

from cli.common import exits
from cli.common.files import parse_argument
from cli.common.node_calls import call_node
from cli.editor.sample_runs import read_sample_file
from cli.templates.check_command import run_sample_quietly
from cli.templates.publish_options import PublishOptions
from cli.ui.output import note
from cli.ui.text import abbreviate_list, json_text, one_line
from node.features.editor.test_runs.planning.sample_definition import load_with_placeholders
from node.features.templates.format.parameters import path_in, value_at
from node.features.templates.format.publishing.draft import TemplateDraft, slug_of
from node.features.templates.format.publishing.execution_sample import derive_expectation, replace_strings
from node.features.templates.format.publishing.fragments import leaves
from node.features.templates.format.template import NAME, Tree
from node.language.classification.propagation import classified_flow_of
from node.language.definition import LoadError
from node.language.versions.calls import find_sub_workflow_calls
from thaiyyal.client import ApiError
from thaiyyal.files import to_json

_Classes = Mapping[str, Sequence[str]]

children_max: Final = 20
"""The limit on child executions that are examined per execution.

A child becomes a sample only if it takes a path that no other new sample takes.
"""


class SampleCollector:
    """Adds samples to the drafts, which are keyed by workflow ID. Its methods exit the command on errors."""

    def __init__(self, options: PublishOptions, drafts: Mapping[str, TemplateDraft]) -> None:
        self._options, self._drafts = options, drafts
        self._values = {
            place: to_plain_json(parse_argument(text).value) for place, text in options.values.items()
        }
        self._unused = set(self._values)
        self._missing_values: list[str] = []
        self._replaced = {old: new for each in drafts.values() for old, new in each.replaced.items()}
        self._covered_paths: set[tuple[Any, ...]] = set()

    def add_to(self, draft: TemplateDraft) -> None:
        """Add the samples that `--sample` and `--execution` name."""
        for path in self._options.samples:
            name = slug_of(path.stem) or "sample"
            draft.samples[name] = self._apply_overrides(name, read_sample_file(str(path)), {})
        for each in self._options.executions:
            name, _, id = each.rpartition("=")
            if name and not NAME.fullmatch(name):
                raise exits.Stop(
                    one_line(f"{name!r} is not a valid sample name: try {slug_of(name)!r}"), exits.USAGE
                )
            self._add_from_execution(draft, self._fetch_sample(id), name)
        if self._missing_values:
            head = "nothing was written: samples cannot contain classified data. Provide made-up values:"
            raise exits.Stop("\n".join([head, *map(one_line, self._missing_values)]), exits.NOT_OK)
        if self._unused:
            raise exits.Stop(
                one_line(f"--set: no new sample has {abbreviate_list(sorted(self._unused))}"), exits.USAGE
            )

    def _fetch_sample(self, id: str) -> Tree:
        recorded: Tree = to_plain_json(
            call_node(self._options.addresses, lambda client: client.templates.sample_from(id))
        )
        return recorded

    def _add_from_execution(self, draft: TemplateDraft, recorded: Tree, requested_name: str) -> None:
        self._covered_paths.add(_path_signature(draft, recorded))
        existing = draft.old.samples if draft.old else {}
        names = (recorded["status"] + f"-{number}" * (number > 1) for number in count(1))
        name = requested_name or next(
            each for each in names if each not in draft.samples and each not in existing
        )
        missing_count = len(self._missing_values)
        sample = self._apply_overrides(name, recorded["sample"], self._withhold_classified(draft, recorded))
        if len(self._missing_values) == missing_count:
            sample |= _compute_expectation(draft, sample, recorded)
        if requested_name or sample not in [*existing.values(), *draft.samples.values()]:
            draft.samples[name] = sample
        if not find_sub_workflow_calls(draft.workflow):
            return
        steps = call_node(self._options.addresses, lambda client: client.at(recorded["id"])).raw["steps"]
        for id in [each["child"] for each in steps if "child" in each][:children_max]:
            try:
                child = self._fetch_sample(id)
            except ApiError as refusal:
                note(one_line(f"no sample was created from the child execution {id}: {refusal.detail}"))
                continue
            called = self._drafts.get(child["workflow_id"])
            if called is not None and _path_signature(called, child) not in self._covered_paths:
                self._add_from_execution(called, child, "")

    def _withhold_classified(self, draft: TemplateDraft, recorded: Tree) -> dict[str, str]:
        """Remove classified values from the sample, and return the mask for each withheld path.

        An execution that predates its workflow's classification has those values unencrypted.
        """
        sample, withheld = recorded["sample"], {each["place"]: each["mask"] for each in recorded["withheld"]}
        for inputs, results in self._classifications(draft, recorded["workflow_id"]):
            classified = {f"inputs.{name}": inputs.get(name) or inputs.get("*") for name in sample["inputs"]}
            classified |= {f"results.{id}": classes for id, classes in results.items()}
            for place, classes in classified.items():
                if classes and (path := path_in(sample, place)) and _has_visible_data(value_at(sample, path)):
                    value_at(sample, path[:-1])[path[-1]] = None
                    withheld = {at: mask for at, mask in withheld.items() if not at.startswith(f"{place}.")}
                    withheld[place] = f"[{', '.join(classes)}]"
        return withheld

    def _classifications(self, draft: TemplateDraft, id: str) -> Iterator[tuple[_Classes, _Classes]]:
        """Yield the data classes of (inputs, results), for the workflow being published and the registered one.

        They can differ, because the published workflow may come from a file.
        """
        with suppress(LoadError):  # the template check reports it
            own = classified_flow_of(load_with_placeholders(draft.workflow).plan, None)
            yield own.inputs, own.results
        try:
            flow = call_node(self._options.addresses, lambda client: client.classification.data_flow(id))
        except ApiError as refusal:
            if refusal.status not in (400, 404, 422):  # these mean that it is not registered
                raise
            return
        yield flow.inputs, {step.id: step.classes for step in flow.steps}

    def _apply_overrides(self, name: str, sample: Tree, withheld: Mapping[str, str]) -> Tree:
        sample = cast(Tree, replace_strings(sample, {**self._replaced, **self._options.replace}))
        given = {}
        for key, value in self._values.items():
            place = key.removeprefix(f"{name}:")
            if _put(sample, place, value):
                given[place] = value
                self._unused.discard(key)
        for place, mask in withheld.items():
            if any(f"{place}.".startswith(f"{each}.") for each in given):
                continue
            if self._options.asks:
                text = click.prompt(
                    one_line(f"Sample {name}: {place} is {mask}. Enter a made-up value"), err=True
                )
                _put(sample, place, to_plain_json(parse_argument(text).value))
            else:
                self._missing_values.append(f"  --set {name}:{place}=VALUE   for {mask}")
        return sample


def value_lines(draft: TemplateDraft) -> Iterator[str]:
    """Yield every value of the draft's new samples in full, with the path that `--set` uses for it."""
    for name, sample in draft.samples.items():
        yield f"{draft.name}/samples/{name}.json"
        for path, value in leaves(sample) if sample else ():
            is_file = path[-1:] == ("$bytes",) and isinstance(value, str)
            text = (
                f"(a binary file of {len(value.rstrip('=')) * 3 // 4:,} bytes)"
                if is_file
                else json_text(value)
            )
            yield one_line(f"  {'.'.join(map(str, path))} = {text}")


def to_plain_json(value: Any) -> Any:
    """Convert a value to plain JSON data, in which a file is an object."""
    return json.loads(to_json(value))


def _has_visible_data(value: Any) -> bool:
    """Return whether the value has more than nulls and error codes, which remain after withholding."""
    return any(each is not None and path[-2:] != ("$error", "code") for path, each in leaves(value))


def _put(sample: Tree, place: str, value: Any) -> bool:
    path = path_in(sample, place)
    if path:
        value_at(sample, path[:-1])[path[-1]] = value
    return bool(path)


def _path_signature(draft: TemplateDraft, recorded: Tree) -> tuple[Any, ...]:
    failed = {path[1] for path, _ in leaves(recorded["sample"]) if {"$error", "$timeout"}.intersection(path)}
    return draft.name, recorded["status"], tuple(recorded["steps"]), frozenset(failed)


def _compute_expectation(draft: TemplateDraft, sample: Tree, recorded: Tree) -> Tree:
    """Compute the sample's expectation from test runs, because some of its values were replaced.

    Adds a note to the draft if the test run takes a different path than the execution.
    """
    try:
        first, second = run_sample_quietly(draft.workflow, sample), run_sample_quietly(draft.workflow, sample)
    except LoadError:
        return {}  # the template check reports it
    if first.status != recorded["status"] and first.error is not None:
        return {}  # the template check reports it
    ran = {run.id for run in first.steps}
    if first.status != recorded["status"] or (
        first.steps_total == len(first.steps) and ran != set(recorded["steps"])
    ):
        why = "the workflow has changed since, or a replaced value decides a branch"
        draft.notes.append(
            f"the sample of execution {recorded['id']} takes a different path than the execution: {why}"
        )
    return derive_expectation(first, second)
