"""The replicated table of catalogues: each one's source, key, and the payloads of its last valid edition."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.permissions import Permission
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.references import Reference
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import RowLimit, RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, SharedRows, Table
from node.features.templates.format.editions import CatalogueEdition, replacement_problem

BUILT_IN: Final = "built-in"
"""The name of the built-in catalogue, which has no row."""
catalogues_max: Final = 50
"""The limit on catalogues for the cluster, and for each tenant."""
all_catalogues_max: Final = 1000
"""The limit on catalogues across all owners, because the leader polls each one."""
_READER_GRACE_S: Final = 60.0  # lets in-flight requests finish reading the previous edition

Kind = Literal["folder", "git", "http"]
Key = tuple[str, str]  # (owner, name)


class CatalogueSource(Struct, frozen=True, array_like=True):
    """The location of a catalogue and the settings for fetching it.

    `key` is the public key in SSH format and `signer` is its fingerprint; both are empty if it is unsigned. Fetches use
    the policies and the `connection` of `tenant`. For a folder, `address` is only for display.
    """

    kind: Kind
    address: str
    ref: str
    tenant: str
    connection: str
    key: str
    signer: str
    key_comment: str
    every_s: float


class StoredEdition(Struct, frozen=True, array_like=True):
    """A verified edition of a catalogue in the payload store.

    `head` is the manifest payload, which names the others (storage.py). `payloads` lists all of them.
    """

    edition: CatalogueEdition
    commit: str
    templates: int
    left_out: int
    size: int
    head: str
    payloads: tuple[str, ...]


class Catalogue(Struct, frozen=True, array_like=True):
    """A catalogue's row. The catalogue and its payloads belong to a tenant or to the cluster.

    `revision` and `changed_at` change when it is removed and added again. `problem` is the reason why the last check,
    at `checked_at`, failed.
    """

    source: CatalogueSource
    taken: StoredEdition
    revision: str
    added_by: str
    changed_at: float = 0.0
    taken_at: float = 0.0
    checked_at: float = 0.0
    problem: str = ""


class Catalogues(Rows[Key, Catalogue]):
    """The catalogues by (owner, name). The owner is a tenant or `CLUSTER`."""

    __slots__ = ()

    def payloads_of(self, row: Catalogue) -> list[bytes]:
        return _payload_hashes(row.taken)

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the connections with which catalogues are fetched."""
        for key, row in self.items() if kind == "connection" else ():
            if row.source.tenant == tenant and row.source.connection:
                yield Reference(row.source.connection, "catalogue", key[1], permission=Permission.WORKFLOWS)


class _ClusterCatalogues(SharedRows):
    has_payloads = True

    def payloads(self, row: Catalogue) -> list[bytes]:
        return _payload_hashes(row.taken)


class _CatalogueCommand(Command, frozen=True):
    tenant_from = ("owner", "tenant")
    owner: str

    @property
    def is_shared(self) -> bool:
        return self.owner == CLUSTER


CATALOGUES: Final = Table(
    "catalogues",
    "owner TEXT, name TEXT, row BLOB",
    Catalogues,
    home="tenant",
    is_big=True,
    mover=RowMover(limit=RowLimit("all_catalogues_max", lambda _: all_catalogues_max)),
    shared=_ClusterCatalogues(CLUSTER),
)


class AddCatalogue(_CatalogueCommand, frozen=True, tag=400):
    """Adds a catalogue with its first edition."""

    name: str
    row: Catalogue

    def apply(self, context: ApplyContext) -> None:
        rows = CATALOGUES.of(context.state)
        existing = rows.get((self.owner, self.name))
        if existing is not None and existing.revision == self.row.revision:
            return
        check_can_add_catalogue(context.state, self.owner, self.name)
        _reference_payloads(context.state, self.owner, self.row.taken)
        rows[self.owner, self.name] = replace(
            self.row, changed_at=context.now, taken_at=context.now, checked_at=context.now
        )

    def audit_description(self) -> AuditDescription:
        about = f"{edition_text(self.row.taken)}, key {self.row.source.signer or 'none'}"
        return AuditDescription("addCatalogue", self.name, about, of_cluster=self.owner == CLUSTER)


