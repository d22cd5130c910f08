"""The `doctor` checks for SLOs and for each voter's analytics tables. Healthy tables produce no finding."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from cli.analytics.common import gap_text
from cli.analytics.formatting import seconds_text, share_text
from cli.analytics.slos import notify_problem, slo_state
from cli.doctor.findings import HealthFinding, Verdict
from cli.ui.text import abbreviate_list, count_text, one_line
from thaiyyal.api.analytics.queries import JsonObject
from thaiyyal.client import ApiError, Client, ClientError

lag_warn: Final = timedelta(minutes=5)  # Rows are normally ingested every few seconds.
gap_warn: Final = timedelta(days=7)
"""How long a gap causes a warning. A permanent gap stays as long as the tables, so it is then treated as known."""
_STATUS_TIMEOUT_S: Final = 5.0  # A node waits 3 s for each voter.
_SLOS_TIMEOUT_S: Final = 8.0
_TABLES_CHECK: Final = "analytics"
_SLOS_CHECK: Final = "goals"
_STATUS: Final = "`thaiyyal-node analytics status`"
_CLOSES: Final = f"The gap closes automatically; {_STATUS} shows the progress."
_GAP_ADVICE: Final = {
    "taking_over": _CLOSES,
    "copying": f"{_CLOSES} The other voters must be running.",
    "not_taken": "Unless another voter has them, the rows are lost. The node's log shows what delayed the "
    "tables; a larger history_keep_s gives them more time.",
    "unreadable": "This is a bug. Please report it with the node's log.",
    "disk": "They cannot be restored. To retain more, raise analytics_bytes_max, or save a copy: "
    "`thaiyyal-node analytics sync DIRECTORY`.",
}
_EXPECTED_GAP_REASONS: Final = ("taking_over", "copying", "disk")


@dataclass(frozen=True, slots=True)
class AnalyticsHealth:
    """The data for the checks. `slo_error` says why the status of the SLOs is unknown, if it is."""

    voters: Sequence[JsonObject] = ()
    slos: Sequence[JsonObject] = ()
    slo_error: str = ""


async def gather(client: Client) -> AnalyticsHealth:
    """Fetch the status of the tables and SLOs.

    The result is empty if the caller lacks permission. The node starts an analytics process only if there are SLOs.
    """
    try:
        async with asyncio.timeout(_STATUS_TIMEOUT_S):
            voters = await client.analytics.status()
    except ClientError, TimeoutError:
        voters = ()
    try:
        async with asyncio.timeout(_SLOS_TIMEOUT_S):
            page = await _fetch_slos(client, all_tenants=bool(voters))
        missing = "; ".join(gap["text"] for gap in page["gaps"] if "partition" in gap)
        return AnalyticsHealth(voters, page["items"], slo_error=missing)
    except TimeoutError:
        return AnalyticsHealth(voters, slo_error=f"the SLOs were not evaluated within {_SLOS_TIMEOUT_S:g} s")
    except ApiError as error:
        is_absent = error.status in (401, 403, 404, 405, 409)
        return AnalyticsHealth(voters, slo_error="" if is_absent else error.detail or error.title)
    except ClientError as error:
        return AnalyticsHealth(voters, slo_error=str(error))


async def _fetch_slos(client: Client, *, all_tenants: bool) -> JsonObject:
    try:
        return await client.analytics.slos(all_tenants=all_tenants)
    except ApiError as error:
        if not all_tenants or error.status != 403:
            raise
    return await client.analytics.slos()


def findings(health: AnalyticsHealth, now: datetime, expected: Collection[str]) -> list[HealthFinding]:
    """Return the findings for SLOs and tables.

    `expected` names the nodes that must respond. Nodes that are down or on another release have their own checks.
    """
    voters = [voter for voter in health.voters if voter["is_heard"] or voter["node"] in expected]
    found = check_slos(health.slos) + check_voters(voters, now)
    if health.slo_error:
        advice = "Query them separately: `thaiyyal-node analytics slos list`."
        found.insert(
            0, HealthFinding(_SLOS_CHECK, "unknown", one_line(f"not known: {health.slo_error}"), advice)
        )
    return found


def check_slos(slos: Sequence[JsonObject]) -> list[HealthFinding]:
    """Return one finding for each kind of SLO problem, or one that says all is well."""
    found = []
    if burning := [slo for slo in slos if slo_state(slo) == "burning"]:
        slo = burning[0]
        text = f"{_name(slo)} burns: {_burn(slo)}{_also(burning)}"
        advice = (
            f"`{_command(slo, 'slos show', slo['name'])}` shows the misses, and "
            f"`{_command(slo, 'compare', slo['workflow'])} --last 1h` shows what has changed."
        )
        found.append(HealthFinding(_SLOS_CHECK, "warn", text, advice))
    if unnotified := [slo for slo in slos if notify_problem(slo)]:
        text = (
            f"no alert is sent for {_name(unnotified[0])}: {notify_problem(unnotified[0])}{_also(unnotified)}"
        )
        advice = (
            "Fix that, or set the SLO with another --notify. The alert is retried while the breach lasts."
        )
        found.append(HealthFinding(_SLOS_CHECK, "warn", text, advice))
    if missed := [slo for slo in slos if slo_state(slo) == "missed"]:
        slo = missed[0]
        met = share_text(slo["standing"]["share"])
        text = f"{_name(slo)} is not burning, but its error budget is spent: {met} have met it{_also(missed)}"
        advice = f"The budget recovers as the misses age out: `{_command(slo, 'slos show', slo['name'])}`."
        found.append(HealthFinding(_SLOS_CHECK, "warn", text, advice))
    if slos and not found:
        found.append(HealthFinding(_SLOS_CHECK, "ok", f"{count_text(len(slos), 'SLO')}, and none is burning"))
    return found


def _name(slo: JsonObject) -> str:
    return str(slo["name"] if slo["tenant"] == "default" else f"{slo['tenant']}/{slo['name']}")


def _command(slo: JsonObject, verb: str, name: str) -> str:
    tenant = "" if slo["tenant"] == "default" else f"THAIYYAL_TENANT={slo['tenant']} "
    return f"{tenant}thaiyyal-node analytics {verb} {name}"


def _also(slos: Sequence[JsonObject]) -> str:
    return f" (also {abbreviate_list(map(_name, slos[1:]))})" if slos[1:] else ""


def _burn(slo: JsonObject) -> str:
    for burn in slo["standing"]["burns"]:
        if burn["burning"]:
            long = burn["long"]
            return (
                f"{long['missed']:,} of {count_text(long['executions'], 'execution')} "
                f"missed it within {long['window']}"
            )
    return "it has recovered, and its breach ends after 10 quiet minutes"


def check_voters(
    voters: Sequence[JsonObject], now: datetime, *, all_gaps: bool = False
) -> list[HealthFinding]:
    """Return the problems with the voters' tables. Only the newest gap of each cause is listed, unless `all_gaps`."""
    return [found for voter in voters for found in _check_voter(voter, now)] + _check_gaps(
        voters, now, all_gaps
    )


