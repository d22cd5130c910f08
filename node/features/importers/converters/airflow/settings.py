"""Converts a DAG's parameters, schedule and other settings."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from node.features.importers.converters.airflow.constant_folding import NotConstantError, ZonedDateTime
from node.features.importers.converters.airflow.dates import interval_start
from node.features.importers.converters.airflow.model import Dag, UnresolvedValue
from node.features.importers.converters.airflow.versions import Version
from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.report import Tree
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.time_zones import zone_of

VALUES_MAX: Final = 10_000
"""The maximum number of values in one constant, which may contain the same list many times."""
DISPLAY_OPTIONS: Final = frozenset(
    {
        "doc",
        "doc_md",
        "doc_rst",
        "doc_json",
        "doc_yaml",
        "owner",
        "owner_links",
        "tags",
        "description",
        "start_date",
    }
    | {"dag_display_name", "task_display_name", "default_view", "orientation", "ui_color", "ui_fgcolor"}
)
"""Options that do not affect a run."""

_SCHEDULES: Final = ("schedule", "schedule_interval", "timetable")
_READ_ELSEWHERE: Final = frozenset({"default_args", "params", "catchup", "max_active_runs", *_SCHEDULES})
_DEFAULT_ACTIVE_RUNS: Final = 16
_PRESETS: Final = {
    "@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *",
    "@quarterly": "0 0 1 */3 *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
}  # fmt: skip
_CRON: Final = re.compile(r"[\w*/,#-]{1,170}( +[\w*/,#-]{1,100}){4}", re.ASCII)
_TYPES: Final = {
    str: "string",
    bool: "boolean",
    int: "number",
    float: "number",
    list: "array",
    dict: "object",
}


def to_json_value(value: Any, other: Any = None) -> Any:
    """Convert the value to JSON, or raise `NotConstantError`.

    If `other` is given, it is applied to each string and to each value that is not a JSON constant.
    """
    left = VALUES_MAX

    def convert(each: Any, depth: int) -> Any:
        nonlocal left
        left -= 1 + (len(each) // 100 if isinstance(each, str) else 0)
        if left < 0 or depth > 50 or (isinstance(each, (int, float)) and not abs(each) < 1e300):
            raise NotConstantError
        if isinstance(each, (list, tuple)) and not isinstance(each, ZonedDateTime):
            return [convert(part, depth + 1) for part in each]
        if isinstance(each, dict) and "**" not in each:
            return {str(key): convert(part, depth + 1) for key, part in each.items()}
        if each is None or isinstance(each, (int, float)) or (isinstance(each, str) and other is None):
            return each
        if other is None:
            raise NotConstantError
        return other(each)

    return convert(value, 0)


def json_constants(values: Mapping[str, Any]) -> Tree:
    """Return the values that are JSON constants, and leave out the others."""
    found = {}
    for name, value in values.items():
        with suppress(NotConstantError):
            found[name] = to_json_value(value)
    return found


def seconds_of(value: Any) -> float | None:
    if isinstance(value, timedelta):
        value = value.total_seconds()
    return value if type(value) in (int, float) and 0 <= value <= 366 * 86_400 else None


def unsupported_options(options: Mapping[str, Any], read: frozenset[str]) -> list[str]:
    """Return the names of the options that are enabled but have no equivalent."""
    return [
        name
        for name, value in options.items()
        if name not in read | DISPLAY_OPTIONS and value not in (None, False, [], {})
    ]


def convert_settings(flow: FlowBuilder, dag: Dag, version: Version) -> None:
    _parameters(flow, dag)
    _schedule(flow, dag, version)
    if type(active_runs_max := dag.options.get("max_active_runs")) is int and 0 < active_runs_max <= 10_000:
        flow.tree["policy"] = {"concurrency": {"max": active_runs_max, "on_full": "queue"}}
        flow.report("max_active_runs", "setting", "same")
    elif active_runs_max is not None:
        flow.report(
            "max_active_runs",
            "setting",
            "not_carried_over",
            "Its value cannot be determined without running the file.",
        )
    for name in unsupported_options(dag.options, _READ_ELSEWHERE):
        flow.report(name, "setting", "not_carried_over", "Workflows have no equivalent setting.")


def parameter_defaults(dag: Dag) -> dict[str, Any]:
    return {name: schema.get("default") for name, schema in _parameter_schemas(dag).items()}


def _parameter_schemas(dag: Dag) -> dict[str, dict[str, Any]]:
    given = dag.options.get("params")
    schemas = {}
    for name, value in ((given if isinstance(given, dict) else {}) | dag.parameters).items():
        schema: dict[str, Any] = {"default": value}
        if isinstance(value, UnresolvedValue) and value.last == "Param" and value.arguments is not None:
            schema = dict(zip(("default", "description"), value.arguments, strict=False)) | value.options
        schemas[str(name)] = schema
    return schemas


def _parameters(flow: FlowBuilder, dag: Dag) -> None:
    if not isinstance(dag.options.get("params") or {}, dict):
        flow.report(
            "params", "setting", "not_carried_over", "They cannot be determined without running the file."
        )
    for name, schema in _parameter_schemas(dag).items():
        declared, dropped = _input_declaration(schema)
        flow.tree.setdefault("inputs", {})[name] = declared
        how = f"The input does not include the parameter's {', '.join(dropped)[:200]}." if dropped else ""
        flow.report(name, "parameter", "different" if dropped else "same", how)


def _input_declaration(schema: dict[str, Any]) -> tuple[Tree, list[str]]:
    """Return the input declaration for a parameter, and the schema keys that it does not preserve."""
    kind = schema.pop("type", None)
    declared: Tree = {
        "type": "number" if kind == "integer" else kind if kind in list(_TYPES.values()) else "any"
    }
    dropped = ["type"] if kind is not None and kind != declared["type"] else []
    try:
        default = to_json_value(schema.pop("default", None))
        if default is not None:
            declared["default"] = default
            if _TYPES[type(default)] != declared["type"]:
                declared["type"] = "any"
    except NotConstantError:
        dropped.append("default")
    if "default" not in declared and (declared["type"] != "any" or "default" in dropped):
        declared["required"] = True
    for key in ("title", "description"):
        if isinstance(schema.get(key), str):
            declared[key] = schema.pop(key)[:200]
    choices = schema.get("enum")
    are_texts = (
        isinstance(choices, list)
        and 0 < len(choices) <= 1000
        and all(type(each) is str and each for each in choices)
    )
    if (
        choices
        and are_texts
        and declared["type"] == "string"
        and declared.get("default", choices[0]) in choices
    ):
        declared["choices"] = list(dict.fromkeys(schema.pop("enum")))
    return declared, dropped + [key for key in schema if key not in ("section", "description_md")]


def _schedule(flow: FlowBuilder, dag: Dag, version: Version) -> None:
    names = [name for name in _SCHEDULES if name in dag.options]
    given = next((dag.options[name] for name in names if dag.options[name] is not None), None)
    is_default = not names and version == 2 and "**" not in dag.options
    if is_default:
        given = timedelta(days=1)
    elif not names and version != 3:
        how = (
            "The DAG has no schedule, so nothing starts the workflow, as in Airflow 3. Airflow 2 runs such "
            "a DAG daily: if you used that version, create a daily schedule."
        )
        flow.report("schedule", "setting", "different", how)
    if given is None:
        return
    defaults = dag.options.get("default_args")
    start = dag.options.get("start_date", defaults.get("start_date") if isinstance(defaults, dict) else None)
    when, differences = _when(given, start)
    if when is None:
        flow.report("schedule", "setting", "not_carried_over", differences[0])
        return
    if is_default:
        differences.insert(0, "The DAG has no schedule, so it gets the daily default schedule of Airflow 2.")
    if dag.options.get("catchup", version == 2):
        differences.append(
            "Airflow catches up on past runs of this DAG: use `schedules backfills create` for that."
        )
    if "cron" in when and isinstance(start, ZonedDateTime) and start.local.date() > datetime.now(UTC).date():
        differences.append(f"The schedule does not wait for start_date: create it on {start.local.date()}.")
    inputs = _date_inputs(given, when, version, differences)
    active_runs_max = dag.options.get("max_active_runs")
    definition = {
        "when": when,
        "inputs": inputs,
        "concurrency": {
            "max": active_runs_max
            if type(active_runs_max) is int and 0 < active_runs_max <= 1000
            else _DEFAULT_ACTIVE_RUNS,
            "on_full": "queue",
        },
    }
    flow.builder.require(flow.schedule(definition))
    flow.report("schedule", "setting", "different" if differences else "same", " ".join(differences))


def _date_inputs(given: Any, when: Tree, version: Version, differences: list[str]) -> Tree:
    """Return the dates that the schedule passes to each run, and append any differences from Airflow."""
    is_timetable = isinstance(given, UnresolvedValue)
    start = interval_start(when)
    inputs = {
        "logical_date": f"{{{{ {start or 'schedule.previous'} }}}}",
        "data_interval_end": "{{ schedule.time }}",
    }
    if "DataInterval" in given.last if is_timetable else version == 2:
        return inputs
    if version is None and not is_timetable:
        differences.append(
            "The file does not show its Airflow version, so logical_date and `ds` are the scheduled time, as in "
            "Airflow 3. In Airflow 2 they are one interval earlier, and past runs are caught up by default. For the "
            f"dates of Airflow 2, set the schedule's inputs to {json.dumps(inputs)}."
        )
    return {"logical_date": "{{ schedule.time }}"}


def _when(given: Any, start: Any) -> tuple[Tree | None, list[str]]:
    """Return the schedule's `when` and its differences from Airflow, or None and the reason it is unsupported."""
    differences = []
    zone = start.zone if isinstance(start, ZonedDateTime) else "UTC"
    if isinstance(start, UnresolvedValue):
        differences.append(
            "Its start_date cannot be determined without running the file, so times are in UTC."
        )
    if isinstance(given, UnresolvedValue) and re.fullmatch(
        "(Cron|Delta)(Trigger|DataInterval)Timetable", given.last
    ):
        zone = given.options.get("timezone", zone)
        if others := given.options.keys() - {"cron", "delta", "timezone"}:
            differences.append(f"These timetable options are omitted: {', '.join(sorted(others))[:200]}.")
        given = (given.arguments or [given.options.get("cron", given.options.get("delta"))])[0]
    try:
        zone_of(zone if isinstance(zone, str) else "")
    except ExpressionError:
        zone = "UTC"
        differences.append("Its time zone is unknown, so times are in UTC.")
    if isinstance(given, str) and _CRON.fullmatch(cron := _PRESETS.get(given, given.strip())):
        return {"cron": cron, "zone": zone}, differences
    seconds = seconds_of(given) if isinstance(given, timedelta) else None
    if seconds and seconds % 60 == 0:
        every = next(
            f"{math.floor(seconds / each)}{unit}"
            for unit, each in (("d", 86_400), ("h", 3600), ("m", 60))
            if seconds % each == 0
        )
        begin = (
            {"from": start.local.isoformat(timespec="minutes")} if isinstance(start, ZonedDateTime) else {}
        )
        differences.append("Its intervals count from start_date, or else from when the schedule is created.")
        return {"every": every, **begin, "zone": zone}, differences
    if given == "@once":
        return None, ["It runs once: start it with `thaiyyal-node run`."]
    return None, [
        "It is neither a cron expression nor an interval of whole minutes; for assets, see the `after` and "
        "`event` options of schedules."
    ]
