"""Tests the placeholders that replace values in a redacted debug bundle."""

from __future__ import annotations

import json
import random
from datetime import UTC, datetime

import pytest
from msgspec import Struct, msgpack
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.retries import in_doubt_writes, write_errors
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.retry_state import Finding, LostWrite, RetryState
from node.coordinator.state.old_levels import level_19
from node.errors import Forbidden, NotRecorded, RequestInvalid
from node.features.debugging.bundles.format import builder, visitor
from node.features.debugging.bundles.format.builder import build_bundle as made_of
from node.features.debugging.bundles.format.builder import redact_sources
from node.features.debugging.bundles.format.placeholders import PlaceholderGenerator
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.bundles.format.redaction import LEFT_OUT
from node.features.debugging.bundles.format.value_selectors import (
    format_selector,
    parse_selector,
    parse_selectors,
)
from node.features.debugging.bundles.format.vocabulary import CODES
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.features.debugging.recordings.lineage.job import LineageJob
from node.language import codec
from node.language.messages import SegmentResult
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
from tests.support.rigs.bundles_rig import bundle_of, step_types_of
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed
from tests.unit.debugging.bundles.walkthrough import step_through
from thaiyyal import StepFailed

KEY = b"k" * 32


def redact_bundle(bundle, *names, key=KEY):
    """Redact all values except `names`, and assert that stepping through the result matches the original."""
    made = replace(bundle, sources=redact_sources(bundle.sources, bundle.id, names, key=key), values=names)
    assert step_through(made) == step_through(bundle)
    return made


def value(bundle, expression, **where):
    return codec.decode(
        EvaluateJob(bundle.id, expression, **where).execute(BundleRecordingReader(bundle)).value
    )


def events(bundle, type):
    return [each for each in BundleRecordingReader(bundle).timeline(bundle.id).events if each.type == type]


def written(bundle):
    return b"".join([each.record + b"".join(p.moves for p in each.parts) for each in bundle.sources.values()])


def fields_of_recordings():
    """Yield each field that can hold strings or bytes, with its entry in `FIELDS`."""
    waiting, seen = (
        [Execution, *visitor._parts(visitor.AnyMove), *visitor._parts(visitor._commands())],
        set(),
    )
    while waiting:
        kind = waiting.pop()
        if kind in seen or not visitor._is_struct(kind):
            continue
        seen.add(kind)
        listed = visitor._listed(kind)
        for name, hint in visitor._hints(kind).items():
            parts = list(visitor._parts(hint))
            if name in listed or any(map(visitor._may_hold_user_data, parts)):
                yield kind, name, listed.get(name)
            if listed.get(name) is not visitor.FieldContent.KEYS:
                waiting += parts


def test_each_field_of_a_recording_that_has_texts_or_bytes_is_classified():
    found = {(kind.__name__, name): has for kind, name, has in fields_of_recordings()}
    assert [each for each, has in found.items() if has is None] == [], (
        "add them to node/features/debugging/bundles/format/visitor.py"
    )
    listed = {(kind, name) for kind, of in visitor.FIELDS.items() for name in " ".join(of.values()).split()}
    assert listed == found.keys()


def test_supplied_and_late_results_are_visited_like_other_values():
    class Blanking(visitor.RecordingVisitor):
        def result(self, step, encoded):
            return b"blank"

        def step_id(self, step):
            return "pay"

    late = LostWrite("pay", (), b"", 0, None, True, False, 1.0, SegmentResult({0: b"card"}, (), None, {}))
    finding = Finding("pay", (), b"card", "ann", "", "")
    state = Blanking().visit(RetryState(lost_writes={"0#1": late}, findings={"pay": finding}))
    assert [value for _, value in state.results()] == [b"blank", b"blank"]


def test_an_unclassified_field_is_treated_as_user_data():
    class Later(Struct):
        note: str
        data: dict[str, list[bytes]]

    class Blanking(visitor.RecordingVisitor):
        def text(self, has, text):
            return "x"

        def value(self, has, encoded):
            return b"y"

    assert Blanking().visit(Later("a", {"b": [b"c"]})) == Later("x", {"x": [b"y"]})


def test_error_codes_that_the_engine_depends_on_are_preserved():
    looked_at = level_19.NOT_SENT | in_doubt_writes._NOT_CONNECTED
    looked_at |= write_errors.UNKNOWN_OUTCOME | write_errors._FAILED_MIDWAY
    assert looked_at <= CODES


