"""Descriptions of the keys of a workflow, a step, an edge and an input declaration."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

WORKFLOW: Final[Mapping[str, str]] = {
    "language": "The level of the language. Write new workflows at level 2.",
    "workflow_id": "A name of your own, which its executions carry.",
    "inputs": "What a start is asked for, by name. Steps read it as `inputs.NAME`.",
    "policy": "How many executions run at once, how often one begins, and on which nodes.",
    "subject": "Whom an execution is about: an expression of `inputs`, or several. Their data is found by it.",
    "facts": "Figures that analytics keeps of each execution, by name: expressions of `inputs`, `node.ID`, `output`.",
    "packages": "The version of each package that its steps are of. One that is left out becomes the newest.",
    "nodes": "The steps.",
    "edges": "What leads from one step to the next.",
}
STEP: Final[Mapping[str, str]] = {
    "id": "Its name, which no other step has. Expressions read its result as `node.ID`.",
    "type": "A built-in type or one of the node's own (GET /v1/step-types). Without it the data tells.",
    "data": "The fields of its type.",
    "policy": "Its retries, limits and queue.",
    "class": "The classes of data that it brings in. With `none` its result has no class, whatever it reads.",
    "subject": "Of a `for_each`, whom each element is about: an expression of `item` and `index`, or several.",
}
EDGE: Final[Mapping[str, str]] = {
    "id": "An editor's own.",
    "source": "The id of the step that it leaves.",
    "target": "The id of the step that it leads to.",
    "sourceHandle": "The port at which it leaves. At level 2 every step has the port `error`.",
    "condition": "An old name of `sourceHandle`.",
    "targetHandle": "An editor's own.",
}
DECLARED_FIELD: Final[Mapping[str, str]] = {
    "type": "The kind of its value; `bytes` is a file.",
    "required": "Whether it has to be given, unless it has a default.",
    "default": "Its value when none is given.",
    "title": "What forms show in place of its name.",
    "description": "What forms show below it.",
    "label": "An old name of `title`.",
    "choices": "The values that it may have.",
    "format": "Of a text: several lines, a date, or a date with a time.",
    "class": "Its class of data, such as `personal`, or several: who may not read these sees a mask.",
}
