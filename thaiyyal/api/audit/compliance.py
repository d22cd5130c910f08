"""`client.compliance`: compliance reports and access reviews.

For example:

    report = await client.compliance.report("soc2", "2026-01-01", "2026-03-31")
    failing = [check["id"] for check in report["checks"] if check["result"] == "exceptions"]
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from datetime import date
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._generated.audit_compliance import ComplianceRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.paging import get_pages

Document = Mapping[str, Any]
OnProgress = Callable[[float], None]
_REVIEW_BATCH_MAX: Final = 100
"""The most entries that a node accepts in each list of a review request."""


class ComplianceCalls(ComplianceRequests):
    """The methods of `client.compliance`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def report(
        self,
        standard: str,
        first: date | str,
        last: date | str,
        *,
        tenant: str | None = None,
        organization: str | None = None,
        on_progress: OnProgress | None = None,
    ) -> Document:
        """Generate the report for the days from `first` to `last`, inclusive and in UTC.

        The report shows `organization` at the top, with the period and the caller as its author. A long audit log takes
        minutes to read, and `on_progress` receives the progress from 0 to 1.
        """
        return await self._poll_report(standard, "report", first, last, tenant, organization, on_progress)

    async def files(
        self,
        standard: str,
        first: date | str,
        last: date | str,
        *,
        tenant: str | None = None,
        organization: str | None = None,
        on_progress: OnProgress | None = None,
    ) -> Mapping[str, str]:
        """Generate a report as signed files, and return their texts by file name.

        Write the files as UTF-8, without changing their line endings.
        """
        return await self._poll_report(standard, "files", first, last, tenant, organization, on_progress)

    async def _poll_report(
        self,
        standard: str,
        name: str,
        first: date | str,
        last: date | str,
        tenant: str | None,
        organization: str | None,
        on_progress: OnProgress | None,
    ) -> Document:
        path = f"/v1/compliance/reports/{quote(standard, safe='')}{'/files' if name == 'files' else ''}"
        query = {"from": str(first), "to": str(last)} | ({} if tenant is None else {"tenant": tenant})
        if organization:
            query["organization"] = organization
        while (response := await self._connection.call("GET", path, query=query))[name] is None:
            if on_progress is not None:
                on_progress(response["progress"])
        found: Document = response[name]
        return found

    async def review(self) -> Document:
        """Return all access `entries` of the tenant, each with its last use and last review."""
        found = [page async for page in get_pages(self._connection, "/v1/access/review", {})]
        del found[0]["cursor"]
        return {**found[0], "entries": [entry for page in found for entry in page["entries"]]}

    async def submit_review(self, *, confirm: Iterable[str] = (), revoke: Iterable[str] = ()) -> None:
        """Confirm (`confirm`) or revoke (`revoke`) access review entries by id.

        Revocations take effect before this returns. Each decision is recorded in the audit log.
        """
        keep_ids, revoke_ids = list(confirm), list(revoke)
        for at in range(0, max(len(keep_ids), len(revoke_ids)), _REVIEW_BATCH_MAX):
            body = {
                "keep": keep_ids[at : at + _REVIEW_BATCH_MAX],
                "take_away": revoke_ids[at : at + _REVIEW_BATCH_MAX],
            }
            await self._connection.call("POST", "/v1/access/review", body=body)
