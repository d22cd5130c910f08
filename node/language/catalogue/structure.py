"""Descriptions of the keys of a workflow, a step, an edge and an input declaration."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

WORKFLOW: Final[Mapping[str, str]] = {
    "language": "The language version. Use 2 for new workflows.",
    "workflow_id": "The name of the workflow. It is recorded with each execution.",
    "inputs": "The inputs that the workflow accepts, by name. Steps read them as `inputs.NAME`.",
    "policy": "The workflow's concurrency limit, rate limit and node placement.",
    "subject": "The data subject of an execution: one or more expressions of `inputs`. Used to find a person's data.",
    "facts": "Named values that analytics stores for each execution: expressions of `inputs`, `node.ID` and `output`.",
    "packages": "The version of each package that the steps use. An omitted package uses its newest version.",
    "nodes": "The steps.",
    "edges": "The connections between steps.",
}
STEP: Final[Mapping[str, str]] = {
    "id": "The step's unique ID. Expressions read its result as `node.ID`.",
    "type": "A built-in or custom step type (see GET /v1/step-types). If omitted, it is inferred from `data`.",
    "data": "The step's settings, which depend on its type.",
    "policy": "The step's retries, limits and queue.",
    "class": (
        "The data classes that the step adds to its result. With `none`, the result has no class, whatever the step "
        "reads."
    ),
    "subject": (
        "For a `for_each` step, the data subject of each element: one or more expressions of "
        "`item` and `index`."
    ),
}
EDGE: Final[Mapping[str, str]] = {
    "id": "Used only by editors.",
    "source": "The ID of the step where the edge starts.",
    "target": "The ID of the step where the edge ends.",
    "sourceHandle": "The port of the source step. In language version 2, every step has `error` and `always`.",
    "condition": "An old name for `sourceHandle`.",
    "targetHandle": "Used only by editors.",
}
DECLARED_FIELD: Final[Mapping[str, str]] = {
    "type": "The type of the value. Use `bytes` for a file.",
    "required": "Whether the input must be provided if it has no default.",
    "default": "The value to use if the input is not provided.",
    "title": "The label that forms show instead of the input's name.",
    "description": "The help text that forms show below the field.",
    "label": "An old name for `title`.",
    "choices": "The allowed values.",
    "format": "The format of a string: multiline text, a date, or a date and time.",
    "class": "One or more data classes, such as `personal`. The value is masked for users who may not read them.",
}
