"""Converts Serverless Workflow 1.0 files. Their expressions remain jq.

Start with `tasks.py`, which converts task lists. `task_builder.py` adds the steps of one task, and `paths.py` branches
and merges the control flow.
"""

from __future__ import annotations

import json
from typing import Any, Final

from node.features.importers.converters.builder import ImportBuilder
from node.features.importers.converters.report import ImportResult, NotImportable, Tree, Verdict
from node.features.importers.converters.serverless.paths import DONE, END, NO_CONTEXT, FlowCursor, PathBuilder
from node.features.importers.converters.serverless.syntax import (
    UnsupportedTaskError,
    escape_pointer,
    fields_of,
    kind_of,
    seconds_of,
    tasks_within,
)
from node.features.importers.converters.serverless.task_builder import EnclosingScope, ServerlessTaskBuilder
from node.features.importers.converters.serverless.tasks import TaskListConverter

_KEYS: Final = ("document", "input", "use", "do", "timeout", "output", "schedule", "evaluate")
_INLINED_SECTIONS: Final = ("authentications", "errors", "retries", "timeouts")
_TYPES: Final = {"integer": "number"} | {
    each: each for each in ("string", "number", "boolean", "array", "object")
}
_UNREACHED: Final = "Nothing leads to it, so it is omitted."


def recognises(parsed: Any) -> bool:
    """Return whether the file is a Serverless Workflow. Versions before 1.0 match too, to get a specific error."""
    return isinstance(parsed, dict) and (
        (isinstance(parsed.get("document"), dict) and ("dsl" in parsed["document"] or "do" in parsed))
        or _is_older(parsed)
    )


def _is_older(parsed: Tree) -> bool:
    return "specVersion" in parsed or (isinstance(parsed.get("states"), list) and "start" in parsed)


def imported(parsed: Any, name: str) -> ImportResult:
    """Convert a parsed Serverless Workflow file. Raises `NotImportable`."""
    document = _document(parsed)
    builder = ImportBuilder("serverless")
    about = {"name": document.get("title"), "description": document.get("summary")}
    flow = builder.workflow(
        document.get("name") or name, **{key: text for key, text in about.items() if isinstance(text, str)}
    )
    schedule = parsed.get("schedule")
    given = "[inputs.event]" if isinstance(schedule, dict) and "on" in schedule else "inputs"
    if given == "inputs" and (declared := _input_declarations(parsed)):
        flow.tree["inputs"] = declared
    tasks = TaskListConverter(parsed, PathBuilder(flow, has_context='"export":' in json.dumps(parsed)), given)
    try:
        _add_steps(tasks, parsed, _extensions(tasks, parsed, FlowCursor("", "", given, NO_CONTEXT)))
        _report_settings(tasks, parsed)
    except UnsupportedTaskError as why:
        raise NotImportable(f"the workflow cannot be read. {why}") from None
    in_order = [pointer for _, pointer, _ in tasks_within({"do": parsed["do"]}, "")]
    positions = {pointer: place for place, pointer in enumerate(in_order)}
    pointers = sorted(
        tasks.reported, key=lambda each: positions.get(each.removesuffix("/timeout"), len(positions))
    )
    builder.imported.constructs += [tasks.reported[pointer] for pointer in pointers]
    return builder.imported


def _document(parsed: Any) -> Tree:
    if isinstance(parsed, dict) and _is_older(parsed):
        raise NotImportable(
            "it is Serverless Workflow 0.8 or older (with `states`), a different language from 1.0: rewrite "
            "it with `document` and `do`"
        )
    if not recognises(parsed) or "do" not in parsed:
        raise NotImportable("it is not Serverless Workflow 1.0, which has `document` and `do`")
    document: Tree = parsed["document"]
    if not str(document.get("dsl", "1")).startswith("1"):
        raise NotImportable(
            f"it uses version {str(document['dsl'])[:20]} of Serverless Workflow; only 1.0 is supported"
        )
    evaluate = parsed.get("evaluate")
    if isinstance(evaluate, dict) and evaluate.get("language", "jq") != "jq":
        raise NotImportable(f"its expressions are in {str(evaluate['language'])[:20]}; only jq is supported")
    return document


def _input_declarations(parsed: Tree) -> Tree:
    """Declare the fields of the input schema as inputs, for use in forms. A step validates the full schema."""
    schema: Any = parsed
    for key in ("input", "schema", "document"):
        schema = schema.get(key) if isinstance(schema, dict) else None
    if not isinstance(schema, dict) or not isinstance(schema.get("properties"), dict):
        return {}
    required = schema["required"] if isinstance(schema.get("required"), list) else []
    return {
        name: {"type": _TYPES.get(str(field.get("type")), "any"), "required": name in required}
        | {key: field[key][:200] for key in ("title", "description") if isinstance(field.get(key), str)}
        for name, field in schema["properties"].items()
        if isinstance(field, dict)
    }


def _extensions(tasks: TaskListConverter, parsed: Tree, cursor: FlowCursor) -> FlowCursor:
    """Add a placeholder for each extension. An extension can replace any task, so nothing may run without it."""
    listed = fields_of(parsed.get("use"), "use").get("extensions") or []
    for index, entry in enumerate(listed if isinstance(listed, list) else [listed]):
        for name, extension in fields_of(entry, "extensions").items():
            why = (
                "Running tasks before or after all tasks of a kind is not supported: add its tasks where "
                "they are needed."
            )
            pointer = f"/use/extensions/{index}/{escape_pointer(name)}"
            cursor = tasks.add_placeholder(
                name, pointer, fields_of(extension, name), cursor, why, "extension"
            )
    return cursor


