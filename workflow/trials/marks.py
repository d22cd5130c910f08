"""What a drawing marks. The definition of a trial has that only of the steps which run."""

from __future__ import annotations

from typing import Any

from workflow.classes.written import PERSONAL, MarkReader, built_in_of, with_personal
from workflow.definition import LoadError
from workflow.messages import Marks
from workflow.trials.drawing import Drawing, Drawn


def drawn_marks(drawing: Drawing) -> Marks | None:
    """Raises LoadError for a mark that cannot be read: a trial would keep in clear what it is meant for."""
    if drawing.level == 1:
        return None
    reader, declared = MarkReader(), drawing.tree.get("inputs")
    subjects = reader.subjects("subject", drawing.tree.get("subject"), ("inputs",))
    inputs, steps = {}, {}
    for name, spec in declared.items() if isinstance(declared, dict) else ():
        if isinstance(spec, dict) and spec.get("class") is not None:
            reader.surely_marks(f"inputs.{name}.class")
            inputs[name] = reader.classes(f"inputs.{name}.class", spec["class"]) or ()
    for step in drawing.steps.values():
        classes = reader.classes(f"nodes[{step.index}].class", step.node.get("class"))
        if reader.subjects(f"nodes[{step.index}].subject", item_subject(step), ("item", "index")):
            classes = classes or PERSONAL
        if classes:
            steps[step.id] = classes
    if not reader.is_sure:  # others are an editor's keys, or the tenant's classes: steps that run keep those
        steps = built_in_of(steps)
    elif reader.problems:
        raise LoadError(f"{reader.problems[0].path}: {reader.problems[0].message}", reader.problems)
    marks = Marks(subjects, with_personal(inputs, subjects), steps)
    return None if marks == Marks() else marks


def item_subject(step: Drawn) -> Any:
    """As it is written at a loop."""
    return (step.data.get("subject") or step.node.get("subject")) if step.type == "for_each" else None
