"""Updates a workflow by a three-way merge of the old template, the new template and the workflow.

The merge (node/language/versions/three_way_merge.py) takes the user's side of every conflict. Where the user chooses
the template's side, that value is copied to the user's side and the merge is repeated.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

import msgspec

from node.features.templates.format.origin import (
    KEY,
    OriginInvalid,
    TemplateOrigin,
    base_template,
    build_origin,
    with_workflow_id,
)
from node.features.templates.format.parameters import (
    TemplateParameter,
    fill_template,
    missing_parameters,
    parameters_of,
    validate_answers,
)
from node.features.templates.format.template import Template, TemplateInvalid, Tree
from node.language.errors import WorkflowError
from node.language.versions.difference import (
    ABSENT,
    DefinitionChange,
    diff_definitions,
    edges_of,
    is_graph,
    steps_of,
)
from node.language.versions.layout import parse_tree
from node.language.versions.three_way_merge import MergeConflict, merge_definitions

Side = Literal["mine", "template"]
ALL: Final = "*"
"""The key in `choices` that applies to every conflict without a choice of its own."""
_EDGE_FIELD: Final = " of the edge from "
_SIDE_LABELS: Final = {"ours": "you", "theirs": "the template"}


class TemplateUpdateError(WorkflowError):
    """The workflow cannot be updated. The message gives the reason and the remedy."""


class UpdateConflict(NamedTuple):
    """A merge conflict and its resolution.

    `key` is `STEP`, `STEP.FIELD` or `workflow.FIELD`. `chosen` is None until the user picks a side.
    """

    key: str
    why: str
    mine: Any
    template: Any
    chosen: Side | None


class TemplateUpdate(NamedTuple):
    """The result of merging a newer template into a workflow.

    Merged numbers are `SourceNumber` (layout.py). `workflow` has the user's side of unresolved conflicts. `plain`
    is the new template with the answers filled in. `schedule` is the template's suggested schedule, if it has changed.
    """

    workflow: Tree
    plain: Tree
    answers: Tree
    template_changes: list[DefinitionChange]
    user_changes: list[DefinitionChange]
    conflicts: list[UpdateConflict]
    added: list[TemplateParameter]
    unanswered: list[TemplateParameter]
    vanished: list[str]
    schedule: Tree | None


def merge_template_update(
    payload: str,
    workflow_id: str,
    origin: TemplateOrigin,
    new_template: Template,
    answers: Mapping[str, Any],
    choices: Mapping[str, Side],
) -> TemplateUpdate:
    """Merge a newer template into the workflow in `payload`.

    `answers` override the stored answers. The answer to a removed parameter counts as the user's own edit, so it either
    stays or causes a conflict.

    Raises `TemplateUpdateError`, `OriginInvalid`, `AnswersInvalid` or `TemplateInvalid`.
    """
    old_template, parameters = base_template(origin), parameters_of(new_template)
    retained_answers = {
        name: value for name, value in origin.answers.items() if name in new_template.about.parameters
    }
    given = validate_answers(parameters, retained_answers | dict(answers))
    try:
        before = with_workflow_id(fill_template(old_template, retained_answers), workflow_id)
    except TemplateInvalid as error:
        raise OriginInvalid(error) from None
    after = with_workflow_id(fill_template(new_template, given), workflow_id)
    base, theirs = (parse_tree(json.dumps(each.workflow)) for each in (before, after))
    ours = {key: value for key, value in parse_tree(payload).items() if key != KEY}
    if not all(map(is_graph, (base, ours, theirs))):
        raise TemplateUpdateError(
            "steps are matched by id, but some ids are missing or duplicated; create the workflow from the "
            "template again"
        )
    tree, conflicts = _merge_with_choices(base, ours, theirs, choices)
    new_origin = parse_tree(
        json.dumps(msgspec.to_builtins(build_origin(origin.catalogue, new_template, given)))
    )
    return TemplateUpdate(
        tree | {KEY: new_origin},
        after.workflow,
        given,
        diff_definitions(base, theirs),
        [each for each in diff_definitions(base, ours) if not _is_added_by_registration(each)],
        conflicts,
        [each for each in parameters if each.name not in old_template.about.parameters],
        missing_parameters(parameters, given),
        [name for name in old_template.about.parameters if name not in new_template.about.parameters],
        after.schedule if after.schedule != before.schedule else None,
    )


def _is_added_by_registration(change: DefinitionChange) -> bool:
    """Return whether the change is a package version that the cluster pinned at registration."""
    return change.of == "workflow" and change.kind == "added" and change.field.split(".")[0] == "packages"


def _merge_with_choices(
    base: Tree, ours: Tree, theirs: Tree, choices: Mapping[str, Side]
) -> tuple[Tree, list[UpdateConflict]]:
    """Merge repeatedly until all choices are applied, and return the result and the conflicts.

    A choice can cause new conflicts, for example when it removes a step that another step reads.
    """
    ours, settled = copy.deepcopy(ours), dict[str, UpdateConflict]()
    while True:
        tree, conflicts = merge_definitions(base, ours, theirs)
        left = [(_describe_conflict(each, choices), each) for each in conflicts]
        due = [pair for pair in left if pair[0].chosen == "template" and pair[0].key not in settled]
        if not due:
            break
        for choice, conflict in due:
            settled.setdefault(choice.key, choice)
            _accept_theirs(ours, theirs, conflict)
    for conflict in conflicts:
        if not conflict.field and conflict.theirs is ABSENT and conflict.ours is not ABSENT:
            _drop_bypass(tree, conflict.step, reference=ours)
    found = settled | {choice.key: choice for choice, _ in left if choice.key not in settled}
    for key in choices.keys() - found.keys() - {ALL}:
        raise TemplateUpdateError(
            f"unknown conflict {key[:200]}; the conflicts are: {', '.join(found) or 'none'}"
        )
    return tree, list(found.values())


def _describe_conflict(conflict: MergeConflict, choices: Mapping[str, Side]) -> UpdateConflict:
    key = ".".join(filter(None, (conflict.step or "workflow", conflict.field)))
    why = re.sub(r"(?:^|(?<=, ))(?:ours|theirs)\b", lambda word: _SIDE_LABELS[word[0]], conflict.why)
    return UpdateConflict(key, why, conflict.ours, conflict.theirs, choices.get(key, choices.get(ALL)))


def _accept_theirs(ours: Tree, theirs: Tree, conflict: MergeConflict) -> None:
    """Resolve a conflict in the template's favour by modifying `ours` in place."""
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
    """Copy the field at a dotted path from `theirs` to `ours`. Keys may contain dots."""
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
        _drop_bypass(ours, id, reference=theirs)


def _drop_bypass(tree: Tree, id: str, *, reference: Tree) -> None:
    """Remove the edges that bypass a step which one side deleted but the merge retains.

    The side that deleted the step connected its neighbours directly. Those edges would now feed a step twice.
    """
    reference_edges = edges_of(reference)
    upstream, downstream = (
        {key.source for key in reference_edges if key.target == id},
        {key.target for key in reference_edges if key.source == id},
    )
    if upstream and downstream:
        tree["edges"] = [
            edge
            for key, edge in edges_of(tree).items()
            if key in reference_edges or key.source not in upstream or key.target not in downstream
        ]


def _take_edges(ours: Tree, theirs: Tree, id: str, ends: tuple[str, ...]) -> None:
    """Replace the step's edges with those of `theirs`, in the same positions.

    The positions matter because the order of edges determines the order of a step's inputs.
    """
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
