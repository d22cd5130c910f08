"""Reads the data classification of a whole editor workflow.

The definition of a test run has the classification only of the steps that it runs.
"""

from __future__ import annotations

from typing import Any

from node.features.editor.test_runs.planning.editor_workflow import EditorStep, EditorWorkflow
from node.language.classification.declarations import (
    PERSONAL,
    ClassificationReader,
    built_in_of,
    with_personal,
)
from node.language.definition import LoadError
from node.language.messages import WorkflowClassification


def editor_classification(workflow: EditorWorkflow) -> WorkflowClassification | None:
    """Return the workflow's classification, or None if it has none.

    Raises `LoadError` for an invalid tag, because the test run would otherwise store the tagged data unencrypted.
    """
    if workflow.language_version == 1:
        return None
    reader, declared = ClassificationReader(), workflow.tree.get("inputs")
    subjects = reader.subjects("subject", workflow.tree.get("subject"), ("inputs",))
    inputs, steps = {}, {}
    for name, spec in declared.items() if isinstance(declared, dict) else ():
        if isinstance(spec, dict) and spec.get("class") is not None:
            reader.record_definite_tag(f"inputs.{name}.class")
            inputs[name] = reader.classes(f"inputs.{name}.class", spec["class"]) or ()
    for step in workflow.steps.values():
        classes = reader.classes(f"nodes[{step.index}].class", step.node.get("class"))
        if reader.subjects(f"nodes[{step.index}].subject", item_subject(step), ("item", "index")):
            classes = classes or PERSONAL
        if classes:
            steps[step.id] = classes
    # other names may be editor keys or the tenant's data classes; steps that run still carry them
    if not reader.has_definite_tags:
        steps = built_in_of(steps)
    elif reader.problems:
        raise LoadError(f"{reader.problems[0].path}: {reader.problems[0].message}", reader.problems)
    classification = WorkflowClassification(subjects, with_personal(inputs, subjects), steps)
    return None if classification == WorkflowClassification() else classification


def item_subject(step: EditorStep) -> Any:
    """Return the raw `subject` of a `for_each` step, or None for other steps."""
    return (step.data.get("subject") or step.node.get("subject")) if step.type == "for_each" else None
