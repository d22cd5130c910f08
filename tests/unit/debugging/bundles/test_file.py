"""Tests that the debug bundle file is lossless, is readable by people, and still opens after manual editing."""

from __future__ import annotations

import io
import json
import math
import os
import random
import zipfile
from datetime import datetime, timedelta, timezone

import msgpack
import pytest
from msgspec.structs import replace

from cli.debugging.time_travel.bundle_responses import BundleExecutionRequest, handle_request
from node.coordinator.state.cost.usage import encode_usage
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.executions.journal import EntryKind
from node.errors import Conflict, NotFound
from node.features.debugging.bundles.format import json_text, reader, value_json
from node.features.debugging.bundles.format.file import BundleInvalid, pack_bundle, unpack_bundle, with_logs
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.features.regions.scheduling.region_latency import with_region_wait
from node.language import codec
from node.language.messages import Usage
from node.language.packages.pins import pins_in
from node.language.values import (
    Bytes,
    Int64,
    JsonNumber,
    MapSlice,
    NilSlice,
    SliceMap,
    StringPtr,
    StringSlice,
)
from tests.features.workflows.migrations.test_random_workflows import (
    compatible_version,
    random_workflow,
    valid,
)
from tests.support.rigs import bundles_rig
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed
from tests.unit.coordinator.debugging.test_recording import run_random_history
from tests.unit.debugging.bundles.files import bundle_of, changed, eventful, order, unzipped, zip_of
from tests.unit.debugging.time_travel.scenario import Scenario, ScriptedHttp, plain

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
WRITTEN = [
    (None, None),
    ({"b": 1.0, "a": [2, "ü", True]}, {"b": 1.0, "a": [2, "ü", True]}),
    ([-0.0, 1e308, 2**64 - 1, "$5"], [-0.0, 1e308, 2**64 - 1, "$5"]),
    ([math.nan, -math.inf], [{"$number": "nan"}, {"$number": "-inf"}]),
    (-(10**30), {"$whole": "-1" + "0" * 30}),
    (
        Bytes(b"a,b\n", "text/csv", "a.csv"),
        {"$bytes": {"type": "text/csv", "name": "a.csv", "text": "a,b\n"}},
    ),
    (Bytes(b"\xff"), {"$bytes": {"base64": "/w=="}}),
    (datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=1))), {"$time": "2026-01-02T00:00:00+01:00"}),
    ([Int64(3), JsonNumber("1.10")], [{"$int64": 3}, {"$json_number": "1.10"}]),
    ([NilSlice(), StringPtr(None)], [{"$nil_slice": []}, {"$string_ptr": None}]),
    (MapSlice([{"a": StringSlice(["b"])}]), {"$map_slice": [{"a": {"$string_slice": ["b"]}}]}),
    (SliceMap({"$key": [1.0]}), {"$slice_map": {"$object": {"$key": [1.0]}}}),
    ({"$left_out": None}, {"$object": {"$left_out": None}}),
    ({"$object": {"$time": 1}}, {"$object": {"$object": {"$object": {"$time": 1}}}}),
    ({"$a": 1, "$b": 2}, {"$a": 1, "$b": 2}),
    ([codec.encode("inside")], [{"$encoded": "inside"}]),
]


@pytest.fixture(scope="module")
def bundle():
    made = eventful()
    # a round trip turns tuples into lists
    return replace(made, language=unpack_bundle(pack_bundle(made)).language)


@pytest.mark.parametrize(("value", "written"), WRITTEN, ids=str)
def test_every_value_type_round_trips_through_json_byte_for_byte(value, written):
    encoded = codec.encode(value)
    text = json.dumps(value_json.encoded_to_json(encoded), allow_nan=False)
    assert text == json.dumps(written)
    assert value_json.json_to_encoded(json.loads(text)) == encoded


@pytest.mark.parametrize("around", [lambda inner: [inner], lambda inner: {"$a": inner}])
def test_the_deepest_value_that_a_step_may_give_is_packed_and_opened(bundle, around):
    value = math.nan
    for _ in range(codec.depth_max):
        value = around(value)
    deep = with_inputs(bundle, codec.encode(value))
    assert unpack_bundle(pack_bundle(deep)) == deep


def with_inputs(bundle, encoded):
    source = bundle.sources[bundle.id]
    record = encode_execution(replace(decode_execution(source.record), context=encoded))
    return replace(bundle, sources=bundle.sources | {bundle.id: replace(source, record=record)})


def test_a_value_with_no_readable_form_is_not_packed(bundle):
    with pytest.raises(Conflict, check=transcribed()):
        pack_bundle(with_inputs(bundle, msgpack.packb({"iban": msgpack.ExtType(99, b"hidden")})))


