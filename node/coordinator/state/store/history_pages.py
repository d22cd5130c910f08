"""The pages in which history is copied to another replica or partition."""

from __future__ import annotations

from msgspec import Struct

from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.store.recording_rows import RecordingsPage


class HistoryRow(Struct, array_like=True, frozen=True, gc=False):
    """The columns of one execution as they are on disk."""

    number: int
    id: str
    status: str
    workflow_id: str
    created_at: float
    started_at: float
    finished_at: float
    tags: str | None  # a JSON object
    error: str | None
    steps_total: int
    steps_done: int
    plan: bytes
    record: bytes


class HistoryPlan(Struct, array_like=True, frozen=True, gc=False):
    """A plan that rows refer to."""

    hash: bytes
    control: bytes
    payload: bytes


class HistoryPage(Struct, array_like=True, frozen=True):
    """A page of rows, highest number first. `below` is where the next page starts, or None on the last page."""

    rows: list[HistoryRow]
    plans: list[HistoryPlan]
    below: int | None
    records: list[FeatureRecord] = []  # feature records in the page's range of numbers
    rewritten: dict[int, float] = {}  # execution number -> when its record was rewritten
    amended: dict[int, float] = {}  # the same for its last late result


type ImportedPage = HistoryPage | RecordingsPage
"""History of a tenant that arrives from another partition, with this partition's execution numbers."""
