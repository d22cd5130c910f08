"""Tests `File` values in the inputs and results of clients and Python steps."""

from __future__ import annotations

import json
import pickle
from typing import Any

import pytest

from cli.ui.text import json_text, value_text
from tests.transcripts import transcribed
from thaiyyal import File
from thaiyyal.files import from_json, to_json

LOGO = File(b"\x89PNG", "image/png", "logo.png")


def test_a_file_is_bytes_that_know_their_type_and_name():
    assert LOGO == b"\x89PNG"
    assert (LOGO.type, LOGO.name, len(LOGO)) == ("image/png", "logo.png", 4)
    assert (File(b"x").type, File(b"x").name) == (None, None)
    copy = pickle.loads(pickle.dumps(LOGO))
    assert (copy, copy.type, copy.name) == (LOGO, "image/png", "logo.png")
    assert repr(LOGO) == "File(4 bytes, 'image/png', 'logo.png')"


def test_files_round_trip_through_json():
    text = to_json({"files": [LOGO, b"\x00", bytearray(b"\x01")], "n": 10**30})
    found = from_json(text.encode())
    assert found == {"files": [b"\x89PNG", b"\x00", b"\x01"], "n": 10**30}
    assert (found["files"][0].type, found["files"][0].name) == ("image/png", "logo.png")
    assert json.loads(text)["files"][1] == {"$bytes": "AA=="}


@pytest.mark.parametrize(
    "similar",
    [{"$bytes": "no!"}, {"$bytes": 5}, {"$bytes": "AA==", "type": 5}, {"$bytes": "AA==", "size": 1}],
)
def test_an_object_that_only_resembles_a_file_is_unchanged(similar: Any):
    assert from_json(json.dumps(similar)) == similar


def test_values_that_json_cannot_represent_are_rejected():
    with pytest.raises(ValueError, match="not JSON"):
        to_json(float("nan"))
    with pytest.raises(TypeError, check=transcribed("set")):
        to_json({1})


def test_a_file_is_truncated_in_text_output_and_complete_in_json():
    big = File(bytes(5000), "image/png", None)
    assert value_text({"logo": big}) == (
        '{"logo": {"$bytes": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA… (4.9 KiB)", "type": "image/png"}}'
    )
    assert from_json(json_text({"logo": big})) == {"logo": bytes(5000)}
