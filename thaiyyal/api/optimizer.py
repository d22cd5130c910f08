"""`client.optimizer`: optimizer suggestions, experiments and simulations.

    found = await client.optimizer.analyze("order")
    await client.optimizer.start_experiment("order", [each["number"] for each in found["suggestions"][:2]])
    await client.optimizer.what_if("order", workers=6, rate=2)

Results are the JSON objects of the HTTP API. A suggestion's number identifies one change, and is never reused.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypedDict, Unpack
from urllib.parse import quote

from thaiyyal._generated.optimizer import OptimizerRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.analytics.queries import JsonObject, query_tables
from thaiyyal.api.executions.starts import Payload, parse_payload


class ExperimentOptions(TypedDict, total=False):
    """The canary options of an experiment, as in `ReleaseCalls.release`. `steps` defaults to 5, 25 and 100%."""

    steps: Sequence[float] | None
    every_s: float | None
    min: int | None
    by_key: str | None


class OptimizerCalls(OptimizerRequests):
    """The methods of `client.optimizer`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def plan(
        self, workflow_id: str, numbers: Sequence[int], **terms: Unpack[ExperimentOptions]
    ) -> JsonObject:
        """Report what `start_experiment` would do and how long it would take (`takes_s`). Nothing changes."""
        body = _without_none(numbers=list(numbers), **terms)
        return await query_tables(self._connection, "POST", _path(workflow_id, "plan"), {}, body)

    async def start_experiment(
        self,
        workflow_id: str,
        numbers: Sequence[int],
        *,
        reason: str = "",
        **terms: Unpack[ExperimentOptions],
    ) -> JsonObject:
        """Start an experiment that applies these suggestions in a canary release.

        The release is rolled back unless it delivers the predicted gains. Suggestions that change the same step are
        tested one after the other.
        """
        body = _without_none(numbers=list(numbers), reason=reason, **terms)
        return await query_tables(self._connection, "POST", _path(workflow_id, "try"), {}, body)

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
        """Simulate the last week's executions under different conditions.

        You can change the number of `workers` and their `slots`, multiply the starts by `rate`, and use another
        `workflow` definition or that of a `suggestion`. If no reliable prediction is possible, `prediction` is None and
        `text` says why.
        """
        body = _without_none(workers=workers, slots=slots, rate=rate, suggestion=suggestion, last_s=last_s)
        if workflow is not None:
            body["workflow"] = parse_payload(workflow)
        path = f"/v1/workflows/{quote(workflow_id, safe='')}/what-if"
        return await query_tables(self._connection, "POST", path, {}, body)


def _path(workflow_id: str, *below: str | int) -> str:
    parts = (workflow_id, "suggestions", *below)
    return "/v1/workflows/" + "/".join([quote(str(part), safe="") for part in parts])


def _without_none(**fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}
