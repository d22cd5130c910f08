"""Stand-ins for packages that are gone, with which the definition of an ended execution can still be read."""

from __future__ import annotations

from workflow.level2.scope import ExpressionError
from workflow.level2.templates import compile_template
from workflow.messages import ControlPlan
from workflow.packages.described import Package, Schema, StepDescribed
from workflow.packages.pins import Packages
from workflow.versions.meaning import parsed


def stand_ins_for(definition: bytes, control: ControlPlan) -> Packages:
    """Their steps take any fields, and count as bringing values in. A text that is no template was Code."""
    tree = parsed(definition)
    nodes = tree["nodes"] if control.level > 1 else ()  # level 1 has neither tasks nor templates
    data_of = {node["id"]: node.get("data") or {} for node in nodes}
    steps: dict[str, dict[str, StepDescribed]] = {pin: {} for pin in control.packages}
    for segment in control.segments:
        if segment.package:
            last = segment.steps[-1]
            name, data = control.step_types[last], data_of.get(control.step_ids[last], {})
            if name == "task":
                name, data = data["step"], data.get("args")
            else:
                data = {field: value for field, value in data.items() if field != "label"}
            empty = StepDescribed(effect="read", schema={"additionalProperties": True})
            _note_code(steps[segment.package].setdefault(name, empty).schema, data or {})
    return {
        pin: Package(name=pin.partition("==")[0], version=pin.partition("==")[2], steps=own)
        for pin, own in steps.items()
    }


def _note_code(schema: Schema, value: object) -> None:
    if isinstance(value, dict):
        schema["additionalProperties"] = True
        for name, item in value.items():
            _note_code(schema.setdefault("properties", {}).setdefault(name, {}), item)
    elif isinstance(value, list):
        for item in value:
            _note_code(schema.setdefault("items", {}), item)
    elif type(value) is str:
        try:
            compile_template(value)
        except ExpressionError:
            schema["x-code"] = True