def test_every_bundle_field_round_trips(bundle):
    logs = {bundle.id: [{"step": "stamp", "message": "hello"}]}
    whole = replace(bundle, values=("node.price",), masked=("[payment]",), left_out={"c": "gone"}, logs=logs)
    assert len(whole.sources) == 2
    assert unpack_bundle(pack_bundle(whole)) == whole
    assert unpack_bundle(with_logs(pack_bundle(bundle), logs)) == replace(bundle, logs=logs)


def test_unzipped_files_label_values_with_step_ids(bundle):
    data = pack_bundle(bundle)
    files = {name: json.loads(content) for name, content in unzipped(data).items()}
    assert list(files) == [
        *("versions.json", "definition.json", "recording.json", "events.json"),
        *("definitions/1.json", "children/1/recording.json", "children/1/events.json"),
    ]
    record, moves = files["recording.json"]["record"], files["recording.json"]["moves"]
    assert record["context"] == {"items": [4, 2.5], "$note": "grüß"}
    assert record["outputs"]["3 stamp"]["file"] == {"$bytes": {"text": "text"}}
    commands = [move["command"] for move in moves if move["is"] == "Commanded"]
    assert {"2 price": 8} in [each["result"]["outputs"] for each in commands if "result" in each]
    assert [each["edited"] for each in commands if each["is"] == "RedriveLetters"] == ["edited"]
    assert ("dead", "charge") in [(each["kind"], each.get("about")) for each in files["events.json"]]
    assert files["definition.json"]["nodes"][0]["id"] == "basket"
    assert {each.external_attr >> 16 for each in zipfile.ZipFile(io.BytesIO(data)).infolist()} == {0o100600}


@pytest.mark.parametrize("seed", range(60 if IS_SOAK else 2))
def test_random_executions_round_trip_byte_for_byte(seed):
    witness = run_random_history(seed).witness
    bundle = bundle_of(witness, next(iter(witness.latest.values()))[0].id)
    assert unpack_bundle(pack_bundle(bundle)) == bundle


@pytest.mark.parametrize("seed", range(100 if IS_SOAK else 3))
async def test_migrated_and_forked_executions_round_trip(seed):
    rng, http = random.Random(seed), ScriptedHttp(refuses=[400])
    old = valid(random_workflow, rng, http)
    scene = Scenario(old, valid(compatible_version, rng, http, old), http=http, seed=seed)
    scene.start()
    for _ in range(rng.randrange(12)):
        await scene.step()
    if not scene.x().status:
        await scene.migrate()
    await scene.run()
    if seed % 2:
        scene.fork(rng.randint(3, len(scene.events())))
    bundle = bundle_of(scene.witness)
    assert unpack_bundle(pack_bundle(bundle)) == bundle


def test_a_long_recording_has_one_line_per_recorded_event():
    loop = flow(
        step("all", "expression", expression="range(0, 300)"),
        step("each", "for_each"),
        step("twice", "expression", expression="item * 2"),
        edges="all>each each.item>twice",
    )
    long = bundles_rig.bundle_of(loop)
    assert 300 < unzipped(pack_bundle(long))["recording.json"].count(b"\n") < 320
    assert unpack_bundle(pack_bundle(long)).sources == long.sources


def in_finder(files):
    ours = {f"incident 2/{name}": content for name, content in files.items()}
    beside = {f"__MACOSX/incident 2/._{name}": b"\0\5\26\7" for name in files}
    return {"incident 2/": b"", "incident 2/.DS_Store": b"\0", **ours, **beside}


def each_text(change):
    return lambda files: {name: change(content.decode()) for name, content in files.items()}


HANDLED = {
    "by Finder": in_finder,
    "by PowerShell": lambda files: {"in\\" + name.replace("/", "\\"): each for name, each in files.items()},
    "by Explorer": lambda files: {"desktop.ini": b"", "children/Thumbs.db": b"", **files},
    "by tar": lambda files: {"./": b""} | {f"./{name}": files[name] for name in sorted(files)},
    "by Notepad": each_text(lambda text: text.replace("\n", "\r\n").encode("utf-8-sig")),
    "by a formatter": each_text(lambda text: json.dumps(json.loads(text), indent="\t", ensure_ascii=True)),
}


@pytest.mark.parametrize("how", HANDLED)
def test_a_bundle_is_unchanged_after_being_unzipped_saved_and_rezipped(bundle, how):
    greeting = bundles_rig.bundle_of(flow(step("a", "expression", expression="'grüß'")))
    for each in (bundle, greeting):
        again = unpack_bundle(zip_of(HANDLED[how](unzipped(pack_bundle(each))), zipfile.ZIP_STORED))
        assert (again.sources, again.edited) == (each.sources, ())


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_a_bundle_whose_files_were_saved_as_utf_16_is_refused(bundle, encoding):
    files = each_text(lambda text: text.encode(encoding))(unzipped(pack_bundle(bundle)))
    with pytest.raises(BundleInvalid, match="UTF-16"):
        unpack_bundle(zip_of(files))


