"""Registered workflows: their versions, the labels that point to these, and `resolve`, which turns a name into one.

Whatever changes what starts is a move of a label (ADR 0045). Field order is the format on disk. The bounds here decide
inside `apply`: another number is another rule.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Final
from zlib import crc32

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.releases import DRAWS, Release
from node.coordinator.state.tables import Rows, Table
from thaiyyal.names import LIVE, Pin

LABELS_LEVEL: Final = 10
"""The feature level that brings labels. Below it `live` is the newest version."""
labels_max: Final = 20
"""Of a workflow, with `live`."""
versions_max: Final = 1000
"""Of a workflow. Above, the oldest goes that no label, execution or caller needs."""
moves_kept_max: Final = 100
"""Of the labels of a workflow; the audit log has older ones."""
rollbacks_max: Final = 10
"""Versions that a label remembers having pointed to."""
drawings_max: Final = 10
"""Earlier drawings of a version that are still known as it, when they are sent along."""
NO_DRAW: Final = -1
_SCATTER: Final = 0x9E3779B1  # 2^32 by the golden ratio: a CRC alone keeps the patterns of keys that count up
_IDLE_KEYS_KEPT: Final = 20
_NUMBER: Final = attrgetter("version")


class Version(Struct, array_like=True, frozen=True):
    """A version of a registered workflow. `plan` is of its newest drawing."""

    version: int
    plan: bytes
    name: str
    description: str
    created_at: float
    signers: tuple[str, ...] = ()  # level 7
    has_marks: bool = False  # level 8: its `class` and `subject` count; before, they were an editor's keys
    meaning: bytes = b""  # level 10, as the rest; older versions get it when the next one is registered
    is_turned_back: bool = False  # only a release makes it live again
    drawings: tuple[bytes, ...] = ()  # plans that it had before

    def has_plan(self, plan: bytes) -> bool:
        """Is this one of its drawings?"""
        return plan == self.plan or plan in self.drawings


class Label(Struct, array_like=True, frozen=True):
    """Where a label points; during a release, to its old version. `before`: where it has, the latest last."""

    version: int
    before: tuple[int, ...] = ()


class Mover(Struct, array_like=True, frozen=True):
    """Who moves a label, and why. `by` "": the cluster itself. `key`: a repetition under it changes nothing."""

    by: str = ""
    reason: str = ""
    key: str = ""


class Move(Struct, array_like=True, frozen=True):
    """A line in the story of a workflow's labels. Versions are 0 for none; `share` is that of `new`."""

    number: int
    label: str
    action: str
    old: int
    new: int
    share: int
    at: float
    mover: Mover


class Workflow(Struct, array_like=True):
    """A registered workflow with its labels and its last release; it belongs to the tenant. `versions` ascend."""

    versions: list[Version]
    labels: dict[str, Label] | None = None  # None: none was moved yet, and `live` is the newest version
    moves: list[Move] = []
    moved: int = 0  # number of the last move
    release: Release | None = None
    applied: int = 0  # the version that came from a folder last
    idle_keys: tuple[str, ...] = ()  # of the last calls that moved nothing: later they might

    @property
    def running(self) -> Release | None:
        """The release, until it has ended."""
        return self.release if self.release is not None and not self.release.ended_at else None

    @property
    def in_the_way(self) -> Release | None:
        """The same, unless it gives way to a registration or another release."""
        release = self.running
        return None if release is None or release.has_promise else release

    @property
    def pointers(self) -> dict[str, Label]:
        """Its labels; to be read only."""
        if self.labels is not None:
            return self.labels
        *before, newest = map(_NUMBER, self.versions[-rollbacks_max - 1 :])
        return {LIVE: Label(newest, tuple(before))}

    @property
    def current(self) -> Version:
        """What stands for the workflow: where `live` points, without that the newest."""
        live, newest = self.labels.get(LIVE) if self.labels else None, self.versions[-1]
        return newest if live is None or live.version == newest.version else self[live.version]

    def numbered(self, number: int) -> Version | None:
        """None: there is no such version."""
        newest = self.versions[-1]
        if number >= newest.version:
            return newest if number == newest.version else None
        found = self.versions[bisect_left(self.versions, number, key=_NUMBER)]
        return found if found.version == number else None

    def __getitem__(self, number: int) -> Version:
        found = self.numbered(number)
        assert found is not None, "what a label points to stays"
        return found

    def release_of(self, pin: Pin) -> Release | None:
        """That which shares out the starts by this name."""
        release = self.release
        return (
            release
            if release is not None and not release.ended_at and release.label == (pin or LIVE)
            else None
        )

    def sides(self, pin: Pin) -> list[Version]:
        """The versions that starts by this name get, the old one first."""
        release = self.release_of(pin)
        if release is not None and release.share < DRAWS:
            return [self[release.old], self[release.new]]
        found = resolve(self, "", pin, 0)
        return [] if isinstance(found, str) else [found.version]

    def seen_at(self, label: str) -> int:
        """Where people see a label: during a release at its new version. 0: there is none of this name."""
        release, found = self.release_of(label), self.pointers.get(label)
        return release.new if release is not None else found.version if found is not None else 0

    def pointed_to(self) -> set[int]:
        """The versions that a start by some label may get."""
        return {label.version for label in self.pointers.values()} | set(map(self.seen_at, self.pointers))

    def needed(self) -> set[int]:
        """These, those that rollbacks lead to, and the newest, from which numbers go on."""
        ways_back = [label.before for label in self.pointers.values()]
        return self.pointed_to().union(*ways_back, [self.versions[-1].version])

    def put(self, version: Version) -> None:
        """In the place of the one with its number."""
        self.versions[bisect_left(self.versions, version.version, key=_NUMBER)] = version

    def forget(self, numbers: set[int]) -> None:
        """These versions, which no label points to; rollbacks pass over them."""
        self.labels = {
            name: Label(label.version, tuple(each for each in label.before if each not in numbers))
            for name, label in self.pointers.items()
        }
        self.versions = [each for each in self.versions if each.version not in numbers]

    def point(self, label: str, version: int, action: str, mover: Mover, now: float) -> None:
        """Move a label on, if it is not there."""
        self.labels = self.pointers
        was = self.labels.get(label, Label(0))
        if was.version != version:
            before = tuple(each for each in (*was.before, was.version) if each not in (0, version))
            self.labels[label] = Label(version, before[-rollbacks_max:])
            self.tell(label, action, (was.version, version), mover, now)

    def turn_back(self, label: str, version: int) -> None:
        """A label has left this version as a bad one."""
        if label == LIVE:
            self.put(replace(self[version], is_turned_back=True))
        self.labels = self.pointers
        was = self.labels[label]
        self.labels[label] = Label(was.version, tuple(each for each in was.before if each != version))

    def tell(
        self, label: str, action: str, way: tuple[int, int], mover: Mover, now: float, share: int = DRAWS
    ) -> None:
        """Record a move from one version to another."""
        self.moved += 1
        self.moves.append(Move(self.moved, label, action, *way, share, now, mover))
        del self.moves[:-moves_kept_max]

    def has_moved_by(self, key: str) -> bool:
        """Was the call with this key carried out?"""
        return key != "" and (key in self.idle_keys or any(move.mover.key == key for move in self.moves))

    def note_call(self, key: str) -> None:
        """The call with this key is carried out, with a move or without."""
        if key and not self.has_moved_by(key):
            self.idle_keys = (*self.idle_keys, key)[-_IDLE_KEYS_KEPT:]


