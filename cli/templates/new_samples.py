"""The samples that `templates publish` adds: of executions and their children, and from files."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

import click

from cli import exits
from cli.files import typed_value
from cli.output import json_text, note, one_line, some
from cli.questions import ask
from cli.samples import read_sample_file
from cli.templates.checking import tried
from cli.templates.publish_wishes import Wishes
from thaiyyal.client import ApiError
from thaiyyal.files import to_json
from workflow.classes.way import way_of
from workflow.definition import LoadError
from workflow.templates.parameters import path_in, value_at
from workflow.templates.publishing.draft import Draft, slug_of
from workflow.templates.publishing.drawn import expectation, with_replaced
from workflow.templates.publishing.pieces import leaves
from workflow.templates.template import NAME, Tree
from workflow.trials.sampling import loaded
from workflow.versions.calls import calls_in

_Classes = Mapping[str, Sequence[str]]

children_max: Final = 20
"""Of one execution; later ones are not looked at. One becomes a sample only if it takes a way that none has."""


class NewSamples:
    """Puts them into the drafts, which are by the ids of their workflows. Its methods end the command where it cannot
    go on."""

    def __init__(self, wishes: Wishes, drafts: Mapping[str, Draft]) -> None:
        self._wishes, self._drafts = wishes, drafts
        self._values = {place: plain(typed_value(text).value) for place, text in wishes.values.items()}
        self._unused = set(self._values)
        self._lacking: list[str] = []
        self._replaced = {old: new for each in drafts.values() for old, new in each.replaced.items()}
        self._ways: set[tuple[Any, ...]] = set()

    def add_to(self, draft: Draft) -> None:
        """All that the options name."""
        for path in self._wishes.samples:
            name = slug_of(path.stem) or "sample"
            draft.samples[name] = self._changed(name, read_sample_file(str(path)), {})
        for each in self._wishes.executions:
            name, _, id = each.rpartition("=")
            if name and not NAME.fullmatch(name):
                raise exits.Stop(
                    one_line(f"{name!r} is no name of a sample: take {slug_of(name)!r}"), exits.USAGE
                )
            self._draw(draft, self._fetched(id), name)
        if self._lacking:
            head = "nothing was written: marked values never get into a sample. Make others up:"
            raise exits.Stop("\n".join([head, *map(one_line, self._lacking)]), exits.NOT_OK)
        if self._unused:
            raise exits.Stop(one_line(f"--set: no new sample has {some(sorted(self._unused))}"), exits.USAGE)

    def _fetched(self, id: str) -> Tree:
        drawn: Tree = plain(ask(self._wishes.addresses, lambda client: client.templates.sample_from(id)))
        return drawn

    def _draw(self, draft: Draft, drawn: Tree, wished: str) -> None:
        self._ways.add(_way_of(draft, drawn))
        kept = draft.old.samples if draft.old else {}
        names = (drawn["status"] + f"-{number}" * (number > 1) for number in count(1))
        name = wished or next(each for each in names if each not in draft.samples and each not in kept)
        lacking = len(self._lacking)
        sample = self._changed(name, drawn["sample"], self._withheld(draft, drawn))
        if len(self._lacking) == lacking:
            sample |= _expected(draft, sample, drawn)
        if wished or sample not in [*kept.values(), *draft.samples.values()]:
            draft.samples[name] = sample
        if not calls_in(draft.workflow):
            return
        steps = ask(self._wishes.addresses, lambda client: client.at(drawn["id"])).raw["steps"]
        for id in [each["child"] for each in steps if "child" in each][:children_max]:
            try:
                child = self._fetched(id)
            except ApiError as refusal:
                note(one_line(f"no sample is made of the child {id}: {refusal.detail}"))
                continue
            called = self._drafts.get(child["workflow_id"])
            if called is not None and _way_of(called, child) not in self._ways:
                self._draw(called, child, "")

    def _withheld(self, draft: Draft, drawn: Tree) -> dict[str, str]:
        """Masks by their places. An execution from before the marks of its workflow has those values unsealed."""
        sample, withheld = drawn["sample"], {each["place"]: each["mask"] for each in drawn["withheld"]}
        for inputs, results in self._marks(draft, drawn["workflow_id"]):
            marked = {f"inputs.{name}": inputs.get(name) or inputs.get("*") for name in sample["inputs"]}
            marked |= {f"results.{id}": classes for id, classes in results.items()}
            for place, classes in marked.items():
                if classes and (path := path_in(sample, place)) and _is_open(value_at(sample, path)):
                    value_at(sample, path[:-1])[path[-1]] = None
                    withheld = {at: mask for at, mask in withheld.items() if not at.startswith(f"{place}.")}
                    withheld[place] = f"[{', '.join(classes)}]"
        return withheld

    def _marks(self, draft: Draft, id: str) -> Iterator[tuple[_Classes, _Classes]]:
        """(of inputs, of results): by what is published, which may be a file, and by what is registered."""
        with suppress(LoadError):  # the check tells
            own = way_of(loaded(draft.workflow).plan, None)
            yield own.inputs, own.results
        try:
            way = ask(self._wishes.addresses, lambda client: client.marks.way(id))
        except ApiError as refusal:
            if refusal.status not in (400, 404, 422):  # else it is not registered
                raise
            return
        yield way.inputs, {step.id: step.classes for step in way.steps}

    def _changed(self, name: str, sample: Tree, withheld: Mapping[str, str]) -> Tree:
        sample = with_replaced(sample, {**self._replaced, **self._wishes.replace})
        given = {}
        for key, value in self._values.items():
            place = key.removeprefix(f"{name}:")
            if _put(sample, place, value):
                given[place] = value
                self._unused.discard(key)
        for place, mask in withheld.items():
            if any(f"{place}.".startswith(f"{each}.") for each in given):
                continue
            if self._wishes.asks:
                text = click.prompt(one_line(f"Sample {name}: {place} is {mask}. A made-up value"), err=True)
                _put(sample, place, plain(typed_value(text).value))
            else:
                self._lacking.append(f"  --set {name}:{place}=VALUE   for {mask}")
        return sample


def value_lines(draft: Draft) -> Iterator[str]:
    """Every value of its new samples, whole, at the place by which `--set` names it."""
    for name, sample in draft.samples.items():
        yield f"{draft.name}/samples/{name}.json"
        for path, value in leaves(sample) if sample else ():
            is_file = path[-1:] == ("$bytes",) and isinstance(value, str)
            text = (
                f"(a file of {len(value.rstrip('=')) * 3 // 4:,} bytes that is no text)"
                if is_file
                else json_text(value)
            )
            yield one_line(f"  {'.'.join(map(str, path))} = {text}")


def plain(value: Any) -> Any:
    """As JSON has it: a file is an object."""
    return json.loads(to_json(value))


def _is_open(value: Any) -> bool:
    """Has it more than what is left where all is withheld?"""
    return any(each is not None and path[-2:] != ("$error", "code") for path, each in leaves(value))


def _put(sample: Tree, place: str, value: Any) -> bool:
    path = path_in(sample, place)
    if path:
        value_at(sample, path[:-1])[path[-1]] = value
    return bool(path)


def _way_of(draft: Draft, drawn: Tree) -> tuple[Any, ...]:
    failed = {path[1] for path, _ in leaves(drawn["sample"]) if {"$error", "$timeout"}.intersection(path)}
    return draft.name, drawn["status"], tuple(drawn["steps"]), frozenset(failed)


def _expected(draft: Draft, sample: Tree, drawn: Tree) -> Tree:
    """What a trial gives, since values were replaced; which has to go the way of the execution."""
    try:
        first, second = tried(draft.workflow, sample), tried(draft.workflow, sample)
    except LoadError:
        return {}  # the check tells
    if first.status != drawn["status"] and first.error is not None:
        return {}  # the same
    ran = {run.id for run in first.steps}
    if first.status != drawn["status"] or (
        first.steps_total == len(first.steps) and ran != set(drawn["steps"])
    ):
        why = "the workflow has changed since, or a value that was replaced decides"
        draft.notes.append(f"the sample of execution {drawn['id']} takes another way than that did: {why}")
    return expectation(first, second)
