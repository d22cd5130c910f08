"""Tests packages in the replicated state: their wheels, their names, and the references that block removal."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.commands.workflows import RegistrationDetails
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.resources.connections import StoredConnection
from node.coordinator.state.resources.packages import StoredPackage, Wheel
from node.coordinator.state.resources.vault import VaultRow
from node.coordinator.state.tables import encode
from node.features.integrations.packages import state
from node.features.integrations.packages.state import AddPackage, DropVersionsWith, RemovePackage
from node.language.packages.descriptions import (
    ConnectionTypeDescription,
    PackageDescription,
    StepTypeDescription,
)
from node.schema.feature_levels import LEVEL_0_23
from node.values.references import manifest_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain, put

YEAR = 365 * 86_400.0


def uploaded(
    machine: Machine, name: str = "acme", version: str = "1", tenant: str = CLUSTER
) -> StoredPackage:
    manifest = manifest_of([b"PK"], tenant)
    machine.do(
        c.PinPayload(2, manifest.head, manifest.chunks[0], 1.0, tenant),
        c.PayloadStored(manifest.reference.hash, 1.0),
    )
    wheel = Wheel("a.whl", "00", 2, manifest.reference.hash.hex(), name, version)
    return StoredPackage(
        PackageDescription(
            name=name,
            version=version,
            steps={"acme.do": StepTypeDescription()},
            connections={"acme": ConnectionTypeDescription()},
        ),
        (wheel,),
        "r1",
    )


def refusal(machine: Machine, command: c.Command) -> str:
    answer = machine.do(command).answers[-1]
    return answer.message if isinstance(answer, CommandRefused) else ""


def test_a_wheel_stays_until_the_last_package_that_has_it_is_removed():
    machine = Machine()
    rows = [uploaded(machine, version=version) for version in ("1.9", "1.10")]
    machine.do(*[AddPackage(row, "") for row in rows * 2])
    assert machine.state.packages.catalog.newest("steps")["acme.do"].version == "1.10"
    for row, left in zip(rows, (1, 0), strict=True):
        machine.do(RemovePackage(row.described.pin), c.DropPayloads(row.payloads), after=YEAR)
        assert len(machine.state.payloads.rows) == left
    assert refusal(machine, AddPackage(rows[0], "")) == transcribed()


def test_a_tenant_upload_is_not_accepted_as_a_wheel():
    machine = Machine()
    assert refusal(machine, AddPackage(uploaded(machine, tenant="shop"), "")) == transcribed()


def test_a_taken_name_a_concurrent_change_and_too_many_packages_are_rejected(monkeypatch):
    monkeypatch.setattr(state, "packages_max", 2)
    machine = Machine()
    row = uploaded(machine)
    machine.do(AddPackage(row, ""))
    assert refusal(machine, AddPackage(uploaded(machine, "other"), "")) == transcribed("acme.do", "acme==1")
    assert "concurrently" in refusal(machine, AddPackage(replace(row, revision="r2"), ""))
    assert not refusal(machine, AddPackage(uploaded(machine, version="2"), ""))
    assert "packages_max" in refusal(machine, AddPackage(uploaded(machine, version="3"), ""))
    assert not refusal(machine, AddPackage(replace(row, revision="r2"), "r1"))


def test_an_unused_package_is_removed_with_its_plans():
    machine, plan = Machine(), replace(chain(1), packages=("acme==1",))
    machine.do(
        AddPackage(uploaded(machine), ""), put(plan), c.RegisterWorkflow("shop/order", plan.hash, "", "")
    )
    machine.start(plan, "x1")
    assert refusal(machine, RemovePackage("acme==1")) == transcribed("order@1", "shop", "x1")
    machine.do(c.DeleteWorkflow("shop/order"))
    assert refusal(machine, RemovePackage("acme==1")) == transcribed("x1")
    machine.do(c.Terminate("x1", "", "", ""))
    assert not refusal(machine, RemovePackage("acme==1"))
    assert not machine.state.definitions


def test_a_connection_blocks_removal_of_the_last_version_that_has_its_type():
    machine = Machine()
    machine.do(*[AddPackage(uploaded(machine, version=version), "") for version in "12"])
    kept = encode(StoredConnection("acme", "{}", (), (), "s"))
    machine.state.vault.put_unchecked(("shop", "connection", "desk"), VaultRow(kept, 0.0, 0.0))
    assert not refusal(machine, RemovePackage("acme==2"))
    assert refusal(machine, RemovePackage("acme==1")) == transcribed("desk", "shop")


def test_only_old_workflow_versions_are_dropped_with_a_package_and_rollbacks_skip_them():
    machine, removal, dropping = Machine(), RemovePackage("acme==1"), DropVersionsWith("acme==1", "order")
    machine.state.level = LEVEL

    def register(steps: int, *pins: str, hold: bool = False) -> None:
        plan, how = replace(chain(steps), packages=pins), RegistrationDetails(b"%d" % steps, hold=hold)
        machine.do(put(plan), c.RegisterWorkflow("order", plan.hash, "", "", how=how))

    machine.do(AddPackage(uploaded(machine), ""))
    register(1)
    register(2, "acme==1")
    register(3, hold=True)
    machine.do(dropping)
    assert refusal(machine, removal) == transcribed("order@2")
    register(3)
    assert refusal(machine, removal) == transcribed("order@2", "--drop-versions")
    register(4, "acme==1", hold=True)
    machine.do(dropping)
    assert refusal(machine, removal) == transcribed("order@4")
    register(5, hold=True)
    machine.do(dropping)
    assert not refusal(machine, removal)
    workflow = machine.state.workflows["order"]
    assert [each.version for each in workflow.versions] == [1, 3, 5]
    assert (workflow.effective_labels["live"].before, len(machine.state.definitions)) == ((1,), 3)


def test_more_than_200_versions_need_the_feature_level_of_code_workflows():
    machine = Machine()
    row = uploaded(machine)
    rows = [replace(row, described=replace(row.described, version=str(number))) for number in range(201)]
    machine.state.level = LEVEL_0_23 - 1
    machine.do(*[AddPackage(each, "") for each in rows])
    assert len(machine.state.packages) == 200
    machine.state.level = LEVEL_0_23
    assert not refusal(machine, AddPackage(rows[-1], ""))
