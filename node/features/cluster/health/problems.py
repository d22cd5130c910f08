"""Pure functions that find the problems of a member, in its own report and in the leader's view of it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Final, Literal

from msgspec import Struct

from node.cluster.admin import MemberView
from node.cluster.membership.observer import CLOCK_SKEW_S
from node.coordinator.state.store.sqlite import replacement_advice
from node.schema.json_fields import Count, Doc, schema_name

DISK_FREE_WARN_BYTES: Final = 2 * 1024**3
DISK_FREE_FAIL_BYTES: Final = 256 * 1024**2
DISK_FREE_WARN_FRACTION: Final = 0.05
SYNC_SLOW_S: Final = 0.25
"""The average time of a log sync above which a disk counts as slow. Even a spinning disk needs a tenth of this."""
LAG_ENTRIES_WARN: Final = 10_000
CERTIFICATE_LEFT_WARN_S: Final = 5 * 86_400.0  # One sixth of the default lifetime.

_FREE_SPACE: Final = "Free some disk space on that node, or move its data directory to a bigger disk."


class ComponentFailure(Struct, frozen=True):
    """A failing service, or a stopped partition if `service` is empty."""

    service: str
    partition: str
    error: str


class HealthReport(Struct, frozen=True, kw_only=True):
    """A node's report of its own health. Unknown fields are ignored, and new fields need defaults."""

    disk_free_bytes: int | None = None
    disk_size_bytes: int | None = None
    storage_problem: str = ""  # why the log or a store rejects writes
    damaged_files: tuple[str, ...] = ()
    sync_s: float = 0.0  # the average of its slowest log
    failures: tuple[ComponentFailure, ...] = ()


class MemberProblem(Struct, frozen=True):
    """One problem of a member."""

    kind: Annotated[
        str,
        Doc(
            "`disk`, `slow_disk`, `damage`, `service`, `partition`, `connection`, `replication`, `clock`, "
            "`certificate`, or `unchecked` if the member did not report. Later releases may add kinds."
        ),
    ]
    severity: Literal["warn", "fail"]
    text: str
    what_to_do: str


@schema_name("MemberHealth")
class MemberHealth(Struct, frozen=True):
    """The health of one running member."""

    id: str
    disk_free_bytes: Count | None
    disk_size_bytes: Count | None
    problems: list[MemberProblem]


def member_health(
    node_id: str, report: HealthReport | str, view: MemberView | None, now: float
) -> MemberHealth:
    """Return a member's health. `report` is a string if the member did not report, and then says why."""
    seen = [] if view is None else list(_observed_problems(view, now))
    if isinstance(report, str):
        advice = (
            "Nodes of release 0.23 cannot report their health. For any other, check its log and cluster port."
        )
        unchecked = MemberProblem("unchecked", "warn", f"it did not report its health: {report}", advice)
        return MemberHealth(node_id, None, None, [unchecked, *seen])
    problems = [*_disk_problems(report), *map(_failure_problem, report.failures), *seen]
    return MemberHealth(node_id, report.disk_free_bytes, report.disk_size_bytes, problems)


def _disk_problems(report: HealthReport) -> Iterator[MemberProblem]:
    free, size = report.disk_free_bytes, report.disk_size_bytes
    if report.storage_problem:
        advice = f"{_FREE_SPACE} It then resumes automatically. Do not restart it before that."
        yield MemberProblem("disk", "fail", f"its disk is full ({report.storage_problem})", advice)
    elif free is not None and size and free < max(DISK_FREE_WARN_BYTES, size * DISK_FREE_WARN_FRACTION):
        text = f"its disk has only {free / 1024**3:.1f} of {size / 1024**3:.1f} GiB free"
        yield MemberProblem("disk", "fail" if free < DISK_FREE_FAIL_BYTES else "warn", text, _FREE_SPACE)
    for file in report.damaged_files:
        yield MemberProblem("damage", "fail", f"{file} is damaged", replacement_advice(Path(file)))
    if report.sync_s > SYNC_SLOW_S:
        text = f"a synced write to its log takes {report.sync_s * 1000:.0f} ms"
        advice = "Check that node's disk, and put its data directory on a dedicated local SSD."
        yield MemberProblem("slow_disk", "warn", text, advice)


def _failure_problem(failure: ComponentFailure) -> MemberProblem:
    if not failure.service:
        advice = "That node's log has the full error and the steps that repair it."
        stopped = f"partition {failure.partition} has stopped"
        text = failure.error if failure.error.startswith(stopped) else f"the {stopped}: {failure.error}"
        return MemberProblem("partition", "fail", text, advice)
    advice = (
        "The service restarts automatically. Search that node's log for node.service_failed, and report it."
    )
    text = f"the service {failure.service} of partition {failure.partition} is failing: {failure.error}"
    return MemberProblem("service", "warn", text, advice)


def _observed_problems(view: MemberView, now: float) -> Iterator[MemberProblem]:
    if view.status == "deaf":
        advice = "Check its load, and the firewalls in front of its TCP cluster port."
        yield MemberProblem(
            "connection", "warn", "it is running, but its connection does not respond", advice
        )
    if (view.lag_entries or 0) > LAG_ENTRIES_WARN:
        advice = "A node catches up automatically. If it does not, check its disk and network."
        yield MemberProblem("replication", "warn", f"it is {view.lag_entries} log entries behind", advice)
    if abs(off_s := view.clock_ahead_s or 0.0) > CLOCK_SKEW_S:
        text = f"its clock is {abs(off_s):.1f} s {'ahead of' if off_s > 0 else 'behind'} the voters' clocks"
        yield MemberProblem("clock", "warn", text, "Run chrony or ntpd.")
    if (
        view.certificate_expires_at is not None
        and view.certificate_expires_at - now < CERTIFICATE_LEFT_WARN_S
    ):
        advice = "Search that node's log for security.renewal_failed."
        yield MemberProblem(
            "certificate", "warn", "its certificate expires soon, and was not renewed", advice
        )
