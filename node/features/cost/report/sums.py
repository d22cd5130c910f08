"""The lines of a bill, summed for people. Whatever they are summed by, the sums add up to the same total."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, Literal

from msgspec import Struct

from node.features.cost.money import shared_out
from node.features.cost.pricing import Line
from node.features.cost.report.inquiries import Charge, Shares
from workflow.resources import CPU, SLOTS

By = Literal["workflow", "tenant", "day", "day,workflow", "tag", "step", "execution"]
What = Literal["used", "rest", "untagged", "not_in_tables", "idle"]
BY_TABLES: Final = ("tag", "step", "execution")
_PORTION: Final = 1000
_FINE: Final = 1_000_000

_Who = tuple[str | None, str | None]
"""(tenant, workflow), as far as they are told apart."""


class Sum(Struct, array_like=True, gc=False):
    """A line of a report. None: it is not summed by that."""

    what: What
    billionths: int
    day: int | None = None
    tenant: str | None = None
    workflow: str | None = None
    name: str | None = None  # the tag's value, the step or the execution
    count: int | None = None  # of the rest: how many lines it stands for


class Totals(Struct, array_like=True):
    """In billionths. The last three are parts of the first, and none of another."""

    whole: int = 0
    idle: int = 0
    lost: int = 0
    meters: int = 0


class Summing:
    """Of one report. It gets the lines portion by portion."""

    def __init__(self, by: By) -> None:
        self._by = by
        self.totals = Totals()
        self.unpriced_kinds: set[str] = set()
        self.unpriced_meters: dict[str, float] = {}
        self._idle: Counter[int | None] = Counter()
        self._used: dict[tuple[int | None, str | None, str | None], int] = {}
        self.charges: dict[tuple[int, str, str, str | None, str], Charge] = {}  # in its place, for the tables

    def add(self, lines: Iterable[Line]) -> None:
        """Some more."""
        totals, by = self.totals, self._by
        by_day, by_workflow = by.startswith("day"), by.endswith("workflow")
        for line in lines:
            totals.whole += line.billionths
            if not line.is_priced:
                self._note_unpriced(line)
            day = line.day if by_day else None
            if line.is_idle:
                totals.idle += line.billionths
                self._idle[day] += line.billionths
                continue
            if line.is_lost:
                totals.lost += line.billionths
            elif line.is_meter:
                totals.meters += line.billionths
            if by in BY_TABLES:
                self._charge(line)
            else:
                key = day, None if by == "day" else line.tenant, line.workflow if by_workflow else None
                self._used[key] = self._used.get(key, 0) + line.billionths

    def _note_unpriced(self, line: Line) -> None:
        if line.is_meter:
            self.unpriced_meters[line.what] = self.unpriced_meters.get(line.what, 0.0) + line.quantity
        else:
            self.unpriced_kinds.add(line.kind)

    def _charge(self, line: Line) -> None:
        key = line.day, line.tenant, line.workflow, None if line.is_meter else line.kind, line.counted
        known = self.charges.get(key)
        if known is None:
            known = self.charges[key] = Charge(*key, 0.0, 0.0)
        known.billionths += line.billionths
        if line.counted != SLOTS or line.what == CPU or line.is_meter:  # slots are in the lines of two parts
            known.quantity += line.quantity

    def sums(self, limit: int) -> Iterator[list[Sum]]:
        """In portions, some of them empty: the `limit` dearest over all days, the rest, and idle."""
        keys = list(self._used)
        of: dict[_Who, int] = {}
        for start in range(0, len(keys), _PORTION):
            for key in keys[start : start + _PORTION]:
                of[key[1:]] = of.get(key[1:], 0) + self._used[key]
            yield []
        whos, dearest = list(of), list[_Who]()
        for start in range(0, len(whos), _PORTION):
            dearest += whos[start : start + _PORTION]
            dearest = heapq.nsmallest(limit, dearest, key=lambda who: (-of[who], who))
            yield []
        shown: dict[_Who, list[Sum]] = {who: [] for who in dearest}
        rest: dict[int | None, Sum] = {}
        for start in range(0, len(keys), _PORTION):
            for key in keys[start : start + _PORTION]:
                if key[1:] in shown:
                    shown[key[1:]].append(Sum("used", self._used[key], *key))
                    continue
                others = rest.get(key[0]) or rest.setdefault(key[0], Sum("rest", 0, key[0], count=0))
                others.billionths += self._used[key]
                others.count = (others.count or 0) + 1
            yield []
        yield from shown.values()
        yield [*rest.values(), *(Sum("idle", amount, day) for day, amount in self._idle.items())]


def split(billionths: int, shares: Shares, *, by_tag: bool) -> list[Sum]:
    """So much, to the last digit, in the proportions that the tables have given."""
    sums = [
        Sum("used", 0, name=each.name)
        if by_tag
        else Sum("used", 0, None, each.tenant, each.workflow, each.name)
        for each in shares.found
    ]
    weights = [each.billionths for each in shares.found]
    further: list[tuple[Sum, float]] = [
        (Sum("rest", 0, count=shares.others), shares.rest),
        (Sum("untagged", 0), shares.untagged),
        (Sum("not_in_tables", 0), shares.lacking),
    ]
    for each, weight in further:
        if weight > 0:
            sums.append(each)
            weights.append(weight)
    for each, amount in zip(sums, shared_out(billionths, [round(w * _FINE) for w in weights]), strict=True):
        each.billionths = amount
    return [each for each in sums if each.billionths or each.what in ("used", "rest")]
