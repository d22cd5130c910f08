"""What any feature may ask of the tables of analytics, whose columns are in its manual. An inquiry is written once, in
the `inquiries.py` of a feature or of a folder in it:

    class CountFailed(Inquiry[int], frozen=True):
        workflow: str

        def answer(self, tables: Tables) -> int:
            return tables.rows("SELECT count(*) FROM executions WHERE workflow = ? AND …", self.workflow)[0][0]

and asked by `await asked(call, CountFailed("order"))` (api/tables.py), on any node. It is answered on a voter, in a
process that sees nothing but the rows that the caller may read. Inquiries and answers travel between nodes of different
versions: names are never reused, new fields have defaults. A node imports these modules too, and so they import DuckDB
within `answer`, or not at all.
"""

from __future__ import annotations

import math
from functools import cache
from typing import Any, ClassVar, Final, Generic, Protocol, TypeVar, get_args

from msgspec import Struct

A = TypeVar("A")

query_s_max: Final = 30.0
"""Then its process is killed."""


class AnalyticsTables(Protocol):
    """The views `executions`, `steps` and `waits`, of the rows that the caller may read."""

    now: float
    """Cluster time."""

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Of a statement of our own. A time is to be selected as a number, by `epoch`, and given by `to_timestamp`."""


class AnalyticsQuery(Struct, Generic[A], frozen=True, tag=True, tag_field="inquiry"):
    """It changes nothing, and may be asked again."""

    s_max: ClassVar[float] = query_s_max
    needs_tables: ClassVar[bool] = True
    """False: it only wants a process with DuckDB and a folder, and is answered on the node that is asked."""

    def period(self) -> tuple[float, float]:
        """Executions that ended outside of it do not matter: files of other days are not opened, other gaps not
        named."""
        return -math.inf, math.inf

    def answer(self, tables: Any) -> A:
        """`tables`: a `Tables`, of which analytics itself knows more. What it raises of `node.errors` the asker
        gets."""
        raise NotImplementedError

    def withheld(self, tables: Any, answer: A) -> tuple[WithheldValue, ...]:
        """Return the values that are withheld from the rows behind the answer. Most inquiries read no such values."""
        return ()


class WithheldValue(Struct, frozen=True):
    """A fact, or the input hashes, that some executions of a workflow lack because their data is encrypted."""

    workflow: str
    name: str
    executions: int


class TenantScope(Struct, frozen=True):
    """The rows of a tenant; None: of all. Of these a caller gets the workflows that rules let them read."""

    tenant: str | None


class DataGap(Struct, frozen=True):
    """Executions that ended in this time may be missing. `why`: one of WHY_MISSING."""

    since: float
    until: float
    why: str


BEHIND: Final = "behind"
CATCHING_UP: Final = frozenset({BEHIND, "taking_over", "copying"})
"""The reasons for gaps that a voter is still filling, and that other voters may not have."""

GAP_REASONS = {
    BEHIND: "the node that answered is behind the cluster, or cannot reach the leader; try again in a moment",
    "taking_over": "the history from before the tables is still being taken over",
    "copying": "this node still copies them from another voter",
    "not_taken": "they left the history before they were taken over",
    "damaged": "a file was damaged, and its rows are not back yet",
    "unreadable": "a record of the history gives no rows; the node's log names it",
    "disk": "they were dropped to keep within analytics_bytes_max",
}


class Freshness(Struct, frozen=True):
    """Everything that ended up to `complete_until` is in an answer, but for the gaps. `node` has given it."""

    node: str
    complete_until: float
    gaps: tuple[DataGap, ...] = ()
    withheld: tuple[WithheldValue, ...] = ()


class AnalyticsResult(Struct, Generic[A], frozen=True):
    """What an inquiry has given."""

    value: A
    freshness: Freshness


@cache
def result_type_of(kind: type[AnalyticsQuery[Any]]) -> Any:
    """The type of its answer."""
    [answer] = get_args(kind.__orig_bases__[0])  # type: ignore[attr-defined]
    return answer
