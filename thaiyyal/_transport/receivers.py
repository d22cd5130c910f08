"""Converts inputs and signals for the workflow that receives them. JSON data is sent as it is, without a lookup."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.values import for_receiver, is_json
from thaiyyal.errors import ApiError


class Receivers:
    """Looks up the annotations of workflows and executions, once for each."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection
        self._found: dict[tuple[str, str, object], Any] = {}

    async def inputs(self, start: Mapping[str, Any], origin: str = "") -> Any:
        """Return the converted inputs of the body of a start, or of a fork of the execution `origin`."""
        inputs = start.get("inputs")
        if is_json(inputs):
            return inputs
        if not isinstance(inputs, Mapping):
            raise ValueError("inputs: pass a dict with one entry for each input")
        if isinstance(definition := start.get("workflow"), Mapping):
            types = definition.get("types")
            versions = [types.get("python", {}) if isinstance(types, Mapping) else {}]
        else:
            kind, id = ("executions", origin) if origin else ("workflows", start.get("workflow_id") or "")
            versions = (await self._look_up(kind, id, start.get("version")))["versions"]
        return {name: _for_all(versions, each, name, None) for name, each in inputs.items()}

    async def payload(
        self, execution_id: str, signal: str, payload: Any, start: Mapping[str, Any] | None
    ) -> Any:
        """Return the converted payload of a signal. With `start`, a new execution may get it."""
        if is_json(payload):
            return payload
        found = await self._look_up("executions", execution_id, None)
        if start is not None and found["has_ended"]:
            found = await self._look_up("workflows", execution_id.partition("/")[0], start.get("version"))
        return _for_all(found["versions"], payload, "payload", signal)

    async def result(self, execution_id: str, value: Any, name: str = "") -> Any:
        """Return a supplied result as plain data if a graph gets it. A function restores it by annotation."""
        if is_json(value) or any((await self._look_up("executions", execution_id, None))["versions"]):
            return value
        return for_receiver({}, value, name, None)

    async def _look_up(self, kind: str, id: str, version: object) -> Any:
        if kind == "workflows" and "@" in id:
            id, _, version = id.partition("@")
        if (key := (kind, id, version)) not in self._found:
            path, query = f"/v1/{kind}/{quote(id, safe='')}/annotations", {"version": str(version)}
            try:
                self._found[key] = await self._connection.call("GET", path, query=query if version else None)
            except ApiError as error:
                # The request itself reports a missing receiver. A node without this route has no annotations.
                if error.status != 404:
                    raise
                self._found[key] = {"versions": [], "has_ended": True}
        return self._found[key]


def _for_all(versions: Sequence[Mapping[str, Any]], value: Any, name: str, signal: str | None) -> Any:
    """Return the form of a value that suits every version. A canary release has two."""
    first, *others = [for_receiver(each, value, name, signal) for each in versions or [{}]]
    if any(each != first for each in others):
        raise ValueError(
            f"{name}: the two versions of the canary release need this value in different forms; "
            "pass `version`, or send JSON data"
        )
    return first