@pytest.mark.parametrize(
    "reals",
    [
        [*range(-120, 1200), 2**53 - 1, 2**53, 2**63 - 1, -(2**63), 2**63, 10**40],
        [n / 10 for n in range(-99, 200)] + [0.001, 0.1 + 0.2, 1e-7, 1.5e300, 1.7976931348623157e308, 1e16],
    ],
    ids=["whole", "fractions"],
)
def test_numbers_get_unique_placeholders_of_equal_length_even_if_all_are_needed(reals):
    placeholders = PlaceholderGenerator(KEY)
    made = [placeholders.number(each) for each in reals]
    assert [(type(each), len(repr(each))) for each in made] == [
        (type(each), len(repr(each))) for each in reals
    ]
    assert len(set(made)) == len(reals)
    assert sum(one == other for one, other in zip(made, reals, strict=True)) < 20
    assert made == [placeholders.number(each) for each in reals]
    assert placeholders.number(7.0) == placeholders.number(7) == placeholders.number(Int64(7))


def test_full_precision_floats_get_different_placeholders():
    chance, placeholders = random.Random(1), PlaceholderGenerator(KEY)
    reals = [1.8e9 + chance.random() for _ in range(300)]
    reals += [chance.uniform(-1, 1) * 10.0 ** chance.randrange(-320, 308) for _ in range(1000)]
    made = [placeholders.number(each) for each in reals]
    assert set(made).isdisjoint(reals)
    assert [len(repr(each)) for each in made[:300]] == [len(repr(each)) for each in reals[:300]]


def test_string_placeholders_are_unique_have_the_same_length_and_depend_on_the_key():
    reals = [
        "",
        "ü",
        "語",
        "😀",
        "aü語😀",
        "ann@example.org",
        "local:ann",
        "token:7 (ann)",
        *map(str, range(300)),
    ]
    placeholders = PlaceholderGenerator(KEY, words=["a", "b"])
    made = [placeholders.text(each) for each in reals]
    assert [(len(each), len(each.encode())) for each in made] == [(len(e), len(e.encode())) for e in reals]
    assert len({*made, "a", "b"}) == len(reals) + 2
    assert not any(one == other for one, other in zip(made[1:], reals[1:], strict=True))
    assert placeholders.text("local:ann") == "local:" + placeholders.text("ann")
    assert PlaceholderGenerator(b"l" * 32).text("ann@example.org") != placeholders.text("ann@example.org")
    letters = [placeholders.text(chr(code)) for code in range(128)]  # more than there are letters and digits
    assert (len(set(letters)), set(map(len, letters))) == (128, {1})


def test_redaction_preserves_the_type_of_every_value_and_removes_its_content():
    reals = [
        Bytes(b"secret data", "secret/type", "secret.txt"),
        datetime(1980, 5, 6, tzinfo=UTC),
        Int64(123_456),
        JsonNumber("1234.5678"),
        MapSlice([{"secret": "secret"}]),
        SliceMap({"secret": ["secret"]}),
        StringSlice(["secret"]),
        StringPtr("secret"),
    ]
    waits = flow(step("a", "wait_signal", name="go"))
    sent = codec.encode([NilSlice(), None, *reals])
    bundle = bundle_of(waits, script=[(1, lambda run: run.do(c.Signal(run.id, "other", sent)))], until_s=5)
    made = redact_bundle(bundle)
    [[kept]] = BundleRecordingReader(made).timeline(made.id).record.signals.values()
    nil, none, *placeholders = codec.decode(kept)
    assert (type(nil), none, [*map(type, placeholders)]) == (NilSlice, None, [*map(type, reals)])
    assert all(one != other for one, other in zip(placeholders, reals, strict=True))
    assert (b"secret" in written(bundle), b"secret" in written(made)) == (True, False)


BASKET = flow(
    step("each", "for_each", items="{{ inputs.rows }}", max_concurrency=1),
    step("basket", "expression", expression="item.price * item.count"),
    step("big", "condition", condition="input > 100"),
    step("discount", "expression", expression='input.value - inputs.vouchers["spring-sale"]'),
    step("total", "variable", var_op="set", var_name="sum"),
    edges="each.item>basket basket>big big.true>discount each>total",
)
ROWS = {
    "rows": [{"price": 12, "count": 2, "note": "fragile"}, {"price": 450, "count": 3, "note": "fragile"}],
    "vouchers": {"spring-sale": 15, "ann@example.org": 15},
}


