"""Which values of a workflow are about people, and where they go: `client.marks`.

await client.marks.put("order", subjects=["context.email"], inputs={"iban": "payment"})
hosts = (await client.marks.way("order")).hosts
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, TypeVar, cast
from urllib.parse import quote

from thaiyyal.connection import Connection

T = TypeVar("T")
ByName = Mapping[str, str | Sequence[str]]


@dataclass(frozen=True, slots=True)
class Marks:
    """What is kept beside a workflow: classes by input and by step. `warnings`: what the marks do not do."""

    workflow: str
    subjects: Sequence[str]
    inputs: Mapping[str, Sequence[str]]
    steps: Mapping[str, Sequence[str]]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class WayStep:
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
class WayExit:
    """Where classes leave a workflow. `kind`: http, client, python, sub_workflow or cache; `to` may be `computed`."""

    step: str
    kind: str
    to: str
    classes: Sequence[str]


@dataclass(frozen=True, slots=True)
class Way:
    """`classes` and `hosts` count sub-workflows in. `sub_workflows`: by step, None where it cannot be followed."""

    workflow: str
    version: int
    classes: Sequence[str]
    subjects: Sequence[str]
    inputs: Mapping[str, Sequence[str]]
    steps: Sequence[WayStep]
    state: Sequence[str]
    exits: Sequence[WayExit]
    hosts: Mapping[str, Sequence[str]]
    sub_workflows: Mapping[str, Way | None]
    warnings: Sequence[str]


class MarkCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def put(
        self,
        workflow: str,
        *,
        subjects: Sequence[str] = (),
        inputs: ByName | None = None,
        steps: ByName | None = None,
    ) -> Marks:
        """In the place of those kept before. They count for executions that start afterwards."""
        listed = [subjects] if isinstance(subjects, str) else list(subjects)
        body = {"subjects": listed, "inputs": dict(inputs or {}), "steps": dict(steps or {})}
        return _made(Marks, await self._connection.call("PUT", _path(workflow), body=body))

    async def get(self, workflow: str) -> Marks:
        """`not_found` where none are kept."""
        return _made(Marks, await self._connection.call("GET", _path(workflow)))

    async def remove(self, workflow: str) -> None:
        """What is sealed stays so. `not_found` where none are kept."""
        await self._connection.call("DELETE", _path(workflow))

    async def way(self, workflow: str, *, version: int | None = None) -> Way:
        """Of a registered workflow, by its own marks and the kept ones."""
        query = {} if version is None else {"version": str(version)}
        return _way(
            await self._connection.call("GET", f"/v1/workflows/{quote(workflow, safe='')}/data", query=query)
        )


class SyncMarks:
    """`SyncClient.marks`: the methods of `MarkCalls`, blocking."""

    def __init__(self, calls: MarkCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def put(
        self,
        workflow: str,
        *,
        subjects: Sequence[str] = (),
        inputs: ByName | None = None,
        steps: ByName | None = None,
    ) -> Marks:
        """See MarkCalls.put."""
        return cast(
            Marks, self._wait(self._calls.put(workflow, subjects=subjects, inputs=inputs, steps=steps))
        )

    def get(self, workflow: str) -> Marks:
        """See MarkCalls.get."""
        return cast(Marks, self._wait(self._calls.get(workflow)))

    def remove(self, workflow: str) -> None:
        """See MarkCalls.remove."""
        self._wait(self._calls.remove(workflow))

    def way(self, workflow: str, *, version: int | None = None) -> Way:
        """See MarkCalls.way."""
        return cast(Way, self._wait(self._calls.way(workflow, version=version)))


def _path(workflow: str) -> str:
    return f"/v1/data/marks/{quote(workflow, safe='')}"


def _made(kind: type[T], answer: Mapping[str, Any]) -> T:
    """A newer node may tell more."""
    return kind(**{field.name: answer[field.name] for field in fields(cast(Any, kind))})


def _way(answer: Mapping[str, Any]) -> Way:
    inner = {
        "steps": [_made(WayStep, each) for each in answer["steps"]],
        "exits": [_made(WayExit, each) for each in answer["exits"]],
        "sub_workflows": {step: each and _way(each) for step, each in answer["sub_workflows"].items()},
    }
    return _made(Way, {**answer, **inner})
