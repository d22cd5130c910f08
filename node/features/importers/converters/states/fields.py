"""Lists the fields of each state type, and reads them with type checks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from node.features.importers.converters.report import NotImportable, Tree

_COMMON_FIELDS: Final = "Type Comment QueryLanguage"
_DATA_FLOW_FIELDS: Final = f"{_COMMON_FIELDS} InputPath OutputPath Output Assign"
_WORK_FIELDS: Final = f"{_DATA_FLOW_FIELDS} Next End Parameters ResultSelector ResultPath Retry Catch"
FIELDS: Final[Mapping[str, frozenset[str]]] = {
    kind: frozenset(names.split())
    for kind, names in {
        "Pass": f"{_DATA_FLOW_FIELDS} Next End Parameters Result ResultPath",
        "Choice": f"{_DATA_FLOW_FIELDS} Choices Default",
        "Wait": f"{_DATA_FLOW_FIELDS} Next End Seconds SecondsPath Timestamp TimestampPath",
        "Succeed": f"{_COMMON_FIELDS} InputPath OutputPath Output",
        "Fail": f"{_COMMON_FIELDS} Error ErrorPath Cause CausePath",
        "Parallel": f"{_WORK_FIELDS} Arguments Branches",
        "Task": f"{_WORK_FIELDS} Arguments Resource Credentials TimeoutSeconds TimeoutSecondsPath HeartbeatSeconds "
        "HeartbeatSecondsPath",
        "Map": f"{_WORK_FIELDS} Iterator ItemProcessor Items ItemsPath "
        "ItemSelector ItemReader ItemBatcher ResultWriter "
        "Label MaxConcurrency MaxConcurrencyPath ToleratedFailureCount ToleratedFailureCountPath "
        "ToleratedFailurePercentage ToleratedFailurePercentagePath",
    }.items()
}
_JSONATA_ONLY: Final = frozenset({"Output", "Arguments", "Items"})
_JSONPATH_ONLY: Final = frozenset({"Parameters", "Result", "ResultSelector"})
_KINDS: Final = {str: "a text", dict: "an object", list: "an array", int: "an integer", float: "a number"}


class UnsupportedStatesSyntaxError(Exception):
    """A path or an intrinsic function cannot be converted. The message is a sentence for the import report."""


def invalid(where: str, what: str) -> NotImportable:
    return NotImportable(f"{where}: {what}. Step Functions would also reject it; fix the definition.")


def describe_state(name: str) -> str:
    return f"the state {name[:80]!r}"


def field(where: str, tree: Tree, name: str, kind: type, default: Any = ...) -> Any:
    """Return a field of the type `kind`, or raise `NotImportable`.

    The field is required unless there is a default. Numbers must not be negative.
    """
    if name not in tree:
        if default is ...:
            raise invalid(where, f"{name} is missing")
        return default
    value: Any = tree[name]
    if kind is int and type(value) is float and value.is_integer():
        value = int(value)
    if type(value) is not kind and not (kind is float and type(value) is int):
        raise invalid(where, f"{name} must be {_KINDS[kind]}")
    if isinstance(value, (int, float)) and not 0 <= value < 1e15:
        raise invalid(where, f"{name} is out of range")
    return value


def objects(where: str, tree: Tree, name: str) -> list[Tree]:
    """Return a field that must be an array of objects, or an empty list if it is absent."""
    found: list[Tree] = field(where, tree, name, list, [])
    if not all(type(each) is dict for each in found):
        raise invalid(where, f"each element of {name} must be an object")
    return found


def is_jsonata(where: str, tree: Tree, *, otherwise: bool) -> bool:
    language = field(where, tree, "QueryLanguage", str, "JSONata" if otherwise else "JSONPath")
    if language not in ("JSONata", "JSONPath"):
        raise invalid(where, "QueryLanguage must be JSONPath or JSONata")
    return bool(language == "JSONata")


def check_language(where: str, tree: Tree, *, is_jsonata: bool) -> None:
    """Reject fields of the other query language, which would otherwise be silently ignored."""
    for name in tree:
        if (name in _JSONPATH_ONLY or name.endswith("Path")) if is_jsonata else name in _JSONATA_ONLY:
            raise invalid(
                where, f"{name[:80]} is not a valid field with {'JSONata' if is_jsonata else 'JSONPath'}"
            )


def successors_of(name: str, state: Tree) -> list[str]:
    """Return the names of the states that can follow this one."""
    where = describe_state(name)
    kind = field(where, state, "Type", str)
    if kind not in FIELDS:
        raise invalid(where, f"Type must be one of {', '.join(FIELDS)}")
    if kind in ("Succeed", "Fail"):
        return []
    if kind == "Choice":
        rules = objects(where, state, "Choices")
        if not rules:
            raise invalid(where, "Choices must have at least one rule")
        default = [field(where, state, "Default", str)] if "Default" in state else []
        return [field(where, rule, "Next", str) for rule in rules] + default
    if (state.get("End") is True) == ("Next" in state):
        raise invalid(where, 'it must have either Next or "End": true')
    catchers = objects(where, state, "Catch") if "Catch" in FIELDS[kind] else []
    return [field(where, each, "Next", str) for each in (*([state] if "Next" in state else []), *catchers)]


def without_credentials(state: Tree) -> Tree:
    """Return the state for `_source`, without its IAM role and its nested states, which have their own steps."""
    return {
        name: value
        for name, value in state.items()
        if name not in ("Credentials", "Branches", "Iterator", "ItemProcessor")
    }