class Chosen(Struct, frozen=True, gc=False):
    """What a name has led to. `label` "": it was named by its number."""

    version: Version
    label: str


def resolve(workflow: Workflow | None, workflow_id: str, pin: Pin, draw: int) -> Chosen | str:
    """The version that a start by this name gets, or why there is none. `draw` counts during a release only."""
    if workflow is None:
        return f"no workflow {workflow_id!r} is registered"
    if isinstance(pin, int):
        found = workflow.numbered(pin)
        return _lacks(workflow, workflow_id, f"version {pin}") if found is None else Chosen(found, "")
    name = pin or LIVE
    if workflow.labels is None and name == LIVE:
        return Chosen(workflow.versions[-1], LIVE)
    label = workflow.labels.get(name) if workflow.labels else None
    if label is None:
        return _lacks(workflow, workflow_id, f"label {name}")
    number, release, versions = label.version, workflow.release, workflow.versions
    is_shared = release is not None and not release.ended_at and release.label == name
    if release is not None and is_shared and draw < release.terms.shares[release.step]:
        number = release.new
    found = versions[-1]
    if found.version != number and (found := versions[-2]).version != number:  # as a rule it is one of these
        found = workflow[number]
    return Chosen(found, name)


def draw_of(text: str) -> int:
    """Of an execution's id or of a key: 0 <= draw < DRAWS. Without a key it is the last to get a new version."""
    if not text:
        return DRAWS - 1
    return (crc32(text.encode("utf-8", "replace")) * _SCATTER & 0xFFFFFFFF) * DRAWS >> 32


def _lacks(workflow: Workflow, workflow_id: str, what: str) -> str:
    spans: list[list[int]] = []
    for number in map(_NUMBER, workflow.versions):
        if spans and spans[-1][-1] == number - 1:
            spans[-1][1:] = [number]
        else:
            spans.append([number])
    versions = ("…, " if len(spans) > 10 else "") + ", ".join(
        [" to ".join(map(str, span)) for span in spans[-10:]]
    )
    labels = ", ".join([f"{name} ({label.version})" for name, label in sorted(workflow.pointers.items())])
    text = f"workflow {workflow_id!r} has no {what}; versions: {versions}; labels: {labels or 'none'}"
    if what == f"label {LIVE}":
        text += f"; start {workflow_id}@{workflow.versions[-1].version}, or release that"
    return text


class Workflows(Rows[str, Workflow]):
    """By `tenants.key_of`. `releasing`: those with a release that has not ended. `touched`: by the batch under
    way; no part of the state."""

    __slots__ = ("releasing", "touched")

    def __init__(self) -> None:
        super().__init__()
        self.releasing: set[str] = set()
        self.touched: dict[str, None] = {}

    def __setitem__(self, key: str, row: Workflow) -> None:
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

    def load(self, rows: Iterable[tuple[str, Workflow]]) -> None:
        """See Rows."""
        super().load(rows)
        self.releasing = {key for key, row in self.items() if row.running is not None}

    def check_invariants(self) -> None:
        """See Rows."""
        assert self.releasing == {key for key, row in self.items() if row.running is not None}
        for row in self.values():
            numbers = list(map(_NUMBER, row.versions))
            assert numbers == sorted(set(numbers))
            assert row.needed().issubset(numbers)
            assert row.running is None or row.pointers[row.running.label].version == row.running.old
            live = row.pointers.get(LIVE)
            assert live is None or not any(row[each].is_turned_back for each in (live.version, *live.before))


class Deleted(Struct, array_like=True, frozen=True, gc=False):
    """Where the numbers of a deleted workflow go on. It belongs to the tenant."""

    version: int
    moved: int
    at: float


WORKFLOWS: Final = Table(
    "workflows", "id TEXT, row BLOB", Workflows, home="tenant", at="workflows", is_big=True
)
DELETED: Final = Table(
    "deleted_workflows", "id TEXT, row BLOB", Rows[str, Deleted], home="tenant", at="deleted_workflows"
)
