"""Registered workflows with their versions and labels, and `resolve`, which maps a name to a version.

Every change to which version starts is a label move (ADR 0045). Field order is the on-disk format. `apply` enforces the
limits below, so changing one changes the rules of the state machine.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Final
from zlib import crc32

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.resources.releases import SHARE_SCALE, CanaryRelease
from node.coordinator.state.tables import Rows, Table
from thaiyyal.api.workflows.names import LIVE, VersionPin

labels_max: Final = 20
"""The maximum number of labels per workflow, including `live`."""
versions_max: Final = 1000
"""The versions that a workflow retains. At 5% more, the oldest that no label, execution or caller needs are deleted."""
moves_retained_max: Final = 100
"""The number of label moves retained per workflow. Older ones remain in the audit log."""
rollbacks_max: Final = 10
"""The number of previous versions that a label remembers for rollbacks."""
equivalent_plans_max: Final = 10
"""The number of a version's earlier, equivalent definitions that are still recognized when sent inline."""
NO_DRAW: Final = -1
_SCATTER: Final = 0x9E3779B1  # 2^32 / golden ratio; a CRC alone keeps the patterns of sequential keys
_IDLE_KEYS_RETAINED: Final = 20
_NUMBER: Final = attrgetter("version")


class StoredVersion(Struct, array_like=True, frozen=True):
    """A version of a registered workflow. `plan` is the hash of its most recent equivalent definition."""

    version: int
    plan: bytes
    name: str
    description: str
    created_at: float
    signers: tuple[str, ...] = ()
    has_marks: bool = False  # `class` and `subject` classify data; in release 0.1.0, they were editor keys
    meaning: bytes = b""  # set on the versions of release 0.1.0 at the next registration
    # only a release makes it live again
    is_rolled_back: bool = msgspec.field(default=False, name="is_turned_back")
    # hashes of its earlier, equivalent definitions
    earlier_plans: tuple[bytes, ...] = msgspec.field(default=(), name="drawings")

    def has_plan(self, plan: bytes) -> bool:
        """Return whether `plan` is the current or an earlier definition of this version."""
        return plan == self.plan or plan in self.earlier_plans


class VersionLabel(Struct, array_like=True, frozen=True):
    """The version that a label points to, which is the old version during a release.

    `before` lists its previous versions, oldest first.
    """

    version: int
    before: tuple[int, ...] = ()


class MoveAuthor(Struct, array_like=True, frozen=True):
    """The author of a label move, and the reason. `by` is "" for the cluster itself, and `key` is an
    idempotency key.
    """

    by: str = ""
    reason: str = ""
    key: str = ""


class LabelHistoryEntry(Struct, array_like=True, frozen=True):
    """An entry in a workflow's label history. Version 0 means none, and `share` is the share of `new`."""

    number: int
    label: str
    action: str
    old: int
    new: int
    share: int
    at: float
    mover: MoveAuthor