def test_a_bundle_with_reordered_json_keys_shows_all_its_events():
    steps = [step(f"s{at}", "expression", expression="1") for at in range(12)]
    edges = "all>each each.item>s0 " + " ".join(f"s{at}>s{at + 1}" for at in range(11))
    loop = flow(step("all", "expression", expression="[1]"), step("each", "for_each"), *steps, edges=edges)
    files = unzipped(pack_bundle(bundles_rig.bundle_of(loop)))
    files["events.json"] = json.dumps(json.loads(files["events.json"]), sort_keys=True)
    timeline = BundleRecordingReader(unpack_bundle(zip_of(files))).timeline(bundles_rig.ID)
    assert (timeline.exact_until, timeline.last) == (None, len(timeline.events))


@pytest.mark.parametrize("checksum_fits", [True, False])
def test_a_definition_keeps_its_packages_through_an_editor(checksum_fits):
    payload = b'{ "packages":{"thaiyyal-mail":"1.0.0"},"nodes":[]}'
    text = json.dumps(json.loads(json_text.format_definition(payload)), indent=4).encode()
    checksum = json_text.crc32(payload) if checksum_fits else 0
    found = json_text.parse_definition(
        "definition.json", text, checksum, json_text.ParseMemoryBudget(), has_packages=True
    )
    assert (found, pins_in(found)) == (payload, ("thaiyyal-mail==1.0.0",))


def test_a_definition_keeps_its_merged_steps_if_it_is_reformatted_or_edited():
    payload = b'{ "packages":\t{"shop":"1"},"nodes":[]}'
    written, checksum = json_text.format_definition(payload), json_text.crc32(payload)
    assert written.count(b"\n") > 1
    for text, crc in ((json.dumps(json.loads(written), indent=4).encode(), checksum), (written, 0)):
        memory = json_text.ParseMemoryBudget()
        assert json_text.parse_definition("definition.json", text, crc, memory, has_packages=True) == payload


async def test_a_manually_redacted_value_is_shown_and_the_file_is_flagged_as_edited():
    data = pack_bundle(bundle_of((await order()).witness))
    data = changed(
        data, "recording.json", lambda it: it["record"]["outputs"]["5 charge"].update(receipt="XXX")
    )
    data = changed(data, "definition.json", lambda it: it["nodes"][5]["data"].update(url="http://hidden"))
    edited = unpack_bundle(data)
    assert set(edited.edited) == {"definition.json", "recording.json"}
    assert (
        plain(EvaluateJob("x", "node.charge.receipt").execute(BundleRecordingReader(edited)).value) == "XXX"
    )


async def test_the_state_at_each_event_matches_the_original_execution():
    scene = await order()
    of_file = BundleRecordingReader(unpack_bundle(pack_bundle(bundle_of(scene.witness))))
    for event in scene.events():
        assert StateAtEventJob("x", event.seq, None, event.step).execute(of_file) == scene.at(
            event.seq, step=event.step
        )


def test_a_child_that_is_left_out_is_not_found_with_the_reason(bundle):
    lacking = BundleRecordingReader(replace(bundle, left_out={"c": "it is kept no longer"}))
    with pytest.raises(NotFound, check=transcribed("c")):
        lacking.timeline("c")


def test_compiled_definitions_are_cached_per_language_settings(bundle, monkeypatch):
    monkeypatch.setattr(reader, "_plans", type(reader._plans)(2))
    payload = bundle.sources[bundle.id].payload
    first = BundleRecordingReader(bundle).plan(payload)
    assert BundleRecordingReader(unpack_bundle(pack_bundle(bundle))).plan(payload) is first
    for most in (1, 2):
        language = replace(bundle.language, settings={"max_variables": most})
        assert BundleRecordingReader(replace(bundle, language=language)).plan(payload) is not first
    assert BundleRecordingReader(bundle).plan(payload) is not first


async def test_the_execution_in_a_bundle_shows_how_long_it_waited_for_other_regions():
    of_file = BundleRecordingReader(bundle_of((await order()).witness))
    journal = of_file.timeline("x").record.journal
    last = max(at for at, entry in enumerate(journal) if entry.kind == EntryKind.DONE)
    journal[last] = replace(journal[last], usage=encode_usage(with_region_wait(Usage(), 80_000)))
    is_success, response = handle_request(of_file, BundleExecutionRequest("x"))
    assert is_success
    assert json.loads(response)["waited_for_regions_s"] == 0.08
