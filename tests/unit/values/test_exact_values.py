"""Policy keys and data subjects are the same for a value from a workflow function and for one from outside."""

from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from node.language import codec
from node.values.data_subjects import evaluate_subjects
from node.values.policy_keys import compute_item_keys, compute_keys_or_shared
from node.worker.python_steps.user_steps import from_result
from thaiyyal.contract.conversion import dump

DUE = datetime(2027, 3, 26, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize(
    ("value", "hint", "path", "key"),
    [
        (UUID(int=7), Any, "", "00000000-0000-0000-0000-000000000007"),
        (UUID(int=7), UUID | str, "", "00000000-0000-0000-0000-000000000007"),
        (Decimal("19.90"), Any, "", "19.90"),
        (Decimal("19.90"), Decimal, "", "19.90"),
        (2.0, Any, "", "2"),
        (DUE, Any, "", "2027-03-26T09:00:00+01:00"),
        (DUE, datetime, "", "2027-03-26T09:00:00+01:00"),
        (("a", "b"), Any, "[1]", "b"),
        ({1: "a"}, Any, '["1"]', "a"),
    ],
)
def test_an_exact_value_gives_the_key_of_its_json_form(value, hint, path, key):
    inputs = {"x": from_result(dump(value, hint), "x")}
    assert compute_keys_or_shared([f"inputs.x{path}"], codec.encode(inputs), "t", "e", level=21) == [key]
    texts = [f"inputs.x{path}", f"item.x{path}"]
    keys = compute_item_keys(texts, [codec.encode({"item": inputs})], inputs, "t", "e")
    assert list(keys.values()) == [[key], [key]]
    assert evaluate_subjects([f"inputs.x{path}"], {"inputs": inputs}) == [key]


def test_a_replica_reads_no_tag_until_every_member_does():
    context = codec.encode({"x": dump(UUID(int=7), Any)})
    assert compute_keys_or_shared(["inputs.x"], context, "t", "e", level=20) == [""]