class StoredWorkflow(Struct, array_like=True):
    """A registered workflow with its labels and its last release; it belongs to the tenant. `versions` ascend."""

    versions: list[StoredVersion]
    # None: none was moved yet, and `live` is the newest version
    labels: dict[str, VersionLabel] | None = None
    moves: list[LabelHistoryEntry] = []
    moved: int = 0  # number of the last move
    release: CanaryRelease | None = None
    applied: int = 0  # the last version that was applied from a folder
    idle_keys: tuple[str, ...] = ()  # keys of recent calls that moved nothing, but might if repeated

    @property
    def running(self) -> CanaryRelease | None:
        """The running release, if any."""
        return self.release if self.release is not None and not self.release.ended_at else None

    @property
    def blocking_release(self) -> CanaryRelease | None:
        """The running release, unless it is an experiment, which yields to a registration or another release."""
        release = self.running
        return None if release is None or release.has_promise else release

    @property
    def effective_labels(self) -> dict[str, VersionLabel]:
        """The labels, including an implicit `live`. The caller must not change the result."""
        if self.labels is not None:
            return self.labels
        *before, newest = map(_NUMBER, self.versions[-rollbacks_max - 1 :])
        return {LIVE: VersionLabel(newest, tuple(before))}

    @property
    def current(self) -> StoredVersion:
        """The version that `live` points to, or the newest version if there is no such label."""
        live, newest = self.labels.get(LIVE) if self.labels else None, self.versions[-1]
        return newest if live is None or live.version == newest.version else self[live.version]

    def find_version(self, number: int) -> StoredVersion | None:
        """Return the version with this number, or None."""
        newest = self.versions[-1]
        if number >= newest.version:
            return newest if number == newest.version else None
        found = self.versions[bisect_left(self.versions, number, key=_NUMBER)]
        return found if found.version == number else None

    def __getitem__(self, number: int) -> StoredVersion:
        found = self.find_version(number)
        assert found is not None, "what a label points to stays"
        return found

    def release_of(self, pin: VersionPin) -> CanaryRelease | None:
        """Return the running release that splits the starts with this pin, if any."""
        release = self.release
        return (
            release
            if release is not None and not release.ended_at and release.label == (pin or LIVE)
            else None
        )

    def versions_for(self, pin: VersionPin) -> list[StoredVersion]:
        """Return the versions that starts with this pin can get, the old one first."""
        release = self.release_of(pin)
        if release is not None and release.share < SHARE_SCALE:
            return [self[release.old], self[release.new]]
        found = resolve(self, "", pin, 0)
        return [] if isinstance(found, str) else [found.version]

    def displayed_version(self, label: str) -> int:
        """Return the version to show for a label, which is the new one during a release. Return 0 for an
        unknown label.
        """
        release, found = self.release_of(label), self.effective_labels.get(label)
        return release.new if release is not None else found.version if found is not None else 0

    def labelled_versions(self) -> set[int]:
        """Return the versions that a start by label can get."""
        return {label.version for label in self.effective_labels.values()} | set(
            map(self.displayed_version, self.effective_labels)
        )

    def required_versions(self) -> set[int]:
        """Return the versions to retain: labelled ones, rollback targets, and the newest, which continues the
        numbering.
        """
        rollback_targets = [label.before for label in self.effective_labels.values()]
        return self.labelled_versions().union(*rollback_targets, [self.versions[-1].version])

    def put(self, version: StoredVersion) -> None:
        """Replace the version that has the same number."""
        self.versions[bisect_left(self.versions, version.version, key=_NUMBER)] = version

    def remove_versions(self, numbers: set[int]) -> None:
        """Remove versions that no label points to. Rollbacks then skip them."""
        self.labels = {
            name: VersionLabel(label.version, tuple(each for each in label.before if each not in numbers))
            for name, label in self.effective_labels.items()
        }
        self.versions = [each for each in self.versions if each.version not in numbers]

    def move_label(self, label: str, version: int, action: str, mover: MoveAuthor, now: float) -> None:
        """Point a label to a version and record the move, unless it already points there."""
        self.labels = self.effective_labels
        previous = self.labels.get(label, VersionLabel(0))
        if previous.version != version:
            before = tuple(each for each in (*previous.before, previous.version) if each not in (0, version))
            self.labels[label] = VersionLabel(version, before[-rollbacks_max:])
            self.record_move(label, action, (previous.version, version), mover, now)

    def mark_rolled_back(self, label: str, version: int) -> None:
        """Record that a label was rolled back from this version, so that later rollbacks skip it."""
        if label == LIVE:
            self.put(replace(self[version], is_rolled_back=True))
        self.labels = self.effective_labels
        previous = self.labels[label]
        self.labels[label] = VersionLabel(
            previous.version, tuple(each for each in previous.before if each != version)
        )

    def record_move(
        self,
        label: str,
        action: str,
        old_and_new: tuple[int, int],
        mover: MoveAuthor,
        now: float,
        share: int = SHARE_SCALE,
    ) -> None:
        """Record a move from one version to another."""
        self.moved += 1
        self.moves.append(LabelHistoryEntry(self.moved, label, action, *old_and_new, share, now, mover))
        del self.moves[:-moves_retained_max]

    def has_applied_call(self, key: str) -> bool:
        """Return whether the call with this idempotency key was already applied."""
        return key != "" and (key in self.idle_keys or any(move.mover.key == key for move in self.moves))

    def note_call(self, key: str) -> None:
        """Remember a call's idempotency key, even if the call moved no label."""
        if key and not self.has_applied_call(key):
            self.idle_keys = (*self.idle_keys, key)[-_IDLE_KEYS_RETAINED:]


class ResolvedVersion(Struct, frozen=True, gc=False):
    """The result of `resolve`. `label` is "" if the version was requested by number."""

    version: StoredVersion
    label: str


