"""Catalogues by owner and name: where each comes from, its key, and the payloads that hold its last good state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.audit_records import CLUSTER
from node.coordinator.state.commands import Command, Told
from node.coordinator.state.levels import TEMPLATES_LEVEL
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from workflow.templates.editions import Edition, why_not_after

BUILT_IN: Final = "built-in"
"""It has no row."""
catalogues_max: Final = 50
"""Of the cluster, and of each tenant."""
all_catalogues_max: Final = 1000
"""Of all together: the leader fetches each."""
_READERS_S: Final = 60.0  # whoever has just looked a catalogue up may still read what it had

Kind = Literal["folder", "git", "http"]
Key = tuple[str, str]  # (owner, name)


class Source(Struct, frozen=True, array_like=True):
    """`key`: the public one, as SSH writes it, and `signer` its fingerprint; "": it has none. `tenant`: by whose rules
    and `connection` it is fetched. `address` of a folder is only shown."""

    kind: Kind
    address: str
    ref: str
    tenant: str
    connection: str
    key: str
    signer: str
    key_comment: str
    every_s: float


class Taken(Struct, frozen=True, array_like=True):
    """A state that has passed. `head`: the payload that names the others (gallery.py); `payloads`: all of them."""

    edition: Edition
    commit: str
    templates: int
    left_out: int
    size: int
    head: str
    payloads: tuple[str, ...]


class Catalogue(Struct, frozen=True, array_like=True):
    """It belongs to a tenant, or to the cluster, and so do its payloads. `revision` is another when it is removed and
    added anew, at `changed_at`. `problem`: why the last look, at `checked_at`, has brought nothing."""

    source: Source
    taken: Taken
    revision: str
    added_by: str
    changed_at: float = 0.0
    taken_at: float = 0.0
    checked_at: float = 0.0
    problem: str = ""


class Catalogues(Rows[Key, Catalogue]):
    """The owner is a tenant, or CLUSTER."""

    __slots__ = ()

    def referred_payloads(self) -> Iterator[list[bytes]]:
        """See Rows."""
        return (_names(row.taken) for row in self.values())


CATALOGUES: Final = Table(
    "catalogues", "owner TEXT, name TEXT, row BLOB", Catalogues, home="tenant", is_big=True
)


class AddCatalogue(Command, frozen=True, tag=400):
    """Keep a catalogue with its first state."""

    feature_level = TEMPLATES_LEVEL
    owner: str
    name: str
    row: Catalogue

    def apply(self, at: Moment) -> None:
        rows = CATALOGUES.of(at.state)
        known = rows.get((self.owner, self.name))
        if known is not None and known.revision == self.row.revision:
            return
        check_room(at.state, self.owner, self.name)
        _hold(at.state, self.owner, self.row.taken)
        rows[self.owner, self.name] = replace(self.row, changed_at=at.now, taken_at=at.now, checked_at=at.now)

    def told(self) -> Told:
        about = f"{edition_text(self.row.taken)}, key {self.row.source.signer or 'none'}"
        return Told("addCatalogue", self.name, about, of_cluster=self.owner == CLUSTER)


class RenewCatalogue(Command, frozen=True, tag=401):
    """Take another state of it."""

    feature_level = TEMPLATES_LEVEL
    owner: str
    name: str
    revision: str
    taken: Taken

    def apply(self, at: Moment) -> None:
        known = _known(at.state, self.owner, self.name, self.revision)
        if why := why_not_after(self.taken.edition, known.taken.edition):  # another node was faster
            raise Refusal("conflict", why)
        _hold(at.state, self.owner, self.taken)
        at.state.payloads.release(_names(known.taken), at.now + _READERS_S)
        CATALOGUES.of(at.state)[self.owner, self.name] = replace(
            known, taken=self.taken, taken_at=at.now, checked_at=at.now, problem=""
        )

    def told(self) -> Told:
        return Told("refreshCatalogue", self.name, edition_text(self.taken), of_cluster=self.owner == CLUSTER)


class NoteCatalogue(Command, frozen=True, tag=402):
    """A look has brought nothing: for this reason, or because nothing is new."""

    feature_level = TEMPLATES_LEVEL
    owner: str
    name: str
    revision: str
    problem: str

    def apply(self, at: Moment) -> None:
        known = _known(at.state, self.owner, self.name, self.revision)
        CATALOGUES.of(at.state)[self.owner, self.name] = replace(
            known, checked_at=at.now, problem=self.problem
        )

    def told(self) -> Told | None:
        if self.problem:  # the call is recorded as refused
            return None
        return Told("refreshCatalogue", self.name, "unchanged", of_cluster=self.owner == CLUSTER)


class RemoveCatalogue(Command, frozen=True, tag=403):
    """Forget it. Workflows that were made from its templates stay."""

    feature_level = TEMPLATES_LEVEL
    owner: str
    name: str
    revision: str

    def apply(self, at: Moment) -> None:
        known = _known(at.state, self.owner, self.name, self.revision)
        at.state.payloads.release(_names(known.taken), at.now)
        del CATALOGUES.of(at.state)[self.owner, self.name]

    def told(self) -> Told:
        return Told("removeCatalogue", self.name, of_cluster=self.owner == CLUSTER)


def check_room(state: State, owner: str, name: str) -> None:
    """For a new one. A name means one catalogue to whoever sees it. Raises Refusal."""
    rows = CATALOGUES.of(state)
    for other in sorted(each for each, its in rows if its == name):
        if CLUSTER in (owner, other) or other == owner:
            whose = f"tenant {other}" if other else "the cluster"
            raise Refusal(
                "conflict", f"{whose} has a catalogue {name}: take another name, or remove that first"
            )
    if sum(each == owner for each, _ in rows) >= catalogues_max:
        raise Refusal(
            "conflict", f"there are {catalogues_max} catalogues (limit: catalogues_max): remove one"
        )
    if len(rows) >= all_catalogues_max:
        text = f"all tenants together have {all_catalogues_max} catalogues (limit: all_catalogues_max)"
        raise Refusal("conflict", f"{text}: remove one")


def edition_text(taken: Taken) -> str:
    """For the audit log."""
    return f"number {taken.edition.number}, sha256:{taken.edition.digest}"


def _known(state: State, owner: str, name: str, revision: str) -> Catalogue:
    known = CATALOGUES.of(state).get((owner, name))
    if known is None or known.revision != revision:
        raise Refusal("not_found", f"the catalogue {name} was removed meanwhile")
    return known


def _hold(state: State, owner: str, taken: Taken) -> None:
    for name in _names(taken):
        payload = state.payloads.rows.get(name)
        if payload is None or not payload.stored or payload.tenant != owner:
            raise Refusal("payload_unknown", "what was fetched is not stored (any more); try again")
    state.payloads.load_references(_names(taken))


def _names(taken: Taken) -> list[bytes]:
    return [bytes.fromhex(each) for each in dict.fromkeys(taken.payloads)]
