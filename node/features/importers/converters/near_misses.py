"""Names the missing parts of a JSON or YAML file that almost has the format of a supported engine."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from node.features.importers.converters.engines import ENGINES

_STATE_TYPES: Final = ("Pass", "Task", "Choice", "Wait", "Succeed", "Fail", "Parallel", "Map")
_N8N_TYPES: Final = ("n8n-nodes-", "@n8n/")


def missing_parts(parsed: Any, engine: str | None) -> str:
    """Return an error message that names what is missing, or an empty string. `engine` limits it to one format."""
    for name, check in _CHECKS.items():
        if engine in (None, name) and (problem := check(parsed)):
            return f"it looks like a file from {ENGINES[name]}, but {problem}"
    return ""


def _serverless(parsed: Any) -> str:
    if not isinstance(parsed, dict):
        return ""
    document = parsed.get("document")
    if isinstance(parsed.get("do"), list) and not isinstance(document, dict):
        return "`document` is missing: add an object with `dsl` and `name`"
    if isinstance(document, dict) and {"dsl", "namespace"} & document.keys() and "do" not in parsed:
        return "`do` is missing: add the list of tasks at the top level"
    return ""


def _states(parsed: Any) -> str:
    if not isinstance(parsed, dict):
        return ""
    missing = [key for key in ("StartAt", "States") if key not in parsed]
    if not missing:
        return ""
    inner = _objects(list(parsed.values()))
    if "stateMachineArn" in parsed or any("StartAt" in each for each in inner):
        return f"{_are_missing(missing)} at the top level: import only the definition"
    has_states = any(each.get("Type") in _STATE_TYPES for each in (parsed, *inner))
    if has_states or len(missing) == 1 or "startAt" in parsed:
        return f'{_are_missing(missing)}: write {{"StartAt": "NAME", "States": {{"NAME": …}}}}'
    return ""


def _n8n(parsed: Any) -> str:
    def are_nodes(value: Any) -> bool:
        return any(str(each.get("type")).startswith(_N8N_TYPES) for each in _objects(value))

    advice = "download the whole workflow from n8n"
    if are_nodes(parsed) or are_nodes([parsed]):
        return f"{_are_missing(['nodes', 'connections'])} around the nodes: {advice}"
    if not isinstance(parsed, dict):
        return ""
    nodes = parsed.get("nodes")
    if isinstance(parsed.get("connections"), dict) and not isinstance(nodes, list):
        return f"the array `nodes` is missing: {advice}"
    if (
        are_nodes(nodes)
        and "connections" not in parsed
        and not any("typeVersion" in each for each in _objects(nodes))
    ):
        return f"`connections` is missing: {advice}"
    return ""


def _node_red(parsed: Any) -> str:
    advice = "export the flow from Node-RED again"
    nodes: Any = parsed.get("flows") if isinstance(parsed, dict) else parsed
    if any("wires" in each for each in _objects(nodes)):
        for number, node in enumerate(nodes, 1):
            if missing := [key for key in ("id", "type") if not isinstance(node, dict) or key not in node]:
                return f"{_are_missing(missing)} in entry {number}: {advice}"
    elif isinstance(parsed, dict) and any(
        "wires" in each for each in (parsed, *_objects(parsed.get("nodes")))
    ):
        return f"the array of nodes is missing at the top level: {advice}"
    return ""


def _objects(value: Any) -> list[dict[str, Any]]:
    return [each for each in value if isinstance(each, dict)] if isinstance(value, list) else []


def _are_missing(keys: list[str]) -> str:
    names = " and ".join(f"`{key}`" for key in keys)
    return f"{names} {'are' if len(keys) > 1 else 'is'} missing"


_CHECKS: Final[dict[str, Callable[[Any], str]]] = {
    "serverless": _serverless,
    "states": _states,
    "n8n": _n8n,
    "node_red": _node_red,
}
