"""Tests that damaged, huge and malicious ZIP files are rejected with a reason before they use much time or memory."""

from __future__ import annotations

import gzip
import json
import struct
import tracemalloc
import zipfile

import pytest

from node.errors import TooLarge
from node.features.debugging.bundles.format import file_limits
from node.features.debugging.bundles.format.file import BundleInvalid, pack_bundle, unpack_bundle
from node.features.debugging.bundles.format.json_text import checksum_of
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from tests.transcripts import transcribed
from tests.unit.debugging.bundles.files import changed, eventful, unzipped, zip_of

MIB = 1 << 20


@pytest.fixture(scope="module")
def data():
    return pack_bundle(eventful())


def reason(data):
    with pytest.raises(BundleInvalid) as refused:
        unpack_bundle(data)
    assert refused.value.message.isprintable()
    return refused.value.message


def with_files(**more):
    return lambda data: zip_of(unzipped(data) | more)


def without(name):
    return lambda data: zip_of({other: each for other, each in unzipped(data).items() if other != name})


def in_file(name, change):
    return lambda data: changed(data, name, change)


def in_versions(**fields):
    return in_file("versions.json", lambda versions: versions.update(fields))


def in_record(**fields):
    return in_file("recording.json", lambda recording: recording["record"].update(fields))


def with_move(**move):
    return in_file("recording.json", lambda recording: recording["moves"].insert(1, {"at": 1, **move}))


def with_answer(answer):
    taken = {"about": "keyed", "segment": 0, "path": [], "answer": answer}
    return with_move(**{"is": "AsTold", "count": 0, "taken": [taken]})


def in_directory(data, offset, field):
    """Overwrite a field in the last file's central directory entry."""
    at = data.rindex(b"PK\1\2") + offset
    return data[:at] + field + data[at + len(field) :]


def twice(data):
    with pytest.warns(UserWarning, match="Duplicate"):
        return zip_of([*unzipped(data).items(), ("events.json", b"[]")])


def many_steps(data):
    """Add about 9,000 steps to one task, and 200 events that skip it."""

    def widen(recording):
        recording["plan"]["step_ids"] += [f"s{at}" for at in range(9000)]
        recording["plan"]["segments"][0]["steps"] += range(10, 9000)

    skipped = [{"kind": "skipped", "at": 1, "segment": 0}] * 200
    return changed(
        changed(data, "recording.json", widen), "events.json", lambda events: events.extend(skipped)
    )


def long_names(data):
    data = changed(data, "recording.json", lambda it: it["plan"]["step_ids"].__setitem__(0, "a" * MIB))
    return changed(
        data, "events.json", lambda it: it.extend([{"kind": "skipped", "at": 1, "segment": 0}] * 300)
    )


def of_later(data):
    data = in_record(slice=1)(data)
    checksum = checksum_of(json.loads(unzipped(data)["recording.json"]))
    return changed(data, "versions.json", lambda it: it["checksums"].update({"recording.json": checksum}))


def nested(depth):
    return lambda data: zip_of(
        (files := unzipped(data))
        | {"recording.json": files["recording.json"].replace('"grüß"'.encode(), b"[" * depth + b"]" * depth)}
    )


REFUSED = {
    "empty": lambda data: b"",
    "plain JSON": lambda data: b'{"nodes": []}',
    "Git LFS pointer": lambda data: b"version https://git-lfs.github.com/spec/v1\n",
    "gzip file": gzip.compress,
    "saved as text": lambda data: data.decode("latin-1").encode("utf-16"),
    "truncated": lambda data: data[:-30],
    "damaged versions.json": lambda data: data[:60] + b"\0\0" + data[62:],
    "wrong size of events.json": lambda data: in_directory(data, 24, struct.pack("<I", 5)),
    "password": lambda data: in_directory(data, 8, b"\1"),
    "bzip2": lambda data: zip_of(unzipped(data), zipfile.ZIP_BZIP2),
    "zipped twice": lambda data: zip_of({"incident.tnx": data}),
    "two bundles": lambda data: zip_of({"a/versions.json": "", "b/versions.json": ""}),
    "file outside the folder": lambda data: zip_of({"a/versions.json": "", "b.json": ""}),
    "unknown file": with_files(**{"steps.py": "import os"}),
    "escape sequence in a name": with_files(**{"\x1b[2J": ""}),
    "path to the parent": with_files(**{"../events.json": ""}),
    "absolute path": with_files(**{"/events.json": ""}),
    "duplicate file": twice,
    "unused definition": with_files(**{"definitions/7.json": "{}"}),
    "missing events": without("events.json"),
    "missing child": in_versions(children=10**9),
    "invalid JSON in events": with_files(**{"events.json": "[\n,]"}),
    "invalid JSON in the definition": with_files(**{"definition.json": "{"}),
    "invalid UTF-8": with_files(**{"events.json": b'["\xfc"]'}),
    "logs of the wrong type": with_files(**{"logs.json": "[]"}),
    "format as a string": in_versions(format="1"),
    "later format": lambda data: zip_of(
        {"versions.json": '{"format": 9, "release": "9.0"}', "other.bin": ""}
    ),
    "later feature level": in_versions(feature_level=99),
    "later feature level in a move": with_move(**{"is": "RulesChanged", "rules": {"level": 98}}),
    "unknown field": in_record(slice=1),
    "unknown field from another release": of_later,
    "unknown move": with_move(**{"is": "Teleported"}),
    "unknown setting": in_file(
        "versions.json", lambda versions: versions["language"]["settings"].update(shell=True)
    ),
    "field of the wrong type": in_record(number="1"),
    "unknown kind of value": in_record(context={"$pickle": "gAQ="}),
    "missing field": with_move(**{"is": "AsTold"}),
    "nested encodings": in_record(context=json.loads('{"$encoded":' * 5 + "1" + "}" * 5)),
    "huge time": in_record(created_at={"$whole": "9" * 400}),
    "huge integer in a result": with_answer({"$whole": "9" * 30}),
    "int64 in a result": with_answer({"$int64": 1}),
    "huge integer in the context": in_record(context=10**30),
    "record of another execution": in_record(id="other"),
    "invalid execution id": in_versions(execution="1; touch a"),
    "manifest of another execution": in_versions(execution="other"),
    "251 levels": nested(251),
    "100,000 levels": nested(100_000),
    "large definition": with_files(**{"definition.json": b'"' + b"a" * 10 * MIB + b'"'}),
    "report count of a move": with_move(**{"is": "AsTold", "count": 10**12}),
    "report count of the record": in_record(told=10**12),
    "two starts": with_move(**{"is": "Begun", "rules": {"level": 15}}),
    "events_max": many_steps,
    "large history": long_names,
    "unpacked_bytes_max": lambda data: in_directory(data, 24, struct.pack("<I", 257 * MIB)),
    "files_max": lambda data: bytes(9 * MIB) + struct.pack("<4s4H2IH", b"PK\5\6", 0, 0, 1, 1, 9 * MIB, 0, 0),
}


