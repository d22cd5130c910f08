"""Damaged, huge and hostile ZIPs: each is refused with its reason, before it has taken time or memory."""

from __future__ import annotations

import gzip
import json
import struct
import tracemalloc
import zipfile

import pytest

from node.bundles import file_limits
from node.bundles.file import FORMAT, BundleInvalid, packed, unpacked
from node.bundles.reading import ReadingOfBundle
from node.bundles.texts import checksum_of
from node.coordinator.state.levels import LEVEL
from node.errors import TooLarge
from tests.transcripts import transcribed
from tests.unit.bundles.files import changed, eventful, unzipped, zip_of

MIB = 1 << 20


@pytest.fixture(scope="module")
def data():
    return packed(eventful())


def reason(data):
    with pytest.raises(BundleInvalid) as refused:
        unpacked(data)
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
    """Of the last file."""
    at = data.rindex(b"PK\1\2") + offset
    return data[:at] + field + data[at + len(field) :]


def twice(data):
    with pytest.warns(UserWarning, match="Duplicate"):
        return zip_of([*unzipped(data).items(), ("events.json", b"[]")])


def many_steps(data):
    """One task of 10,000 steps, skipped again and again."""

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
    "it is empty": lambda data: b"",
    "this is no bundle, which is a ZIP": lambda data: b'{"nodes": []}',
    "pointer of Git LFS": lambda data: b"version https://git-lfs.github.com/spec/v1\n",
    "gzip file": gzip.compress,
    "saved as text": lambda data: data.decode("latin-1").encode("utf-16"),
    "cut short or damaged": lambda data: data[:-30],
    "versions.json in it is damaged": lambda data: data[:60] + b"\0\0" + data[62:],
    "events.json in it is damaged": lambda data: in_directory(data, 24, struct.pack("<I", 5)),
    "has a password": lambda data: in_directory(data, 8, b"\1"),
    "compressed by bzip2": lambda data: zip_of(unzipped(data), zipfile.ZIP_BZIP2),
    "it has no versions.json; unzip it, and give 'incident.tnx'": lambda data: zip_of({"incident.tnx": data}),
    "the files of 2 bundles": lambda data: zip_of({"a/versions.json": "", "b/versions.json": ""}),
    "'b.json' beside the bundle's folder": lambda data: zip_of({"a/versions.json": "", "b.json": ""}),
    "'steps.py', which no bundle has": with_files(**{"steps.py": "import os"}),
    r"'\x1b[2J', which no bundle has": with_files(**{"\x1b[2J": ""}),
    "'../events.json', whose name leads out": with_files(**{"../events.json": ""}),
    "'/events.json', whose name leads out": with_files(**{"/events.json": ""}),
    "'events.json' twice": twice,
    "nothing in it refers to its file definitions/7.json": with_files(**{"definitions/7.json": "{}"}),
    "lacks the file 'events.json'": without("events.json"),
    "lacks the file 'children/2/recording.json'": in_versions(children=10**9),
    "events.json, line 2: this is no JSON": with_files(**{"events.json": "[\n,]"}),
    "definition.json: this is no JSON": with_files(**{"definition.json": "{"}),
    "events.json is not UTF-8": with_files(**{"events.json": b'["\xfc"]'}),
    "logs.json: Expected `object`": with_files(**{"logs.json": "[]"}),
    "has no number of a `format`": in_versions(format="1"),
    f"by release 9.0 in format 9, and this release opens formats up to {FORMAT}: upgrade": lambda data: (
        zip_of({"versions.json": '{"format": 9, "release": "9.0"}', "other.bin": ""})
    ),
    f"feature level 99, and this release speaks levels up to {LEVEL}: upgrade": in_versions(feature_level=99),
    "feature level 98": with_move(**{"is": "RulesChanged", "rules": {"level": 98}}),
    "at record: a field 'slice' is not known; somebody has changed this file": in_record(slice=1),
    "'slice' is not known; it was made by release 0.19.0: if that is later than this one, upgrade": of_later,
    "at moves[1]: 'Teleported' is not known": with_move(**{"is": "Teleported"}),
    "a setting 'shell' is not known": in_file(
        "versions.json", lambda versions: versions["language"]["settings"].update(shell=True)
    ),
    "at record.number: a whole number is expected, and this is a text": in_record(number="1"),
    "at record.context: $pickle is no kind of value": in_record(context={"$pickle": "gAQ="}),
    "at moves[1]: count is missing": with_move(**{"is": "AsTold"}),
    "more than 4 of $encoded": in_record(context=json.loads('{"$encoded":' * 5 + "1" + "}" * 5)),
    "too large to convert to float": in_record(created_at={"$whole": "9" * 400}),
    "recording.json: can't serialize": with_answer({"$whole": "9" * 30}),
    "recording.json: Encoding objects": with_answer({"$int64": 1}),
    "beyond 64 bits": in_record(context=10**30),
    "its record is of another execution": in_record(id="other"),
    "at `$.execution`": in_versions(execution="1; touch a"),
    "is of the wrong execution": in_versions(execution="other"),
    "value too deeply nested (limit: 250 levels)": nested(251),
    "nested more deeply than any value may be": nested(100_000),
    "more than the 10485760 bytes that a workflow may have": with_files(
        **{"definition.json": b'"' + b"a" * 10 * MIB + b'"'}
    ),
    "counts reports that its events lack": with_move(**{"is": "AsTold", "count": 10**12}),
    "its recording counts reports": in_record(told=10**12),
    "begins twice": with_move(**{"is": "Begun", "rules": {"level": 15}}),
    "(events_max)": many_steps,
    "its history would have more than": long_names,
    "(unpacked_bytes_max)": lambda data: in_directory(data, 24, struct.pack("<I", 257 * MIB)),
    "(files_max)": lambda data: (
        bytes(9 * MIB) + struct.pack("<4s4H2IH", b"PK\5\6", 0, 0, 1, 1, 9 * MIB, 0, 0)
    ),
}


