"""Tests catalogues in the replicated state: their payloads, names and count limit."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.resources.payloads import PAYLOADS
from node.features import schema
from node.features.templates.background import due_for_refresh
from node.features.templates.format.editions import CatalogueEdition
from node.features.templates.queries import CatalogueListing
from node.features.templates.state import (
    CATALOGUES,
    AddCatalogue,
    Catalogue,
    CatalogueSource,
    RemoveCatalogue,
    RenewCatalogue,
    StoredEdition,
    catalogues_max,
)
from node.values.references import manifest_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine

SOURCE = CatalogueSource("folder", "flows", "", "shop", "", "", "", "", 3600)
YEAR = 365 * 86_400.0


def stored(machine: Machine, number: int, owner: str = "shop") -> StoredEdition:
    manifest = manifest_of([bytes([number])], owner)
    name = manifest.reference.hash
    machine.do(c.PinPayload(1, manifest.head, manifest.chunks[0], 1.0, owner), c.PayloadStored(name, 1.0))
    return StoredEdition(
        CatalogueEdition("flows", number, YEAR, str(number)), "", 1, 0, 1, name.hex(), (name.hex(),) * 2
    )


def refusal(machine: Machine, command: c.Command) -> str:
    answer = machine.do(command).answers[-1]
    return answer.message if isinstance(answer, CommandRefused) else ""


def add(machine: Machine, owner: str, name: str, revision: str = "r") -> str:
    return refusal(
        machine, AddCatalogue(owner, name, Catalogue(SOURCE, stored(machine, 1, owner), revision, "me"))
    )


def collected(machine: Machine) -> list[str]:
    return [each.hex() for each in machine.state.payloads.expired(machine.state.now + YEAR)]


def test_only_the_payloads_of_the_current_edition_are_retained():
    machine = Machine()
    assert not add(machine, "shop", "team")
    first, second = stored(machine, 1), stored(machine, 2)
    assert collected(machine) == [second.head]
    assert not refusal(machine, RenewCatalogue("shop", "team", "r", second))
    assert collected(machine) == [first.head]
    assert not refusal(machine, RemoveCatalogue("shop", "team", "r"))
    assert sorted(collected(machine)) == sorted([first.head, second.head])


def test_state_loaded_from_disk_also_retains_the_payloads():
    machine = Machine()
    add(machine, "shop", "team")
    again = schema().state()
    for table in (PAYLOADS, CATALOGUES):
        rows = table.of(machine.state).items()
        table.of(again).load((key, table.unpack(table.pack(row))) for key, row in rows)
    again.rebuild_indexes()
    assert len(again.payloads.rows) == 1
    assert not list(again.payloads.expired(machine.state.now + YEAR))


def test_a_slow_node_restores_neither_an_older_edition_nor_a_removed_catalogue():
    machine = Machine()
    add(machine, "shop", "team")
    machine.do(RenewCatalogue("shop", "team", "r", stored(machine, 3)))
    assert refusal(machine, RenewCatalogue("shop", "team", "r", stored(machine, 2))) == transcribed("3")
    machine.do(RemoveCatalogue("shop", "team", "r"))
    add(machine, "shop", "team", "with another key")
    assert refusal(machine, RenewCatalogue("shop", "team", "r", stored(machine, 4))) == transcribed()
    assert CATALOGUES.of(machine.state)["shop", "team"].taken.edition.number == 1


def test_a_catalogue_cannot_hold_the_payloads_of_another_tenant():
    machine = Machine()
    row = Catalogue(SOURCE, stored(machine, 1, "bank"), "r", "me")
    assert refusal(machine, AddCatalogue("shop", "team", row)) == transcribed()


def test_catalogue_names_are_unique_per_tenant_and_limited_to_fifty():
    machine = Machine()
    assert [add(machine, owner, "team") for owner in ("shop", "shop", "bank")] == ["", "", ""]
    assert add(machine, "shop", "team", "another") == transcribed("shop", "team")
    assert "tenant bank already has" in add(machine, CLUSTER, "team")
    assert not add(machine, CLUSTER, "all")
    assert add(machine, "shop", "all") == transcribed()
    assert not any(add(machine, "shop", f"c{number}") for number in range(catalogues_max - 1))
    assert "catalogues_max" in add(machine, "shop", "one-more")
    assert not add(machine, "bank", "one-more")


def test_the_leader_refreshes_catalogues_fairly_across_owners():
    source, taken = replace(SOURCE, kind="git", every_s=60), stored(Machine(), 1)
    looks = [("slow", "a", 1), ("slow", "b", 2), ("slow", "c", 990), ("shop", "d", 500), ("bank", "e", 999)]
    rows = [
        CatalogueListing(owner, name, Catalogue(source, taken, "r", "me", checked_at=at))
        for owner, name, at in looks
    ]
    assert [each.name for each in due_for_refresh(rows, 1000)] == ["d", "a", "b"]