@pytest.mark.parametrize("fault", REFUSED)
def test_an_invalid_bundle_is_rejected_with_a_reason(data, fault):
    assert reason(REFUSED[fault](data)) == transcribed()


def peak_of(action):
    tracemalloc.start()
    try:
        return action(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_a_zip_that_understates_its_size_is_not_unpacked(data):
    files = unzipped(data)
    del files["events.json"]
    bomb = in_directory(zip_of(files | {"events.json": b" " * 40 * MIB}), 24, struct.pack("<I", 100))
    message, peak = peak_of(lambda: reason(bomb))
    assert message == transcribed("events.json")
    assert peak < 8 * MIB


def test_millions_of_empty_lists_are_rejected_before_they_are_allocated(data):
    bomb = with_files(**{"events.json": b"[" + b"[]," * 4_200_000 + b"[]]"})(data)
    message, peak = peak_of(lambda: reason(bomb))
    assert (len(bomb) < 50_000, "(parsed_bytes_max)" in message, peak < 64 * MIB) == (True, True, True)


def test_commas_and_brackets_within_texts_are_not_counted(data, monkeypatch):
    monkeypatch.setattr(file_limits, "parsed_bytes_max", 3 * MIB)
    assert unpack_bundle(in_record(context='\\",[{:\\' * 300_000)(data)).edited == ("recording.json",)
    assert "(parsed_bytes_max)" in reason(in_record(context=['\\"', "\\"] * 30_000)(data))


@pytest.mark.parametrize("wide", ["😀", r"\ud83d\ude00"])
@pytest.mark.parametrize("texts", [["@" + "a" * 300_000], ["a" * 300_000 + "@"], ["@" + "a" * 999] * 300])
def test_a_string_with_one_wide_character_counts_four_bytes_per_character(data, monkeypatch, texts, wide):
    monkeypatch.setattr(file_limits, "parsed_bytes_max", MIB)
    monkeypatch.setattr("node.features.debugging.bundles.format.json_text._PIECE_BYTES", 10_000)
    files = unzipped(in_record(context=[*texts, "grüß"])(data))
    assert unpack_bundle(zip_of(files)).edited == ("recording.json",)
    files["recording.json"] = files["recording.json"].replace(b"@", wide.encode())
    assert "(parsed_bytes_max)" in reason(zip_of(files))


def test_a_definition_counts_toward_the_size_limit_once_per_reference(data, monkeypatch):
    monkeypatch.setattr(file_limits, "unpacked_bytes_max", 100_000)
    before = {"is": "Before", "at": 1, "record": None, "payload": "definition.json"}
    often = changed(data, "recording.json", lambda recording: recording["moves"].extend([before] * 200))
    assert "(unpacked_bytes_max)" in reason(often)


@pytest.mark.parametrize(
    ("limit", "value"),
    [
        *(("unpacked_bytes_max", 12_000), ("files_max", 6), ("parsed_bytes_max", 40_000)),
        *(("events_max", 20), ("rounds_max", 1), ("open_tasks_max", 1)),
    ],
)
def test_a_bundle_that_exceeds_the_read_limits_is_not_written(data, monkeypatch, limit, value):
    bundle = unpack_bundle(data)
    monkeypatch.setattr(file_limits, limit, value)
    assert f"({limit})" in reason(data)
    with pytest.raises(TooLarge, match=limit):
        pack_bundle(bundle)


def test_timeline_computation_has_a_time_limit(data, monkeypatch):
    monkeypatch.setattr(file_limits, "timelines_s_max", 0.0)
    bundle = unpack_bundle(data)
    with pytest.raises(TooLarge, match="timelines_s_max"):
        BundleRecordingReader(bundle).timeline(bundle.id)


def test_a_plan_that_contradicts_itself_gives_a_reason(data):
    bundle = unpack_bundle(
        changed(data, "recording.json", lambda it: it["plan"]["edges"][0].update(target_segment=99))
    )
    with pytest.raises(BundleInvalid, check=transcribed()):
        BundleRecordingReader(bundle).timeline(bundle.id)
