"""The `set_tags` step, which changes the tags of its execution, and the rules for tags that the coordinator shares."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.language.steps.base import RunState, Services, Step, StepFailed, Suspend
from node.language.v2.expressions.operators import scalar_text
from node.language.values import Value

SET_TAGS: Final = "set_tags"
"""The step type, and the kind of its wait."""
TEST_RUN_TAG: Final = "trial"
"""The tag of a test run. Its value is the id of the tested step, or `*` for the whole workflow."""

tags_max: Final = 32
"""The maximum number of tags of an execution."""
tag_name_chars_max: Final = 100
"""The maximum length of a tag's name."""
tag_value_chars_max: Final = 500
"""The maximum length of a tag's value."""


def why_tags_invalid(changes: Value) -> str:
    """Return why a step cannot make these changes, or "" if it can. A null value removes its tag."""
    if type(changes) is not dict:
        return "tags must be an object"
    for name, value in changes.items():
        if not 0 < len(name) <= tag_name_chars_max:
            return f"a tag's name must have 1 to {tag_name_chars_max} characters"
        if name == TEST_RUN_TAG:
            return f"the tag {name!r} is reserved for test runs; choose another name"
        if value is not None and type(value) is not str:
            return f"the tag {name!r} must be a string, a number, a boolean, or null to remove it"
        if value is not None and len(value) > tag_value_chars_max:
            return f"the tag {name!r} has {len(value)} characters (limit: {tag_value_chars_max})"
    return ""


def classified_tags_message(classes: Sequence[str]) -> str:
    """Return the error for tags that are computed from classified data."""
    return (
        f"tags are stored in plain text, so they cannot read data classified as {', '.join(classes)}. If the tags "
        'reveal none of it, set "class": "none" on the step'
    )


def _changes_of(step: Step) -> dict[str, Value]:
    given = (step.data or {})["tags"]
    changes = {
        name: scalar_text(value) if type(value) in (float, bool) else value for name, value in given.items()
    }
    if problem := why_tags_invalid(changes):
        raise StepFailed(f"{SET_TAGS}: {problem}", code="invalid_data", retryable=False)
    return changes


def wait_set_tags(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Suspend:
    """Send the changes to the coordinator, which responds immediately."""
    return Suspend(SET_TAGS, data=_changes_of(step))


def run_set_tags(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the changes, and pass on the first input as `value`."""
    return {"tags": _changes_of(step), "value": inputs[0] if inputs else None}
