"""Groups the repeated exceptions of a check, so that a report shows each distinct problem once."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct, field

from node.api.responses.render import time_text
from node.features.audit.compliance.findings import TARGET, ComplianceFinding, ExceptionCase, exceptions_max
from node.schema.json_fields import Count, Doc, TimeText, schema_name

_TARGETS_IN_TEXT_MAX: Final = 3


@schema_name("ExceptionGroup")
class ExceptionGroup(Struct, frozen=True):
    """The exceptions of one caller in one tenant that are equal, or differ only in their target.

    `count` is exact. `records` and `targets` are incomplete if the check has more than `exceptions_max` exceptions.
    """

    what: str
    tenant: str
    who: str
    count: Count
    first_at: TimeText | None
    last_at: TimeText | None
    records: Annotated[list[Count], Doc("Audit record numbers. There may be fewer than `count`.")]
    targets: Annotated[list[str], Doc("The objects that the listed records are about.")]


class _Tally(Struct):
    """The running totals of one group, and those of its cases that the report lists."""

    cases: list[ExceptionCase]
    count: int
    first_at: int | None
    last_at: int | None
    has_other_targets: bool = False


class GroupedFinding(ComplianceFinding):
    """A finding that also groups its exceptions, so that many repetitions of one cannot hide a later, different one."""

    tallies: dict[tuple[str, str, str], _Tally] = field(default_factory=dict)

    def add(self, case: ExceptionCase) -> None:
        """Count the exception in the finding and in its group."""
        super().add(case)
        key = (case.tenant, case.who, case.pattern or case.what)
        tally = self.tallies.get(key)
        if tally is None:
            if len(self.tallies) < exceptions_max:
                self.tallies[key] = _Tally([case], 1, case.at, case.at)
            return
        tally.count += 1
        times = [at for at in (tally.first_at, tally.last_at, case.at) if at is not None]
        tally.first_at, tally.last_at = min(times, default=None), max(times, default=None)
        tally.has_other_targets |= case.target != tally.cases[0].target
        if self.count <= exceptions_max:
            tally.cases.append(case)


def groups_of(finding: ComplianceFinding) -> list[ExceptionGroup]:
    """Return the groups of a finding in the order of their first records."""
    if isinstance(finding, GroupedFinding):
        grouped = finding
    else:
        grouped = GroupedFinding()
        for case in finding.cases:
            grouped.add(case)
    groups = map(_group, grouped.tallies.values())
    return sorted(groups, key=lambda group: (group.records[:1], group.tenant, group.what))


def _group(tally: _Tally) -> ExceptionGroup:
    first = tally.cases[0]
    targets = list(dict.fromkeys(case.target for case in tally.cases if case.target))
    what = first.what
    if tally.has_other_targets:
        named = targets[:_TARGETS_IN_TEXT_MAX]
        is_complete = named == targets and len(tally.cases) == tally.count
        what = first.pattern.replace(TARGET, ", ".join(named) + ("" if is_complete else " and others"))
    times = (None if at is None else time_text(at / 1000) for at in (tally.first_at, tally.last_at))
    first_at, last_at = times
    records = sorted(case.record for case in tally.cases if case.record is not None)
    return ExceptionGroup(what, first.tenant, first.who, tally.count, first_at, last_at, records, targets)