class RenewCatalogue(_CatalogueCommand, frozen=True, tag=401):
    """Replaces a catalogue's edition."""

    name: str
    revision: str
    taken: StoredEdition

    def apply(self, context: ApplyContext) -> None:
        existing = _existing_row(context.state, self.owner, self.name, self.revision)
        if why := replacement_problem(self.taken.edition, existing.taken.edition):  # another node was faster
            raise Refusal("conflict", why)
        _reference_payloads(context.state, self.owner, self.taken)
        context.state.payloads.release(_payload_hashes(existing.taken), context.now + _READER_GRACE_S)
        CATALOGUES.of(context.state)[self.owner, self.name] = replace(
            existing, taken=self.taken, taken_at=context.now, checked_at=context.now, problem=""
        )

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "refreshCatalogue", self.name, edition_text(self.taken), of_cluster=self.owner == CLUSTER
        )


class RecordCatalogueCheck(_CatalogueCommand, frozen=True, tag=402):
    """Records a check that found no new edition, because of `problem` or because nothing changed."""

    name: str
    revision: str
    problem: str

    def apply(self, context: ApplyContext) -> None:
        existing = _existing_row(context.state, self.owner, self.name, self.revision)
        CATALOGUES.of(context.state)[self.owner, self.name] = replace(
            existing, checked_at=context.now, problem=self.problem
        )

    def audit_description(self) -> AuditDescription | None:
        if self.problem:  # the API call is audited as refused
            return None
        return AuditDescription("refreshCatalogue", self.name, "unchanged", of_cluster=self.owner == CLUSTER)


class RemoveCatalogue(_CatalogueCommand, frozen=True, tag=403):
    """Removes a catalogue. Workflows that were created from its templates remain."""

    name: str
    revision: str

    def apply(self, context: ApplyContext) -> None:
        existing = _existing_row(context.state, self.owner, self.name, self.revision)
        context.state.payloads.release(_payload_hashes(existing.taken), context.now)
        del CATALOGUES.of(context.state)[self.owner, self.name]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("removeCatalogue", self.name, of_cluster=self.owner == CLUSTER)


def check_can_add_catalogue(state: State, owner: str, name: str) -> None:
    """Raise `Refusal` if a new catalogue would exceed a limit, or its name would be ambiguous for any tenant."""
    rows = CATALOGUES.of(state)
    for other in sorted(each for each, its in rows if its == name):
        if CLUSTER in (owner, other) or other == owner:
            whose = f"tenant {other}" if other else "the cluster"
            raise Refusal(
                "conflict",
                f"{whose} already has a catalogue {name}: use another name, or remove that catalogue first",
            )
    if sum(each == owner for each, _ in rows) >= catalogues_max:
        raise Refusal(
            "conflict", f"there are already {catalogues_max} catalogues (limit: catalogues_max): remove one"
        )
    if len(rows) >= all_catalogues_max:
        text = f"all tenants together have {all_catalogues_max} catalogues (limit: all_catalogues_max)"
        raise Refusal("conflict", f"{text}: remove one")


def edition_text(taken: StoredEdition) -> str:
    """Describe an edition for the audit log."""
    return f"number {taken.edition.number}, sha256:{taken.edition.digest}"


def _existing_row(state: State, owner: str, name: str, revision: str) -> Catalogue:
    existing = CATALOGUES.of(state).get((owner, name))
    if existing is None or existing.revision != revision:
        raise Refusal("not_found", f"the catalogue {name} was removed in the meantime")
    return existing


def _reference_payloads(state: State, owner: str, taken: StoredEdition) -> None:
    for name in _payload_hashes(taken):
        payload = state.payloads.rows.get(name)
        if payload is None or not payload.stored or payload.tenant != owner:
            raise Refusal("payload_unknown", "the fetched data is missing or has expired; try again")
    state.payloads.load_references(_payload_hashes(taken))


def _payload_hashes(taken: StoredEdition) -> list[bytes]:
    return [bytes.fromhex(each) for each in dict.fromkeys(taken.payloads)]
