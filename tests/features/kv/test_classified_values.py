"""Tests the encryption key row of a classified value. The tests on a real node are in
tests/process/privacy/classified_data.
"""

from __future__ import annotations

from node.coordinator.state.effects import CommandRefused
from node.features.kv.state import KvClassification, PutKv
from node.features.privacy.protection.key_rows import key_rows_of
from node.language.messages import NewDataKey
from node.values.class_keys import ClassKeys, hash_subjects
from node.values.classified_format import KeyScope
from tests.features.kv.test_state import delete, put
from tests.unit.coordinator.plans import Machine

ANN = hash_subjects(bytes(32), ["ann@example.org"])


def put_classified(number, if_revision=None, operation=""):
    row = NewDataKey(bytes([number]) * 13, bytes(16), ANN, ("payment",))
    value = (
        ClassKeys(bytes(32), seeds={row.id: row.seed}).encryptor(KeyScope(row.id, row.classes)).encrypt(b"1")
    )
    return PutKv("shop", "a", value, if_revision, operation or f"m{number}", KvClassification(row, True))


def rows_after(machine, command):
    machine.do(command)
    return [id[0] for id in key_rows_of(machine.state).ids_for_subject(ANN)]


def test_a_row_lives_as_long_as_its_value():
    machine = Machine()
    assert rows_after(machine, put_classified(1)) == [1]
    assert rows_after(machine, put_classified(2, operation="m1")) == [1], "a repetition"
    assert rows_after(machine, put_classified(3, if_revision=0)) == [1], "refused"
    assert rows_after(machine, put_classified(4)) == [4]
    assert rows_after(machine, delete()) == []
    assert key_rows_of(machine.state).page() == []


def test_a_plain_value_can_replace_a_classified_one_only_after_its_erasure():
    machine = Machine()
    machine.do(put_classified(1))
    assert isinstance(machine.do(put()).answers[-1], CommandRefused)
    key_rows_of(machine.state).erase(b"\1" * 13, 1.0)
    assert not isinstance(machine.do(put()).answers[-1], CommandRefused)
    assert key_rows_of(machine.state).page() == []