@pytest.mark.parametrize("said", REFUSED)
def test_it_is_refused_with_its_reason(data, said):
    assert said in reason(REFUSED[said](data))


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
    said, peak = peak_of(lambda: reason(bomb))
    assert "events.json in it is damaged" in said
    assert peak < 8 * MIB


def test_a_small_file_of_millions_of_empty_lists_is_refused_before_they_are_made(data):
    bomb = with_files(**{"events.json": b"[" + b"[]," * 4_200_000 + b"[]]"})(data)
    said, peak = peak_of(lambda: reason(bomb))
    assert (len(bomb) < 50_000, "(parsed_bytes_max)" in said, peak < 64 * MIB) == (True, True, True)


def test_commas_and_brackets_within_texts_are_not_counted(data, monkeypatch):
    monkeypatch.setattr(file_limits, "parsed_bytes_max", 3 * MIB)
    assert unpacked(in_record(context='\\",[{:\\' * 300_000)(data)).edited == ("recording.json",)
    assert "(parsed_bytes_max)" in reason(in_record(context=['\\"', "\\"] * 30_000)(data))


@pytest.mark.parametrize("wide", ["😀", r"\ud83d\ude00"])
@pytest.mark.parametrize("texts", [["@" + "a" * 300_000], ["a" * 300_000 + "@"], ["@" + "a" * 999] * 300])
def test_a_text_that_one_character_widens_counts_four_times(data, monkeypatch, texts, wide):
    monkeypatch.setattr(file_limits, "parsed_bytes_max", MIB)
    monkeypatch.setattr("node.bundles.texts._PIECE_BYTES", 10_000)
    files = unzipped(in_record(context=[*texts, "grüß"])(data))
    assert unpacked(zip_of(files)).edited == ("recording.json",)
    files["recording.json"] = files["recording.json"].replace(b"@", wide.encode())
    assert "(parsed_bytes_max)" in reason(zip_of(files))


def test_a_definition_counts_as_often_as_moves_have_it(data, monkeypatch):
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
def test_what_would_not_be_opened_is_not_made(data, monkeypatch, limit, value):
    bundle = unpacked(data)
    monkeypatch.setattr(file_limits, limit, value)
    assert f"({limit})" in reason(data)
    with pytest.raises(TooLarge, match=limit):
        packed(bundle)


def test_moments_are_computed_for_a_bounded_time(data, monkeypatch):
    monkeypatch.setattr(file_limits, "timelines_s_max", 0.0)
    bundle = unpacked(data)
    with pytest.raises(TooLarge, match="timelines_s_max"):
        ReadingOfBundle(bundle).timeline(bundle.id)


def test_a_plan_that_contradicts_itself_gives_a_reason(data):
    bundle = unpacked(
        changed(data, "recording.json", lambda it: it["plan"]["edges"][0].update(target_segment=99))
    )
    with pytest.raises(BundleInvalid, check=transcribed()):
        ReadingOfBundle(bundle).timeline(bundle.id)
