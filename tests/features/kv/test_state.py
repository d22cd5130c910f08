"""Tests the key-value store in the replicated state, on disk, and on the leader."""

from __future__ import annotations

from itertools import count
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.limits import KvLimits
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.errors import Conflict, NotFound
from node.features import schema
from node.features.kv.queries import DeleteKvMutation, GetKv, PutKvMutation
from node.features.kv.state import CHANGES, VALUES, KvEntry, KvName
from node.features.kv.state import DeleteKv as DeleteValue
from node.features.kv.state import PutKv as PutValue
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine
from tests.unit.coordinator.rig import running

OPERATIONS = count()


def put(key: str = "a", value: bytes = b"1", if_revision: int | None = None, operation: str = "") -> PutValue:
    return PutValue("shop", key, value, if_revision, operation or f"op{next(OPERATIONS)}")


def delete(key: str = "a", if_revision: int | None = None, operation: str = "") -> DeleteValue:
    return DeleteValue("shop", key, if_revision, operation or f"op{next(OPERATIONS)}")


def test_revisions_are_never_reused():
    machine = Machine()
    first = machine.do(put()).answers[-1]
    machine.do(delete())
    second = machine.do(put()).answers[-1]
    assert isinstance(first, KvEntry)
    assert isinstance(second, KvEntry)
    assert first.revision < second.revision
    refused = machine.do(put(value=b"2", if_revision=first.revision)).answers[-1]
    assert isinstance(refused, CommandRefused)
    assert refused.code == "conflict"
    assert VALUES.of(machine.state).get(("shop", "a")) == second
    assert VALUES.of(machine.state).get(("other", "a")) is None


def test_a_write_over_a_limit_is_rejected_and_changes_nothing():
    machine = Machine()
    few = KvLimits(keys_per_tenant_max=1, key_chars_max=3, value_bytes_max=4, bytes_per_tenant_max=154)
    machine.state.limits = replace(machine.state.limits, kv=few)
    kept = machine.do(put("abc", if_revision=0)).answers[-1]
    for key, value, limit in (
        ("b", b"1", "keys_per_tenant_max"),
        ("", b"1", "key_chars_max"),
        ("abcd", b"1", "key_chars_max"),
        ("abc", b"12345", "value_bytes_max"),
        ("abc", b"1234", "bytes_per_tenant_max"),
    ):
        refused = machine.do(put(key, value)).answers[-1]
        assert isinstance(refused, CommandRefused)
        assert refused.limit == limit
    assert VALUES.of(machine.state) == {("shop", "abc"): kept}


@given(
    st.lists(
        st.tuples(
            st.sampled_from("ab"), st.text("xy", min_size=1, max_size=2), st.none() | st.binary(max_size=2)
        )
    )
)
def test_the_store_behaves_like_one_dictionary_per_tenant(changes: list[tuple[str, str, bytes | None]]):
    machine, known = Machine(), dict[KvName, bytes]()
    for number, (tenant, key, value) in enumerate(changes):
        if value is not None:
            machine.do(PutValue(tenant, key, value, None, str(number)))
            known[tenant, key] = value
        elif (tenant, key) in known:
            machine.do(DeleteValue(tenant, key, None, str(number)))
            del known[tenant, key]
    kv = VALUES.of(machine.state)
    assert {name: entry.value for name, entry in kv.items()} == known
    for tenant in "ab":
        keys = sorted(key for owner, key in known if owner == tenant)
        assert [key for key, _ in kv.page(tenant, prefix="", after=None, limit=100)] == keys
        with_x = [key for key in keys if key.startswith("x")]
        assert [key for key, _ in kv.page(tenant, prefix="x", after=None, limit=2)] == with_x[:2]
        assert [key for key, _ in kv.page(tenant, prefix="x", after="xx", limit=9)] == [
            key for key in with_x if key > "xx"
        ]


def flush(machine: Machine, store: LiveStore, index: int) -> None:
    job = FlushJob(machine.state, index=index, term=1, ended=[], accepted_before=0)
    assert job.encode_some(machine.state, count_max=10)
    store.write(job)


def test_values_and_the_last_revision_come_back_from_the_store_and_a_snapshot(tmp_path: Path):
    machine = Machine()
    store, other = (
        LiveStore(tmp_path / "live.db", schema()),
        LiveStore(tmp_path / "other.db", schema()),
    )
    machine.do(put("a"), put("b"), put("c"), delete("c"))
    flush(machine, store, 1)
    machine.do(put("a", b"2"), delete("b"))
    flush(machine, store, 2)
    _, chunks = store.begin_snapshot()
    for state in (store.load()[0], other.install(chunks)[0]):
        assert VALUES.of(state).get(("shop", "a")) == VALUES.of(machine.state).get(("shop", "a"))
        assert (VALUES.of(state).get(("shop", "b")), CHANGES.of(state).revision) == (None, 6)
        VALUES.of(state).check_invariants()
    store.close()
    other.close()


def test_a_repeated_operation_changes_nothing_even_after_other_writes(tmp_path: Path):
    machine = Machine()
    store = LiveStore(tmp_path / "live.db", schema())
    first = machine.do(put(value=b"old", operation="x")).answers[-1]
    machine.do(put(value=b"new"), delete("a", operation="y"), put(value=b"newest"))
    flush(machine, store, 1)
    restarted = Machine()
    restarted.state = store.load()[0]
    store.close()
    for replica in (machine, restarted):
        assert replica.do(put(value=b"old", operation="x")).answers[-1] == first
        assert replica.do(delete("a", operation="y")).answers[-1] is None
        kept = VALUES.of(replica.state).get(("shop", "a"))
        assert kept is not None
        assert kept.value == b"newest"


def test_the_number_of_remembered_operations_is_limited(tmp_path: Path):
    machine = Machine()
    machine.state.limits = replace(machine.state.limits, kv=KvLimits(operations_kept=2))
    store = LiveStore(tmp_path / "live.db", schema())
    machine.do(put(operation="x"), put(operation="y"))
    flush(machine, store, 1)
    machine.do(put(operation="z"))
    flush(machine, store, 2)
    assert list(CHANGES.of(store.load()[0])) == list(CHANGES.of(machine.state)) == [2, 3]
    store.close()


async def test_the_leader_handles_put_get_and_delete(tmp_path: Path):
    async with running(tmp_path, {}) as rig:
        ask = engine_of(rig.engine).call_leader
        first = await ask(PutKvMutation("t", "k", b"\x01", 0))
        assert await ask(GetKv("t", "k")) == first
        with pytest.raises(Conflict, check=transcribed("1")):
            await ask(PutKvMutation("t", "k", b"\x02", 0))
        await ask(DeleteKvMutation("t", "k", first.revision))
        with pytest.raises(NotFound):
            await ask(DeleteKvMutation("t", "k"))
