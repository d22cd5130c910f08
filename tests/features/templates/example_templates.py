"""Small templates for the tests of `use` and `update`."""

from __future__ import annotations

import copy
import json
from itertools import pairwise
from pathlib import Path
from typing import Any

from node.features.templates.format.template import Template, read_template

Folder = dict[str, Any]
"""The files of a template, parsed, by their paths."""


def chain(*steps: dict[str, Any], **more: Any) -> dict[str, Any]:
    """A workflow in which each step feeds the next."""
    edges = [{"source": one["id"], "target": other["id"]} for one, other in pairwise(steps)]
    return {"language": 2, "nodes": list(steps), "edges": edges, **more}


def set_step(id: str, **values: Any) -> dict[str, Any]:
    return {"id": id, "type": "set", "data": {"values": values}}


def step_of(workflow: dict[str, Any], id: str) -> dict[str, Any]:
    return next(each for each in workflow["nodes"] if each["id"] == id)


def values_of(workflow: dict[str, Any], id: str) -> dict[str, Any]:
    values: dict[str, Any] = step_of(workflow, id)["data"]["values"]
    return values


def greeting() -> Folder:
    """Return a template that has no requirements."""
    return {
        "workflow.json": chain(
            set_step("words", word="Hello", mark="!", unit="kg"),
            set_step("line", text="{{ input.word }} {{ inputs.who }}{{ input.mark }}", times=1),
            inputs={"who": {"type": "string", "default": "world"}},
        ),
        "template.json": {
            "title": "Greet somebody",
            "parameters": {
                "word": {"at": "words.values.word", "type": "string", "title": "Word"},
                "times": {"at": "line.values.times", "type": "integer", "minimum": 1},
                "when": {"at": "schedule.when.cron", "type": "string"},
            },
            "schedule": {"when": {"cron": "0 2 1 1 *"}},
        },
        "samples/ann.json": {"inputs": {"who": "Ann"}, "expect": {"text": "Hello Ann!"}},
    }


def written(folder: Folder) -> dict[str, bytes]:
    return {path: json.dumps(each).encode() for path, each in folder.items()}


def template_of(folder: Folder) -> Template:
    return read_template("greeting", written(copy.deepcopy(folder)))


def put(catalogue: Path, name: str, folder: Folder) -> None:
    for path, content in written(folder).items():
        (catalogue / name / path).parent.mkdir(parents=True, exist_ok=True)
        (catalogue / name / path).write_bytes(content)