def test_field_names_in_the_definition_are_preserved_so_expressions_and_lineage_work():
    real = bundle_of(BASKET, ROWS)
    made = redact_bundle(real)
    first, second = value(made, "inputs.rows")
    assert [*first][:2] == ["price", "count"]
    assert [*first.items()][2] == [*second.items()][2] != ("note", "fragile")
    assert len({*value(made, "inputs.vouchers").values(), 15}) == 2
    assert value(made, "variables.sum") == value(made, "node.each")
    assert (value(made, "index", path=(1,)), value(made, "item", path=(1,))) == (1, second)
    origins = [
        LineageJob(each.id, "node.discount", path=(1,)).execute(BundleRecordingReader(each)).lines
        for each in (made, real)
    ]
    assert [(each.name, each.kind) for each in origins[0]] == [(each.name, each.kind) for each in origins[1]]
    assert len(origins[0]) >= 4


def test_a_tag_value_is_redacted_even_if_the_definition_contains_the_same_word():
    real = bundle_of(BASKET, ROWS)
    record = replace(decode_execution(real.sources[real.id].record), tags={"price": "big"})
    source = replace(real.sources[real.id], record=encode_execution(record))
    made = redact_sources({real.id: source}, real.id, (), key=KEY)[real.id]
    [(name, text)] = decode_execution(made.record).tags.items()
    assert (name, len(text), text == "big") == ("price", 3, False)


def test_a_selected_value_is_real_in_every_iteration_and_its_copies_are_redacted():
    made = redact_bundle(bundle_of(BASKET, ROWS), "node.basket", 'inputs.vouchers["ann@example.org"]')
    assert [value(made, "node.basket", path=(at,)) for at in (0, 1)] == [24, 1350]
    assert value(made, "node.big.value", path=(1,)) != 1350
    assert (
        value(made, 'inputs.vouchers["ann@example.org"]')
        == 15
        != value(made, 'inputs.vouchers["spring-sale"]')
    )


def test_a_manually_supplied_result_is_real_if_its_step_is_selected():
    steps = (
        step("wait", "delay", duration="1h"),
        step("no", "fail", {"policy": {"on_exhausted": "dead_letter"}}),
    )
    script = [
        (1, lambda run: run.skip("wait", "skipped")),
        (2, lambda run: run.do(c.ResolveDeadLetterCommand(run.letters()[0], codec.encode("resolved")))),
    ]
    real = bundle_of(flow(*steps, edges="wait>no"), script=script)
    assert value(redact_bundle(real, "node.no", "node.wait"), "[node.wait, node.no]") == [
        "skipped",
        "resolved",
    ]
    assert value(redact_bundle(real, "node.no"), "node.wait") != "skipped"


def test_error_messages_are_omitted_even_if_selected_except_text_that_decides_a_retry():
    messages = iter(["busy: ann is away", "ann is out", "never"])

    def call(_=None):
        raise StepFailed(next(messages), code="ann")

    guard = step("again", "retry", max_attempts=3, initial_delay="1s", retry_on_errors=["busy", "left"])
    workflow = flow(
        step("call", "call"), guard, step("next", "set", values={}), edges="call>again again.error>next"
    )
    real = bundle_of(workflow, step_types=step_types_of(call=("read", call)))
    made = redact_bundle(real, "node")
    [retried] = events(made, "attempt_failed")
    assert "busy" in retried.detail["message"]
    assert (b"ann" in written(real), b"ann" in written(made)) == (True, False)
    plain = bundle_of(flow(step("no", "fail", message="{{ inputs.who }}")), {"who": "ann"})
    assert events(redact_bundle(plain), "execution_failed")[0].detail == {
        "code": "failed",
        "message": LEFT_OUT,
    }


@pytest.mark.parametrize("limit", [{}, {"timeout_s": 5000}, {"timeout_s": 100}])
@pytest.mark.parametrize("signal_at", [50, 10**6])
def test_a_computed_timeout_leaks_nothing_beyond_the_events_and_a_literal_one_stays(limit, signal_at):
    workflow = flow(
        step("paid", "wait_signal", {"policy": limit}, name="paid", timeout="{{ inputs.patience }}"),
        step("rest", "wait_signal", name="paid", timeout="2h"),
    )
    script = [(signal_at, lambda run: run.x.status or run.signal("paid"))] * 2
    real, other = [bundle_of(workflow, {"patience": each}, script=script) for each in ("4321s", "4567s")]
    made = redact_bundle(real)
    paid, rest = [
        {each.step: each.detail["until"] for each in events(b, "step_waiting")} for b in (made, real)
    ]
    assert paid["rest"] == rest["rest"]
    if signal_at == 50:
        assert events(made, "step_waiting") == events(redact_bundle(other), "step_waiting")


