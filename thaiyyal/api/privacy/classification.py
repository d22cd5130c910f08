"""`client.classification`: classifies the personal data of a workflow, and shows where it flows.

For example:

    await client.classification.put("order", subjects=["context.email"], inputs={"iban": "payment"})
    hosts = (await client.classification.data_flow("order")).hosts
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields
from typing import Any
from urllib.parse import quote

from thaiyyal._generated.privacy_classification import Classification as Classification
from thaiyyal._generated.privacy_classification import ClassificationRequests
from thaiyyal._generated.privacy_classification import DataFlow as DataFlow
from thaiyyal._generated.privacy_classification import DataFlowExit as DataFlowExit
from thaiyyal._generated.privacy_classification import DataFlowStep as DataFlowStep
from thaiyyal._generated.privacy_classification import ReencryptionResult as ReencryptionResult
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.paging import pages

DataClassesByName = Mapping[str, str | Sequence[str]]
_SAMPLE_IDS_MAX = 20


class ClassificationCalls(ClassificationRequests):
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