def resolve(
    workflow: StoredWorkflow | None, workflow_id: str, pin: VersionPin, draw: int
) -> ResolvedVersion | str:
    """Return the version that a start with this pin gets, or an error message. `draw` matters only during a
    release.
    """
    if workflow is None:
        return f"no workflow {workflow_id!r} is registered"
    if isinstance(pin, int):
        found = workflow.find_version(pin)
        return (
            _not_found_message(workflow, workflow_id, f"version {pin}")
            if found is None
            else ResolvedVersion(found, "")
        )
    name = pin or LIVE
    if workflow.labels is None and name == LIVE:
        return ResolvedVersion(workflow.versions[-1], LIVE)
    label = workflow.labels.get(name) if workflow.labels else None
    if label is None:
        return _not_found_message(workflow, workflow_id, f"label {name}")
    number, release, versions = label.version, workflow.release, workflow.versions
    is_shared = release is not None and not release.ended_at and release.label == name
    if release is not None and is_shared and draw < release.terms.shares[release.step]:
        number = release.new
    found = versions[-1]
    if found.version != number and (found := versions[-2]).version != number:  # usually one of the last two
        found = workflow[number]
    return ResolvedVersion(found, name)


def draw_of(text: str) -> int:
    """Hash an execution id or a key to a number in `range(SHARE_SCALE)`. An empty key gets a new version last."""
    if not text:
        return SHARE_SCALE - 1
    return (crc32(text.encode("utf-8", "replace")) * _SCATTER & 0xFFFFFFFF) * SHARE_SCALE >> 32


def _not_found_message(workflow: StoredWorkflow, workflow_id: str, what: str) -> str:
    spans: list[list[int]] = []
    for number in map(_NUMBER, workflow.versions):
        if spans and spans[-1][-1] == number - 1:
            spans[-1][1:] = [number]
        else:
            spans.append([number])
    versions = ("…, " if len(spans) > 10 else "") + ", ".join(
        [" to ".join(map(str, span)) for span in spans[-10:]]
    )
    labels = ", ".join(
        [f"{name} ({label.version})" for name, label in sorted(workflow.effective_labels.items())]
    )
    text = f"workflow {workflow_id!r} has no {what}; versions: {versions}; labels: {labels or 'none'}"
    if what == f"label {LIVE}":
        text += f"; start {workflow_id}@{workflow.versions[-1].version}, or release that"
    return text


class WorkflowRows(Rows[str, StoredWorkflow]):
    """The table of workflows, keyed by `tenants.key_of`.

    `releasing` has those with a running release. `touched` has those that the current batch changed, and is not
    replicated.
    """

    __slots__ = ("releasing", "touched")

    def __init__(self) -> None:
        super().__init__()
        self.releasing: set[str] = set()
        self.touched: dict[str, None] = {}

    def __setitem__(self, key: str, row: StoredWorkflow) -> None:
        super().__setitem__(key, row)
        self.touched[key] = None
        if row.running is None:
            self.releasing.discard(key)
        else:
            self.releasing.add(key)

    def __delitem__(self, key: str) -> None:
        super().__delitem__(key)
        self.touched[key] = None
        self.releasing.discard(key)

    def load(self, rows: Iterable[tuple[str, StoredWorkflow]]) -> None:
        """Load the rows and find the running releases."""
        super().load(rows)
        self.releasing = {key for key, row in self.items() if row.running is not None}

    def check_invariants(self) -> None:
        """Assert that versions, labels and releases are consistent."""
        assert self.releasing == {key for key, row in self.items() if row.running is not None}
        for row in self.values():
            numbers = list(map(_NUMBER, row.versions))
            assert numbers == sorted(set(numbers))
            assert row.required_versions().issubset(numbers)
            assert row.running is None or row.effective_labels[row.running.label].version == row.running.old
            live = row.effective_labels.get(LIVE)
            assert live is None or not any(row[each].is_rolled_back for each in (live.version, *live.before))


class DeletedWorkflow(Struct, array_like=True, frozen=True, gc=False):
    """The last version and move numbers of a tenant's deleted workflow, from which numbering continues."""

    version: int
    moved: int
    at: float


WORKFLOWS: Final = Table(
    "workflows",
    "id TEXT, row BLOB",
    WorkflowRows,
    home="tenant",
    at="workflows",
    is_big=True,
)
DELETED: Final = Table(
    "deleted_workflows",
    "id TEXT, row BLOB",
    Rows[str, DeletedWorkflow],
    home="tenant",
    at="deleted_workflows",
)