def _add_steps(tasks: TaskListConverter, parsed: Tree, cursor: FlowCursor) -> None:
    paths = tasks.file.paths
    root = ServerlessTaskBuilder(
        tasks.file,
        "",
        "",
        {key: parsed[key] for key in ("input", "output") if key in parsed},
        cursor,
        EnclosingScope(),
    )

    def part(key: str, add: Any) -> None:
        nodes, before = paths.flow.tree["nodes"], root.cursor
        count, root.notes = len(nodes), []
        try:
            with paths.flow.transaction():
                add()
        except UnsupportedTaskError as why:
            returns = f"the workflow's {key}, checked and transformed as `{key}` specifies"
            root.cursor = tasks.add_placeholder(
                key, f"/{key}", {key: parsed[key]}, before, str(why), "setting", returns
            )
            return
        if key in parsed:
            steps = [step["id"] for step in nodes[count:]]
            tasks.report(
                f"/{key}",
                key,
                "setting",
                "different" if root.notes else "same",
                " ".join(root.notes),
                steps,
            )

    part("input", root.process_input)
    outcomes = tasks.convert_list(parsed["do"], "/do", root.cursor, EnclosingScope())
    root.cursor = paths.merge([*outcomes.get(DONE, ()), *outcomes.get(END, ())], "end")
    part("output", root.process_output)
    paths.add_value(root.cursor, "output", root.cursor.data)


def _report_settings(tasks: TaskListConverter, parsed: Tree) -> None:
    def report(pointer: str, name: str, kind: str, verdict: Verdict, how: str = "") -> None:
        if pointer not in tasks.reported:
            tasks.report(pointer, name, kind, verdict, how, [])

    def left_out(value: Any, pointer: str) -> None:
        for name, place, task in tasks_within(value, pointer):
            report(place, name, kind_of(task), "different", _UNREACHED)

    left_out({"do": parsed["do"]}, "")
    for section, entries in fields_of(parsed.get("use"), "use").items():
        if section == "functions":
            for name, function in fields_of(entries, section).items():
                pointer = f"/use/functions/{escape_pointer(name)}"
                report(pointer, name, kind_of(fields_of(function, name)), "different", _UNREACHED)
                left_out(function, pointer)
        elif section in _INLINED_SECTIONS:
            for name in fields_of(entries, section):
                report(f"/use/{section}/{escape_pointer(name)}", name, f"use {section}", "same")
        elif section == "secrets" and isinstance(entries, list):
            for name in map(str, entries):
                how = "Each of its fields that a request reads becomes a separate secret."
                report(f"/use/secrets/{escape_pointer(name)}", name, "use secrets", "different", how)
        elif section != "extensions":
            report(f"/use/{section}", section, "use", "not_carried_over", "It is not supported.")
    for key in parsed:
        if key in ("timeout", "schedule", "evaluate") or key not in _KEYS:
            try:
                report(f"/{key}", key, "setting", *_setting(tasks, key, parsed[key]))
            except UnsupportedTaskError as why:
                report(f"/{key}", key, "setting", "not_carried_over", str(why))


def _setting(tasks: TaskListConverter, key: str, value: Any) -> tuple[Verdict, str]:
    if key == "timeout":
        raise UnsupportedTaskError("Workflows have no time limit of their own, so this one runs without one.")
    if key == "evaluate":
        is_loose = fields_of(value, key).get("mode") == "loose"
        return (
            ("different", "In values, only the expressions inside `${ }` are evaluated.")
            if is_loose
            else ("same", "")
        )
    if key != "schedule":
        raise UnsupportedTaskError("Version 1.0 has no such key.")
    flow = tasks.file.paths.flow
    flow.builder.require(flow.schedule(_schedule(fields_of(value, key, ("cron", "every", "on")))))
    return (
        "different",
        "The schedule is stored separately from its workflow, and has no effect until you create it.",
    )


def _schedule(given: Tree) -> Tree:
    if len(given) != 1:
        raise UnsupportedTaskError("A schedule must have exactly one of `cron`, `every` and `on`.")
    if "cron" in given:
        if not isinstance(given["cron"], str) or len(given["cron"].split()) not in (1, 5):
            raise UnsupportedTaskError("Its `cron` does not have the required five fields.")
        return {"when": {"cron": given["cron"]}}
    if "every" in given:
        seconds = seconds_of(given["every"])
        if not seconds or seconds % 60:
            raise UnsupportedTaskError("Its `every` is not a whole number of minutes.")
        return {"when": {"every": f"{seconds / 60:.0f}m"}}
    one = fields_of(fields_of(given["on"], "on", ("one",)).get("one"), "one", ("with",))
    attributes = fields_of(one.get("with"), "with", ("type", "source"))
    if "type" not in attributes or not all(
        isinstance(each, str) and "${" not in each for each in attributes.values()
    ):
        raise UnsupportedTaskError("A schedule can only wait for events with a literal `type` and `source`.")
    when = {"event" if key == "type" else key: each for key, each in attributes.items()}
    return {"when": when, "inputs": {"event": "{{ schedule.event }}"}}
