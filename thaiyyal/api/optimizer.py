"""What the history says could be better, and trying it: `client.optimizing`.

    found = await client.optimizing.look("order")
    await client.optimizing.try_out("order", [each["number"] for each in found["suggestions"][:2]])
    await client.optimizing.what_if("order", workers=6, rate=2)

Answers are the objects of the HTTP API. A number stands for one change, and is never given to another.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.analytics.queries import JsonObject, query_tables
from thaiyyal.api.executions.starts import Payload, parse_payload

_ANALYSIS_TIMEOUT_S: Final = 310.0  # a node gives up waiting after 300 s


class ExperimentOptions(TypedDict, total=False):
    """As those of `ReleaseCalls.release`; `steps` are 5, 25 and 100 % where none are given."""

    steps: Sequence[float] | None
    every_s: float | None
    min: int | None
    by_key: str | None


class OptimizerCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def suggestions(self, workflow_id: str) -> JsonObject:
        """What the last look has found, what is being tried, and the `outcomes` of earlier ones."""
        return await self._call("GET", _path(workflow_id))

    async def look(self, workflow_id: str) -> JsonObject:
        """The same, after the rules have looked at once."""
        return cast(
            JsonObject,
            await self._connection.call("POST", _path(workflow_id, "look"), answer_s=_ANALYSIS_TIMEOUT_S),
        )

    async def suggestion(self, workflow_id: str, number: int) -> JsonObject:
        """One, with the definition `before` and `after` it."""
        return await self._call("GET", _path(workflow_id, number))

    async def plan(
        self, workflow_id: str, numbers: Sequence[int], **terms: Unpack[ExperimentOptions]
    ) -> JsonObject:
        """What `try_out` would do, and how long that `takes_s`; nothing is changed."""
        body = _without_none(numbers=list(numbers), **terms)
        return await query_tables(self._connection, "POST", _path(workflow_id, "plan"), {}, body)

    async def try_out(
        self,
        workflow_id: str,
        numbers: Sequence[int],
        *,
        reason: str = "",
        **terms: Unpack[ExperimentOptions],
    ) -> JsonObject:
        """Begins a release of them, which is turned back unless they keep their promises. Two that touch one step are
        tried one after the other."""
        body = _without_none(numbers=list(numbers), reason=reason, **terms)
        return await query_tables(self._connection, "POST", _path(workflow_id, "try"), {}, body)

    async def decline(self, workflow_id: str, number: int, *, reason: str = "") -> JsonObject:
        """It comes back only when its evidence has doubled."""
        body = _without_none(reason=reason)
        return await self._call("POST", _path(workflow_id, number, "decline"), body)

    async def set_auto(self, workflow_id: str, on: bool) -> JsonObject:
        """Whether the cluster tries by itself what cannot change a result. `conflict` for a workflow kept in Git."""
        return await self._call("PUT", _path(workflow_id, "auto"), {"on": on})

    async def what_if(
        self,
        workflow_id: str,
        *,
        workers: int | None = None,
        slots: int | None = None,
        rate: float | None = None,
        workflow: Payload | None = None,
        suggestion: int | None = None,
        last_s: float | None = None,
    ) -> JsonObject:
        """The executions of the last week again, on paper: with so many `workers` of so many `slots`, `rate` times as
        many starts, and another definition or that of a `suggestion`. `prediction` is None where nothing can be
        promised, and `text` says why."""
        body = _without_none(workers=workers, slots=slots, rate=rate, suggestion=suggestion, last_s=last_s)
        if workflow is not None:
            body["workflow"] = parse_payload(workflow)
        path = f"/v1/workflows/{quote(workflow_id, safe='')}/what-if"
        return await query_tables(self._connection, "POST", path, {}, body)

    async def _call(self, method: str, path: str, body: Any = None) -> JsonObject:
        return cast(JsonObject, await self._connection.call(method, path, body=body))


class SyncOptimizer:
    """The methods of `Optimizing`, blocking."""

    def __init__(self, calls: OptimizerCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def suggestions(self, workflow_id: str) -> JsonObject:
        """See Optimizing.suggestions."""
        return cast(JsonObject, self._wait(self._calls.suggestions(workflow_id)))

    def look(self, workflow_id: str) -> JsonObject:
        """See Optimizing.look."""
        return cast(JsonObject, self._wait(self._calls.look(workflow_id)))

    def suggestion(self, workflow_id: str, number: int) -> JsonObject:
        """See Optimizing.suggestion."""
        return cast(JsonObject, self._wait(self._calls.suggestion(workflow_id, number)))

    def plan(self, workflow_id: str, numbers: Sequence[int], **options: Any) -> JsonObject:
        """See Optimizing.plan."""
        return cast(JsonObject, self._wait(self._calls.plan(workflow_id, numbers, **options)))

    def try_out(self, workflow_id: str, numbers: Sequence[int], **options: Any) -> JsonObject:
        """See Optimizing.try_out."""
        return cast(JsonObject, self._wait(self._calls.try_out(workflow_id, numbers, **options)))

    def decline(self, workflow_id: str, number: int, **options: Any) -> JsonObject:
        """See Optimizing.decline."""
        return cast(JsonObject, self._wait(self._calls.decline(workflow_id, number, **options)))

    def set_auto(self, workflow_id: str, on: bool) -> JsonObject:
        """See Optimizing.set_auto."""
        return cast(JsonObject, self._wait(self._calls.set_auto(workflow_id, on)))

    def what_if(self, workflow_id: str, **options: Any) -> JsonObject:
        """See Optimizing.what_if."""
        return cast(JsonObject, self._wait(self._calls.what_if(workflow_id, **options)))


def _path(workflow_id: str, *below: str | int) -> str:
    parts = (workflow_id, "suggestions", *below)
    return "/v1/workflows/" + "/".join([quote(str(part), safe="") for part in parts])


def _without_none(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}
