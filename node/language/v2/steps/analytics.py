"""The `analytics` step, which queries the tables of finished executions through its node.

Values are never interpolated into the SQL. It accepts no templates, and `params` are bound parameters.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.v2.expressions.operators import kind_name
from node.language.v2.shapes import has_template
from node.language.values import INTEGER_EXACT_MAX, Value, from_json

ANALYTICS: Final = "analytics"
sql_chars_max: Final = 65_536
params_max: Final = 100
PARAM_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,63}")
_INT64_MAX: Final = 2**63 - 1


def is_analytics_step(step: Step, language_version: int) -> bool:
    """Return whether this is the built-in `analytics` step, not a custom step with the same name."""
    return step.type == ANALYTICS and language_version > 1 and not step.overrides_builtin


def check_analytics_data(data: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """See `StepShape.check`."""
    sql, params = data.get("sql"), data.get("params")
    if type(sql) is str and len(sql) > sql_chars_max:
        yield "sql", f"has {len(sql)} characters (limit: {sql_chars_max})"
    if isinstance(params, dict):
        try:
            _parameters({name: None if has_template(value) else value for name, value in params.items()})
        except ValueError as error:
            yield "params", str(error)


async def run_analytics(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run the query and return `{rows, columns, complete_until, gaps}`, with each row as an object.

    The result also has `withheld` if any values were withheld.
    """
    data = step.data or {}
    try:
        params = _parameters(data.get("params") or {})
    except ValueError as error:
        raise StepFailed(f"analytics: params: {error}", code="invalid_data", retryable=False) from None
    if services.ask_tables is None:
        text = (
            "analytics: this step needs a cluster, which stores the tables of finished executions; start a node, and "
            "run the workflow there without --local"
        )
        raise StepFailed(text, code="needs_node", retryable=False)
    request = {"sql": data.get("sql") or "", "query": data.get("query") or "", "params": params}
    response = await services.ask_tables(step.id, request)
    names = [column["name"] for column in response["columns"]]
    if duplicates := [name for name, count in Counter(names).items() if count > 1]:
        text = (
            f"analytics: two columns are named {duplicates[0][:100]!r}, but each row becomes an object; rename one "
            "with AS"
        )
        raise StepFailed(text, code="query_invalid", retryable=False)
    rows = [dict(zip(names, map(from_json, row), strict=True)) for row in response["rows"]]
    result = {"rows": rows, **{key: response[key] for key in ("columns", "complete_until", "gaps")}}
    return result | ({"withheld": from_json(response["withheld"])} if response.get("withheld") else {})


def _parameters(given: Mapping[str, Value]) -> dict[str, Any]:
    """Convert query parameters to JSON values. Raises `ValueError`, whose message never contains a value."""
    if len(given) > params_max:
        raise ValueError(f"there are {len(given)} parameters (limit: {params_max}); an array counts as one")
    found: dict[str, Any] = {}
    for name, value in given.items():
        if not PARAM_NAME.fullmatch(name):
            raise ValueError(
                "a name must have up to 64 characters from A-Z, a-z, 0-9 and _, and must not start with a digit or $"
            )
        found[name] = [_cell(name, each) for each in value] if isinstance(value, list) else _cell(name, value)
    return found


def _cell(name: str, value: Value) -> Any:
    if value is None or type(value) in (str, bool):
        return value
    if type(value) is datetime:
        return value.isoformat()
    if type(value) is float and math.isfinite(value):  # LIMIT and INTERVAL need integers.
        return int(value) if value.is_integer() and abs(value) <= INTEGER_EXACT_MAX else value
    if isinstance(value, int) and abs(value) <= _INT64_MAX:
        return int(value)
    what = "a number that does not fit in 64 bits" if isinstance(value, int | float) else kind_name(value)
    raise ValueError(f"{name} must be a string, a number, true, false, null or an array of these; got {what}")