def voter_name(voter: JsonObject) -> str:
    """Return a voter's ID, with the partition of its tables unless that is `default`."""
    return f"{voter['node']} (partition {voter['partition']})" if "partition" in voter else str(voter["node"])


def _check_voter(voter: JsonObject, now: datetime) -> list[HealthFinding]:
    node, problem = voter_name(voter), one_line(voter["problem"] or "")
    if not voter["is_heard"]:
        advice = "Other voters serve queries meanwhile. If the node is running, check its log."
        return [
            HealthFinding(
                _TABLES_CHECK, "warn", f"{node} does not report the status of its tables: {problem}", advice
            )
        ]
    found = []
    lag = now - datetime.fromisoformat(voter["complete_until"])
    is_behind = lag > lag_warn and voter["untaken"]
    if problem or is_behind:
        waiting = f"{count_text(voter['untaken'], 'execution')} to ingest"
        state = (
            f"are {seconds_text(lag.total_seconds())} behind, with {waiting}"
            if is_behind
            else "have a problem"
        )
        advice = (
            "Check its log for analytics.* events, and its disk and CPU. It catches up automatically; "
            "rows are lost only when they have waited for twice history_keep_s."
        )
        text = f"the tables of {node} {state}" + (f": {problem}" if problem else "")
        found.append(HealthFinding(_TABLES_CHECK, "warn", text, advice))
    for is_repaired in (False, True):
        if files := [each["file"] for each in voter["damaged"] if each["is_mended"] == is_repaired]:
            found.append(_damaged(node, files, is_repaired=is_repaired))
    return found


def _damaged(node: str, files: Sequence[str], *, is_repaired: bool) -> HealthFinding:
    text = one_line(
        f"{node} has quarantined {count_text(len(files), 'damaged file')}: {abbreviate_list(files)}"
    )
    if is_repaired:
        return HealthFinding(_TABLES_CHECK, "unknown", f"{text}; the rows were restored", "Check its disk.")
    advice = (
        "Check its disk. The rows are rebuilt from its history, or copied from another voter; "
        "if neither has them, query results report the gap."
    )
    return HealthFinding(_TABLES_CHECK, "warn", f"{text}; the rows are not restored yet", advice)


def _check_gaps(voters: Sequence[JsonObject], now: datetime, all_gaps: bool) -> list[HealthFinding]:
    by_reason: dict[str, dict[str, tuple[JsonObject, list[str]]]] = defaultdict(dict)
    for voter in voters:
        for gap in voter["gaps"]:
            if all_gaps or gap["why"] != "damaged":  # Damaged files have their own finding.
                by_reason[gap["why"]].setdefault(gap_text(gap), (gap, []))[1].append(voter_name(voter))
    found = []
    for why, gaps in by_reason.items():
        newest_first = sorted(gaps.values(), key=lambda each: each[0]["until"], reverse=True)
        more = f" (and {count_text(len(gaps) - 1, 'older gap')})" if len(gaps) > 1 and not all_gaps else ""
        for gap, nodes in newest_first if all_gaps else newest_first[:1]:
            is_known = why in _EXPECTED_GAP_REASONS or now - datetime.fromisoformat(gap["until"]) > gap_warn
            verdict: Verdict = "unknown" if is_known else "warn"
            advice = _GAP_ADVICE.get(why, "Query results report the gap while it lasts.")
            found.append(
                HealthFinding(
                    _TABLES_CHECK, verdict, f"on {abbreviate_list(nodes)} {gap_text(gap)}{more}", advice
                )
            )
    return found
