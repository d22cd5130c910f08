"""Tests classified values in the key-value store."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.process.privacy.classified_data.helpers import erase, files_with
from tests.support.rigs.classified_data import Refused
from tests.transcripts import transcribed

ANN = "plugh-kv@example.org"


def put(person, name, value, classes=None, **more):
    return person.send("PUT", f"/v1/kv/{name}", {"value": value, "class": classes, **more})


def test_a_value_is_masked_and_in_no_file(cluster, admin, support):
    kept = put(support, "a", {"to": ANN}, "payment", subject=ANN, key="plugh-kv")
    assert (kept["value"], kept["class"]) == ({"to": ANN}, ["payment"])
    assert put(support, "a", {"to": ANN}, "payment", subject=ANN, key="plugh-kv") == kept
    assert support.get("/v1/kv/a") == kept | {"value": "[payment]"}
    assert admin.get("/v1/kv/a") == kept
    assert files_with(cluster, "plugh-kv") == []


def test_neither_data_class_nor_subject_is_dropped_by_accident(support):
    put(support, "b", 1, subject=17)
    for value, more, why in [
        (2, {}, transcribed(409, "personal")),
        (2, {"classes": "health"}, transcribed(409)),
        ("[personal]", {"subject": 17}, transcribed()),
        (2, {"classes": "helth", "subject": 17}, transcribed("class_unknown")),
        (2, {"classes": "none", "subject": 17}, transcribed()),
        (2, {"subject": " "}, transcribed()),
    ]:
        with pytest.raises(Refused, check=why):
            put(support, "b", value, **more)
    with pytest.raises(Refused, check=transcribed()):
        put(support, "of-Bob@example.org", 1, subject="bob@example.org")
    assert put(support, "b", 2, "health", subject=[])["class"] == ["health"]
    put(support, "b", 3, "none")
    assert support.get("/v1/kv/b")["value"] == 3


def test_a_value_that_is_replaced_all_the_time_is_never_without_its_key(admin):
    put(admin, "c", 1, "health")
    with ThreadPoolExecutor(3) as pool:
        writes = [pool.submit(put, admin, "c", 1, "health") for _ in range(40)]
        while not writes[-1].done():
            assert admin.get("/v1/kv/c")["value"] == 1


def test_a_value_under_legal_hold_cannot_change_and_an_erased_one_is_masked(admin):
    put(admin, "d", 1, subject="eve@example.org")
    admin.send("PUT", "/v1/data/holds/case", {"subject": "eve@example.org", "why": "court"})
    with pytest.raises(Refused, check=transcribed()):
        put(admin, "d", 2, "none")
    with pytest.raises(Refused, check=transcribed()):
        admin.send("DELETE", "/v1/kv/d")
    admin.send("DELETE", "/v1/data/holds/case")
    erase(admin, "eve@example.org")
    assert admin.get("/v1/kv/d")["value"].startswith("[personal, erased 20")
