"""A workflow and a newer template as one: the template then, the template now, and the workflow as it stands.

The merge is that of workflow/versions/merging.py, which keeps the person's side at each conflict. Where the template's
is chosen, the person's side is made equal to it there, and all is merged again.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

import msgspec

from workflow.errors import WorkflowError
from workflow.templates.origin import KEY, Origin, OriginInvalid, named, origin_for, template_then
from workflow.templates.parameters import Parameter, checked, filled, parameters_of, unanswered
from workflow.templates.template import Template, TemplateInvalid, Tree
from workflow.versions.difference import ABSENT, Change, difference, edges_of, is_graph, steps_of
from workflow.versions.layout import tree_of
from workflow.versions.merging import Conflict, merged

Side = Literal["mine", "template"]
ALL: Final = "*"
"""Among the choices: for every conflict that has none of its own."""
_EDGE_FIELD: Final = " of the edge from "
_WORDS: Final = {"ours": "you", "theirs": "the template"}


class CannotUpdate(WorkflowError):
    """The text says why, and what to do."""


class Choice(NamedTuple):
    """A conflict. `key`: `STEP`, `STEP.FIELD` or `workflow.FIELD`. `chosen` None: a person has yet to."""

    key: str
    why: str
    mine: Any
    template: Any
    chosen: Side | None


class Update(NamedTuple):
    """Trees have `Number`s (layout.py). `workflow` has the person's side where nothing is chosen. `plain`: the template
    now with the answers. `schedule`: what it suggests, if that has changed."""

    workflow: Tree
    plain: Tree
    answers: Tree
    of_template: list[Change]
    of_mine: list[Change]
    conflicts: list[Choice]
    added: list[Parameter]
    unanswered: list[Parameter]
    vanished: list[str]
    schedule: Tree | None


def updated(
    payload: str,
    workflow_id: str,
    origin: Origin,
    now: Template,
    answers: Mapping[str, Any],
    choices: Mapping[str, Side],
) -> Update:
    """`answers` go before those of then. The answer to a parameter that has vanished counts as the person's own change:
    it stays, or is a conflict. Raises CannotUpdate, OriginInvalid, AnswersInvalid, TemplateInvalid."""
    then, parameters = template_then(origin), parameters_of(now)
    kept = {name: value for name, value in origin.answers.items() if name in now.about.parameters}
    given = checked(parameters, kept | dict(answers))
    try:
        before = named(filled(then, kept), workflow_id)
    except TemplateInvalid as error:
        raise OriginInvalid(error) from None
    after = named(filled(now, given), workflow_id)
    base, theirs = (tree_of(json.dumps(each.workflow)) for each in (before, after))
    ours = {key: value for key, value in tree_of(payload).items() if key != KEY}
    if not all(map(is_graph, (base, ours, theirs))):
        raise CannotUpdate("steps are matched by their ids, and some have none, or the same; make it anew")
    tree, conflicts = _resolved(base, ours, theirs, choices)
    mark = tree_of(json.dumps(msgspec.to_builtins(origin_for(origin.catalogue, now, given))))
    return Update(
        tree | {KEY: mark},
        after.workflow,
        given,
        difference(base, theirs),
        [each for each in difference(base, ours) if not _is_of_registering(each)],
        conflicts,
        [each for each in parameters if each.name not in then.about.parameters],
        unanswered(parameters, given),
        [name for name in then.about.parameters if name not in now.about.parameters],
        after.schedule if after.schedule != before.schedule else None,
    )


def _is_of_registering(change: Change) -> bool:
    """The cluster writes the versions of packages into it."""
    return change.of == "workflow" and change.kind == "added" and change.field.split(".")[0] == "packages"


def _resolved(base: Tree, ours: Tree, theirs: Tree, choices: Mapping[str, Side]) -> tuple[Tree, list[Choice]]:
    """A choice may bring conflicts of its own, such as with what reads a step that goes."""
    ours, settled = copy.deepcopy(ours), dict[str, Choice]()
    while True:
        tree, conflicts = merged(base, ours, theirs)
        left = [(_choice(each, choices), each) for each in conflicts]
        due = [pair for pair in left if pair[0].chosen == "template" and pair[0].key not in settled]
        if not due:
            break
        for choice, conflict in due:
            settled.setdefault(choice.key, choice)
            _give_way(ours, theirs, conflict)
    for conflict in conflicts:
        if not conflict.field and conflict.theirs is ABSENT and conflict.ours is not ABSENT:
            _drop_bypass(tree, conflict.step, keeper=ours)
    found = settled | {choice.key: choice for choice, _ in left if choice.key not in settled}
    for key in choices.keys() - found.keys() - {ALL}:
        raise CannotUpdate(f"there is no conflict {key[:200]}; there are: {', '.join(found) or 'none'}")
    return tree, list(found.values())


def _choice(conflict: Conflict, choices: Mapping[str, Side]) -> Choice:
    key = ".".join(filter(None, (conflict.step or "workflow", conflict.field)))
    why = re.sub(r"(?:^|(?<=, ))(?:ours|theirs)\b", lambda word: _WORDS[word[0]], conflict.why)
    return Choice(key, why, conflict.ours, conflict.theirs, choices.get(key, choices.get(ALL)))


def _give_way(ours: Tree, theirs: Tree, conflict: Conflict) -> None:
    """Changes `ours`."""
    id, field = conflict.step, conflict.field.removeprefix("order of ")
    if not id:
        _take_field(ours, theirs, field)
    elif field in ("inputs", "order of inputs") or _EDGE_FIELD in field:
        _take_edges(ours, theirs, id, ("target",))
    elif field == "outputs":
        _take_edges(ours, theirs, id, ("source",))
    elif field and id in steps_of(ours) and id in steps_of(theirs):
        _take_field(steps_of(ours)[id], steps_of(theirs)[id], field)
    else:
        _take_step(ours, theirs, id, with_edges=ABSENT in (conflict.ours, conflict.theirs))


def _take_field(ours: Tree, theirs: Tree, dotted: str) -> None:
    """Keys may have points in them."""
    for key in ours | theirs:
        if key == dotted:
            _take_key(ours, theirs, key)
            return
    for key in ours | theirs:
        if dotted.startswith(f"{key}."):
            if isinstance(ours.get(key), dict) and isinstance(theirs.get(key), dict):
                _take_field(ours[key], theirs[key], dotted[len(key) + 1 :])
            else:
                _take_key(ours, theirs, key)
            return


def _take_key(ours: Tree, theirs: Tree, key: str) -> None:
    if key in theirs:
        ours[key] = copy.deepcopy(theirs[key])
    else:
        del ours[key]


def _take_step(ours: Tree, theirs: Tree, id: str, *, with_edges: bool) -> None:
    steps = steps_of(ours)
    if id in steps or id in steps_of(theirs):
        _take_key(steps, steps_of(theirs), id)
    ours["nodes"] = list(steps.values())
    if with_edges:
        _take_edges(ours, theirs, id, ("source", "target"))
        _drop_bypass(ours, id, keeper=theirs)


def _drop_bypass(tree: Tree, id: str, *, keeper: Tree) -> None:
    """Who removed the step has joined its neighbours. As it stays, these edges go: they would feed a step twice."""
    kept = edges_of(keeper)
    before, behind = (
        {key.source for key in kept if key.target == id},
        {key.target for key in kept if key.source == id},
    )
    if before and behind:
        tree["edges"] = [
            edge
            for key, edge in edges_of(tree).items()
            if key in kept or key.source not in before or key.target not in behind
        ]


def _take_edges(ours: Tree, theirs: Tree, id: str, ends: tuple[str, ...]) -> None:
    """Theirs stand where they do there: the order of edges is that of a step's inputs."""
    own = {key: edge for key, edge in edges_of(ours).items() if all(edge[end] != id for end in ends)}
    edges = list(own.items())
    place = 0
    for key, edge in edges_of(theirs).items():
        if key in own:
            place = [each for each, _ in edges].index(key) + 1
        elif any(edge[end] == id for end in ends):
            edges.insert(place, (key, copy.deepcopy(edge)))
            place += 1
    ours["edges"] = [edge for _, edge in edges]
