"""Which values of a workflow are about people, and where they go: `client.marks`.

await client.marks.put("order", subjects=["context.email"], inputs={"iban": "payment"})
hosts = (await client.marks.way("order")).hosts
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any, TypeVar, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.workflows.names import VersionPin

T = TypeVar("T")
DataClassesByName = Mapping[str, str | Sequence[str]]
_SAMPLE_IDS_MAX = 20


@dataclass(frozen=True, slots=True)
class Classification:
    """What is kept beside a workflow: classes by input and by step. `warnings`: what the marks do not do."""

    workflow: str
    subjects: Sequence[str]
    inputs: Mapping[str, Sequence[str]]
    steps: Mapping[str, Sequence[str]]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlowStep:
    """`classes`: of its result; `seen`: of all that it gets to see; `brings`: what comes in with it; `subjects`: of
    the items of a loop."""

    id: str
    type: str
    classes: Sequence[str]
    seen: Sequence[str]
    brings: Sequence[str]
    lets_go: bool
    subjects: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlowExit:
    """Where classes leave a workflow. `kind`: http, client, python, sub_workflow or cache; `to` may be `computed`."""

    step: str
    kind: str
    to: str
    classes: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlow:
    """`classes` and `hosts` count sub-workflows in. `sub_workflows`: by step, None where it cannot be followed."""

    workflow: str
    version: int
    classes: Sequence[str]
    subjects: Sequence[str]
    inputs: Mapping[str, Sequence[str]]
    steps: Sequence[DataFlowStep]
    state: Sequence[str]
    exits: Sequence[DataFlowExit]
    hosts: Mapping[str, Sequence[str]]
    sub_workflows: Mapping[str, DataFlow | None]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class ReencryptionResult:
    """Counts of executions; `…_ids` and `failures` name the first ones. Of those `sealed`, `past_time` have a class
    that has had its time, and `without_subject` name somebody who cannot be told. `later`: they, or those that started
    them, have not ended. `payloads_staying`: old big values that others need."""

    sealed: int = 0
    unchanged: int = 0
    past_time: int = 0
    without_subject: int = 0
    without_subject_ids: Sequence[str] = ()
    later: int = 0
    later_ids: Sequence[str] = ()
    failed: int = 0
    failures: Mapping[str, str] = field(default_factory=dict)
    payloads_staying: int = 0


class ClassificationCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self,
        workflow: str,
        *,
        subjects: Sequence[str] = (),
        inputs: DataClassesByName | None = None,
        steps: DataClassesByName | None = None,
    ) -> Classification:
        """In the place of those kept before. They count for executions that start afterwards."""
        listed = [subjects] if isinstance(subjects, str) else list(subjects)
        body = {"subjects": listed, "inputs": dict(inputs or {}), "steps": dict(steps or {})}
        return _parse_dataclass(
            Classification, await self._connection.call("PUT", _path(workflow), body=body)
        )

    async def get(self, workflow: str) -> Classification:
        """`not_found` where none are kept."""
        return _parse_dataclass(Classification, await self._connection.call("GET", _path(workflow)))

    async def remove(self, workflow: str) -> None:
        """What is sealed stays so. `not_found` where none are kept."""
        await self._connection.call("DELETE", _path(workflow))

    async def way(self, workflow: str, *, version: VersionPin = None) -> DataFlow:
        """Of a registered workflow, by its own marks and the kept ones."""
        query = {} if version is None else {"version": str(version)}
        return _parse_data_flow(
            await self._connection.call("GET", f"/v1/workflows/{quote(workflow, safe='')}/data", query=query)
        )

    async def reseal(
        self,
        workflow: str,
        *,
        dry_run: bool = False,
        on_page: Callable[[ReencryptionResult], None] | None = None,
    ) -> ReencryptionResult:
        """Seal the ended executions that lack today's marks; `on_page` is told the counts so far. It may be repeated.
        Their old values and log lines leave the disks with `client.erasure.scrub()`."""
        total, body = ReencryptionResult(), {"dry_run": dry_run, "cursor": None}
        while True:
            page = await self._connection.call("POST", f"{_path(workflow)}/reseal", body=body, answer_s=120.0)
            total = ReencryptionResult(
                **{
                    each.name: _accumulate(getattr(total, each.name), page[each.name])
                    for each in fields(total)
                }
            )
            if page["cursor"] is None:
                return total
            body["cursor"] = page["cursor"]
            if on_page is not None:
                on_page(total)


class SyncClassification:
    """`SyncClient.marks`: the methods of `MarkCalls`, blocking."""

    def __init__(self, calls: ClassificationCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def put(
        self,
        workflow: str,
        *,
        subjects: Sequence[str] = (),
        inputs: DataClassesByName | None = None,
        steps: DataClassesByName | None = None,
    ) -> Classification:
        """See MarkCalls.put."""
        return cast(
            Classification,
            self._wait(self._calls.put(workflow, subjects=subjects, inputs=inputs, steps=steps)),
        )

    def get(self, workflow: str) -> Classification:
        """See MarkCalls.get."""
        return cast(Classification, self._wait(self._calls.get(workflow)))

    def remove(self, workflow: str) -> None:
        """See MarkCalls.remove."""
        self._wait(self._calls.remove(workflow))

    def way(self, workflow: str, *, version: VersionPin = None) -> DataFlow:
        """See MarkCalls.way."""
        return cast(DataFlow, self._wait(self._calls.way(workflow, version=version)))

    def reseal(
        self,
        workflow: str,
        *,
        dry_run: bool = False,
        on_page: Callable[[ReencryptionResult], None] | None = None,
    ) -> ReencryptionResult:
        """See MarkCalls.reseal."""
        return cast(
            ReencryptionResult, self._wait(self._calls.reseal(workflow, dry_run=dry_run, on_page=on_page))
        )


def _accumulate(total: Any, more: Any) -> Any:
    if isinstance(more, dict):
        return dict([*total.items(), *more.items()][:_SAMPLE_IDS_MAX])
    return (*total, *more)[:_SAMPLE_IDS_MAX] if isinstance(more, list) else total + more


def _path(workflow: str) -> str:
    return f"/v1/data/marks/{quote(workflow, safe='')}"


def _parse_dataclass(kind: type[T], response: Mapping[str, Any]) -> T:
    """A newer node may tell more."""
    return kind(**{each.name: response[each.name] for each in fields(cast(Any, kind))})


def _parse_data_flow(response: Mapping[str, Any]) -> DataFlow:
    inner = {
        "steps": [_parse_dataclass(DataFlowStep, each) for each in response["steps"]],
        "exits": [_parse_dataclass(DataFlowExit, each) for each in response["exits"]],
        "sub_workflows": {
            step: each and _parse_data_flow(each) for step, each in response["sub_workflows"].items()
        },
    }
    return _parse_dataclass(DataFlow, {**response, **inner})
