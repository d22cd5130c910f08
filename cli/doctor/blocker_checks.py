"""The `starts`, `cleanup` and `code` checks of `doctor`: everything that blocks starts or running executions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list, one_line
from thaiyyal.api.approvals.decisions import ChangeRequest
from thaiyyal.client import ApiError, Client

_CHECK: Final = "starts"
_NO_MATCHING_NODE: Final = frozenset(
    {"no_worker", "no_walls", "no_package", "too_big", "no_region", "region_away", "region_drill"}
)
"""The `queues` check reports these blockers too."""
_NEEDS_OTHER_CODE: Final = frozenset({"function_bug", "nondeterministic", "restart_not_moved"})
_ADVICE_NAMES_TENANT: Final = frozenset({"budget", "tenant_quota"})
_START_OPERATIONS: Final = frozenset(
    {"startExecution", "startExecutions", "startTrial", "startBackfill", "runSchedule"}
)


async def gather(client: Client) -> Mapping[str, Any]:
    """Return the response of `GET /v1/blockers`, or `{"error": reason}`."""
    try:
        return await client.blockers()
    except ApiError as error:
        return {"error": error.detail or error.title}


def findings(
    response: Mapping[str, Any] | None,
    statuses: Mapping[str, Mapping[str, Any]],
    change_requests: Sequence[ChangeRequest],
    *,
    queues_reported: bool,
) -> list[HealthFinding]:
    """Return one finding for each blocker. `queues_reported` means that the `queues` check found a problem."""
    if response is None:
        return []
    blockers = response.get("blockers", ())
    found = [
        _finding(each) for each in blockers if not (queues_reported and each["code"] in _NO_MATCHING_NODE)
    ]
    if response.get("truncated"):
        found.append(HealthFinding(_CHECK, "unknown", "there are more blockers than are listed here"))
    if "error" in response:
        found.append(HealthFinding(_CHECK, "unknown", one_line(f"not checked: {response['error']}")))
    if full := [
        id for id, status in sorted(statuses.items()) if (status.get("raft") or {}).get("storage_full")
    ]:
        found.append(
            HealthFinding(
                _CHECK, "warn", f"the disk is full on {abbreviate_list(full)}", "Free some disk space there."
            )
        )
    if pending := [
        each.id for each in change_requests if each.operation in _START_OPERATIONS and each.waits_for
    ]:
        text = f"change requests that start executions are waiting for approval: {abbreviate_list(pending)}"
        found.append(HealthFinding(_CHECK, "unknown", text, f"thaiyyal-node approvals show {pending[0]}"))
    return found if found or blockers else [HealthFinding(_CHECK, "ok", "nothing is blocking starts")]


def _finding(blocker: Mapping[str, Any]) -> HealthFinding:
    tenant, workflow, waiting = blocker["tenant"], blocker["workflow"], blocker["waiting"]
    details = [
        f"tenant {tenant}" if tenant not in (None, "default") else "",
        f"workflow {workflow}" if workflow else "",
        f"{waiting} waiting" if waiting else "",
    ]
    text = blocker["text"] + (f" ({', '.join(filter(None, details))})" if any(details) else "")
    verdict: Final = "warn" if blocker["needs_action"] else "unknown"
    advice = blocker["to_change"]
    if tenant not in (None, "default") and blocker["code"] not in _ADVICE_NAMES_TENANT:
        advice = advice.replace("thaiyyal-node ", f"THAIYYAL_TENANT={tenant} thaiyyal-node ")
    check = "cleanup" if blocker["code"].startswith("cleanup_") else _CHECK
    check = "code" if blocker["code"] in _NEEDS_OTHER_CODE else check
    return HealthFinding(check, verdict, one_line(text), one_line(advice))
