"""Encrypted data keys and secrets of tenants, in the state, the store and a snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.resources.vault import VaultLimits, VaultRow
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from tests.unit.coordinator.plans import Machine


def flushed(machine: Machine) -> FlushJob:
    job = FlushJob(machine.state, index=1, term=1, ended=[], accepted_before=0)
    assert job.encode_some(machine.state, count_max=10)
    return job


def answer(machine: Machine, command: c.Command) -> object:
    return machine.do(command).answers[-1]


def put(name: str = "TOKEN", value: bytes = b"sealed", **more: object) -> c.PutVaultRow:
    return c.PutVaultRow("shop", "secret", name, value, **more)  # type: ignore[arg-type]


def test_a_replaced_secret_keeps_its_creation_time():
    machine = Machine()
    first = answer(machine, put())
    machine.do(after=5.0)
    second = answer(machine, put(value=b"other"))
    assert isinstance(first, VaultRow)
    assert isinstance(second, VaultRow)
    assert second.created_at == first.created_at < second.changed_at
    assert machine.state.vault.rows.get(("other", "secret", "TOKEN")) is None


def test_only_one_of_two_concurrent_creations_succeeds():
    machine = Machine()
    answer(machine, put(instead_of=b""))
    refused = answer(machine, put(value=b"mine", instead_of=b""))
    assert isinstance(refused, CommandRefused)
    assert refused.code == "conflict"
    assert isinstance(answer(machine, put(value=b"again", instead_of=b"sealed")), VaultRow)


def test_a_data_key_is_never_overwritten_blindly():
    """The data encrypted with it would be lost."""
    machine = Machine()
    answer(machine, c.PutVaultRow("shop", "key", "k1", b"sealed", b""))
    refused = answer(machine, c.PutVaultRow("shop", "key", "k1", b"other"))
    assert isinstance(refused, CommandRefused)
    assert refused.code == "conflict"


def test_row_count_and_value_size_are_limited():
    machine = Machine()
    limits = VaultLimits(rows_per_tenant_max=1, value_bytes_max=10)
    vault = machine.state.vault
    vault.put(("shop", "secret", "A"), b"x", 1.0, limits, instead_of=None)
    for name, value, limit in (("B", b"x", "rows_per_tenant_max"), ("A", b"x" * 11, "value_bytes_max")):
        with pytest.raises(Refusal) as refused:
            vault.put(("shop", "secret", name), value, 1.0, limits, instead_of=None)
        assert (refused.value.code, refused.value.limit) == ("overloaded", limit)


def test_secrets_can_be_deleted_and_data_keys_cannot():
    machine = Machine()
    answer(machine, c.PutVaultRow("shop", "key", "k1", b"sealed", b""))
    answer(machine, put())
    assert answer(machine, c.DeleteSecret("shop", "TOKEN")) is None
    refused = answer(machine, c.DeleteSecret("shop", "k1"))
    assert isinstance(refused, CommandRefused)
    assert refused.code == "not_found"
    assert list(machine.state.vault.of_tenant("shop")) == [("key", "k1")]


def test_the_store_and_its_snapshot_retain_vault_rows(tmp_path: Path):
    machine = Machine()
    answer(machine, put())
    answer(machine, put("GONE"))
    store = LiveStore(tmp_path / "live.db", schema())
    store.write(flushed(machine))
    answer(machine, c.DeleteSecret("shop", "GONE"))
    store.write(flushed(machine))
    _, chunks = store.begin_snapshot()
    other = LiveStore(tmp_path / "other.db", schema())
    installed, _ = other.install(chunks)
    for state in (store.load()[0], installed):
        assert state.vault.of_tenant("shop") == machine.state.vault.of_tenant("shop")
        assert len(state.vault.rows) == 1
    store.close()
    other.close()