def test_a_pending_rate_limit_deadline_does_not_leak_the_computed_rate():
    steps = [
        step(id, "rate_limiter", key="k", max_requests=1, per_duration="{{ inputs.per }}") for id in "ab"
    ]
    one, other = [
        redact_bundle(bundle_of(flow(*steps, edges="a>b"), {"per": each}, until_s=5))
        for each in ("4321s", "4567s")
    ]
    assert events(one, "step_waiting") == events(other, "step_waiting") != []


@pytest.mark.parametrize(
    ("text", "paths"),
    [
        ("", []),
        (" node.a-b.c[2] , inputs ,,inputs", [("node", "a-b", "c", 2), ("inputs",)]),
        ("""node["a,\\"b"]['c.d']""", [("node", 'a,"b', "c.d")]),
    ],
)
def test_selectors_use_expression_syntax(text, paths):
    assert (
        [parse_selector(name) for name in parse_selectors(text)]
        == paths
        == [parse_selector(format_selector(each)) for each in paths]
    )


@pytest.mark.parametrize(
    "text", ["nodes.a", "node.", "node.*", "node[-1]", 'node["\\x"]', "*,b", "node." + "a" * 200]
)
def test_an_invalid_selector_is_rejected(text):
    with pytest.raises(RequestInvalid):
        parse_selectors(text)


class Cluster:
    """A fake cluster that serves the unencrypted sources of a bundle."""

    def __init__(self, bundle, forbidden=()):
        self.bundle, self.forbidden, self.masked = bundle, forbidden, set()

    def source(self, id):
        if id in self.forbidden:
            raise Forbidden("no")
        return self.bundle.sources[id]

    def language(self, pins):
        return replace(self.bundle.language, settings={"allowed_domains": ["intranet.example"]})

    def export(self, *names):
        return made_of(self, self.bundle.id, names, version="1", now=0.0, key=KEY)


def test_children_over_the_limit_are_omitted_deepest_first_with_a_reason(monkeypatch):
    def calls(id):
        return flow(
            step("each", "for_each", items=[1, 2]),
            step("call", "sub_workflow", workflow_id=id),
            edges="each.item>call",
        )

    real = bundle_of(
        calls("middle"), children={"middle": calls("last"), "last": flow(step("a", "set", values={}))}
    )
    whole = Cluster(real).export("*")
    assert (whole.sources, whole.left_out) == (real.sources, {})
    ids = [*whole.sources]
    monkeypatch.setattr(builder, "executions_max", 3)
    some = Cluster(real, forbidden=[ids[1]]).export()
    assert [*some.sources] == [ids[0], ids[2], ids[5]]
    assert some.left_out[ids[1]] == transcribed()
    assert "executions_max" in some.left_out[ids[6]]
    assert "intranet" not in json.dumps(some.language.settings)
    step_through(some)


def test_export_needs_a_recording_and_stops_where_a_truncated_one_ends():
    real = bundle_of(BASKET, ROWS)
    source = real.sources[real.id]
    with pytest.raises(NotRecorded, match="recordings_keep_s"):
        Cluster(replace(real, sources={real.id: replace(source, parts=[])})).export("*")
    [part] = source.parts
    moves = msgpack.decode(part.moves)[:3]
    cut = replace(source, parts=[replace(part, count=3, moves=msgpack.encode(moves))])
    made = Cluster(replace(real, sources={real.id: cut})).export()
    timeline = BundleRecordingReader(made).timeline(real.id)
    assert (timeline.exact_until, len(timeline.turns)) == (None, 3)
    assert b"fragile" not in written(made)


@pytest.mark.parametrize("key", [KEY, bytes(range(32)), bytes(32)])
def test_redacted_booleans_are_indistinguishable(key):
    workflow = {"language": 2, "nodes": [{"id": "a", "type": "expression", "data": {"expression": "inputs"}}]}
    made = redact_bundle(bundle_of(workflow, {"flags": [True, False]}), key=key)
    assert list(value(made, "inputs").values()) == [[False, False]]
