"""`client.classification`: classifies the personal data of a workflow, and shows where it flows.

For example:

    await client.classification.put("order", subjects=["context.email"], inputs={"iban": "payment"})
    hosts = (await client.classification.data_flow("order")).hosts
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, json_key
from thaiyyal._transport.paging import pages
from thaiyyal.api.workflows.names import VersionPin

DataClassesByName = Mapping[str, str | Sequence[str]]
_SAMPLE_IDS_MAX = 20


@dataclass(frozen=True, slots=True)
class Classification:
    """The data classes of a workflow's inputs and steps, stored separately from its definition.

    `warnings` describes what the classification does not cover.
    """

    workflow: str
    subjects: Sequence[str]
    inputs: Mapping[str, Sequence[str]]
    steps: Mapping[str, Sequence[str]]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlowStep:
    """The data classes that pass through one step.

    `classes` covers its result, `seen` covers everything that it receives, and `introduces` covers the data that it
    introduces. `subjects` identifies the data subjects of a loop's items.
    """

    id: str
    type: str
    classes: Sequence[str]
    seen: Sequence[str]
    introduces: Sequence[str] = field(metadata=json_key("brings"))
    declassifies: bool = field(metadata=json_key("lets_go"))
    subjects: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlowExit:
    """A point at which classified data leaves a workflow.

    `kind` is `http`, `client`, `python`, `sub_workflow` or `cache`. The destination `to` may be `computed`.
    """

    step: str
    kind: str
    to: str
    classes: Sequence[str]


@dataclass(frozen=True, slots=True)
class DataFlow:
    """The flow of classified data through a workflow.

    `classes` and `hosts` include sub-workflows. `sub_workflows` is keyed by step, with None for a sub-workflow that
    cannot be traced.
    """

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
    """The number of executions with each re-encryption outcome. `…_ids` and `failures` list the first few.

    - `encrypted`: were encrypted.
    - `past_time`: were encrypted, and have a data class whose retention time has passed.
    - `without_subject`: were encrypted, but their data subject could not be determined.
    - `later`: have not ended, or were started by an execution that has not ended.
    - `payloads_staying`: counts the old large values that remain because they are used elsewhere.
    """

    encrypted: int = field(default=0, metadata=json_key("sealed"))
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
    """The methods of `client.classification`. Each can raise `ApiError` or `Unreachable`."""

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
        """Replace a workflow's stored classification. It applies to executions that start afterwards."""
        listed = [subjects] if isinstance(subjects, str) else list(subjects)
        body = {"subjects": listed, "inputs": dict(inputs or {}), "steps": dict(steps or {})}
        return decode(Classification, await self._connection.call("PUT", _path(workflow), body=body))

    async def get(self, workflow: str) -> Classification:
        """Return a workflow's stored classification, or fail with `not_found`."""
        return decode(Classification, await self._connection.call("GET", _path(workflow)))

    async def remove(self, workflow: str) -> None:
        """Remove a workflow's stored classification, or fail with `not_found`. Encrypted data stays encrypted."""
        await self._connection.call("DELETE", _path(workflow))

    async def data_flow(self, workflow: str, *, version: VersionPin = None) -> DataFlow:
        """Return the data flow of a registered workflow, using both its inline and its stored classification."""
        query = {} if version is None else {"version": str(version)}
        return decode(
            DataFlow,
            await self._connection.call("GET", f"/v1/workflows/{quote(workflow, safe='')}/data", query=query),
        )

    async def reclassify(
        self,
        workflow: str,
        *,
        dry_run: bool = False,
        erase_expired: bool = False,
        on_page: Callable[[ReencryptionResult], None] | None = None,
    ) -> ReencryptionResult:
        """Re-encrypt the finished executions that lack the current classification. This is safe to repeat.

        `on_page` receives the counts so far. Call `client.erasure.scrub()` afterwards to remove the old values and log
        lines from the disks. If values are past their retention period and would be erased, the call stops with
        `consent_required` unless you pass `erase_expired`.
        """

        async def fetch(cursor: str | None) -> Any:
            body = {"dry_run": dry_run, "cursor": cursor, **consent(erase_expired=erase_expired)}
            return await self._connection.call("POST", f"{_path(workflow)}/reseal", body=body, answer_s=120.0)

        total = ReencryptionResult()
        async for page in pages(fetch):
            total = ReencryptionResult(
                **{
                    each.name: _accumulate(
                        getattr(total, each.name), page[each.metadata.get("json_key", each.name)]
                    )
                    for each in fields(total)
                }
            )
            if on_page is not None and page["cursor"] is not None:
                on_page(total)
        return total


def _accumulate(total: Any, more: Any) -> Any:
    if isinstance(more, dict):
        return dict([*total.items(), *more.items()][:_SAMPLE_IDS_MAX])
    return (*total, *more)[:_SAMPLE_IDS_MAX] if isinstance(more, list) else total + more


def _path(workflow: str) -> str:
    return f"/v1/data/marks/{quote(workflow, safe='')}"
