"""The work for a loop item does not depend on the size of the inputs, or of earlier results."""

import hashlib
import json
import threading
from itertools import pairwise

import pytest
from msgspec.structs import replace

from node.features.privacy.protection.task_classifier import TaskClassifier
from node.language import codec
from node.language.messages import Task
from node.language.shared_values import computed_once
from node.language.steps.base import Services
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.values import credentials, recent_values, references
from node.values.class_keys import ClassKeys, DataErased, class_encryptor_for
from node.values.classified_format import KeyScope
from node.values.encryption import DataKey, DecryptionFailed, TenantEncryptor
from node.values.recent_values import RecentValues
from node.values.references import CHUNK_BYTES, array_of, manifest_of, object_of
from node.values.runner_payloads import PayloadExchange
from node.worker.data_protection.task_access import TaskAccess
from node.worker.messages import TaskKeys
from node.worker.runtime.batch_values import BatchValues
from node.worker.runtime.segment_executor import SegmentExecutor
from tests.waiting import eventually

ROWS = [{"id": float(n), "text": "links " * 200} for n in range(1000)]
TENANT_KEY, SEED, ROW, FORK_ROW = b"t" * 32, b"s" * 16, b"r" * 13, b"f" * 13
PERSONAL = KeyScope(ROW, ("personal",))


class Store(PayloadExchange):
    def __init__(self):
        self.objects, self.bytes_read = {}, 0

    def read_object(self, digest):
        self.bytes_read += len(self.objects[digest])
        return self.objects[digest]

    def write_to_outbox(self, value, reference):
        pieces = [value[at : at + CHUNK_BYTES] for at in range(0, len(value), CHUNK_BYTES)]
        for each in (*pieces, manifest_of(pieces).encoded()):
            self.objects[hashlib.sha256(each).digest()] = each

    def reference(self, encoded):
        return self._put(encoded, "default")


def load(executor, nodes, edges):
    payload = json.dumps({"language": 2, "nodes": nodes, "edges": edges}).encode()
    return executor.load(hashlib.sha256(payload).digest(), payload)


def item_task(segment, index, results, context):
    item = codec.encode({"item": None, "index": float(index)})
    return Task("x", segment, (index,), 1, b"", results, None, context, item, None, "", None)


def load_loop(executor, body):
    """Return the plan of a loop and the segment of its body, which may read `inputs.rows` and `node.query`."""
    nodes = [
        {"id": "query", "type": "expression", "data": {"expression": "inputs.rows"}},
        {"id": "each", "type": "for_each"},
        {"id": "body", "type": "expression", "data": {"expression": body}},
    ]
    edges = [
        {"source": "query", "target": "each"},
        {"source": "each", "sourceHandle": "item", "target": "body"},
    ]
    loaded = load(executor, nodes, edges)
    return loaded, next(each.index for each in loaded.plan.segments if each.scope)


def run_items(store, body, count, encryptor=None):
    """Yield the results of a loop's body."""
    executor = SegmentExecutor(Services(), store)
    loaded, segment = load_loop(executor, body)
    rows = store.reference(encryptor.encrypt(codec.encode(ROWS)) if encryptor else codec.encode(ROWS))
    for n in range(count):
        task = item_task(segment, n, {0: rows}, object_of([(b"\xa4rows", rows)]))
        [output] = executor.run_now(loaded, task, TaskAccess(encryptor, None)).outputs.values()
        yield codec.decode(encryptor.decrypt(output) if encryptor else output)


@pytest.fixture
def processed(monkeypatch):
    """Return the sizes of the values that are decoded, decrypted or searched."""
    processed = []

    def count(owner, name):
        function = getattr(owner, name)

        def counted(*arguments, **named):
            processed.extend(len(each) for each in arguments if isinstance(each, bytes))
            return function(*arguments, **named)

        monkeypatch.setattr(owner, name, counted)

    count(codec, "decode")
    count(TenantEncryptor, "decrypt")
    count(ClassKeys, "decrypt")
    count(credentials, "may_have_credentials")
    return processed


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_further_items_process_no_large_value(processed, is_encrypted):
    store = Store()
    encryptor = TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12) if is_encrypted else None
    results = run_items(store, "inputs.rows[index].id + node.query[index].id", 20, encryptor)
    assert next(results) == 0
    assert min(store.bytes_read, max(processed)) > 1_000_000
    store.bytes_read, processed[:] = 0, []
    assert list(results) == [2 * n for n in range(1, 20)]
    assert store.bytes_read == 0
    assert max(processed) < 100


class ClassifiedLoop:
    """Runs the items of a loop whose input `rows` and earlier result `query` are personal data."""

    def __init__(self, body, encryptor=None):
        store, self._encryptor = Store(), encryptor
        self._executor = SegmentExecutor(Services(), store)
        self._loaded, self._segment = load_loop(self._executor, body)
        self._rows = store.reference(
            class_encryptor_for(TENANT_KEY, PERSONAL, SEED).encrypt(codec.encode(ROWS))
        )
        n = encryptor.encrypt(codec.encode(7.0)) if encryptor else codec.encode(7.0)
        self._context = object_of([(b"\xa4rows", self._rows), (b"\xa1n", n)])

    def encrypted_result(self, index, row=ROW, seeds=None, tenant_key=TENANT_KEY):
        loaded, keys = self._loaded, TaskKeys(row, seeds or {ROW: SEED}, PERSONAL.classes)
        classifier = TaskClassifier(tenant_key, keys, loaded.plan, loaded.flows, self._encryptor)
        task = item_task(self._segment, index, {0: self._rows}, self._context)
        access = TaskAccess(self._encryptor, None, transform=classifier)
        [output] = self._executor.run_now(loaded, task, access).outputs.values()
        return output

    def run(self, index):
        """Return the result of an item, and its key scopes."""
        output, scopes = self.encrypted_result(index), set()
        output = self._encryptor.decrypt(output) if self._encryptor else output
        return codec.decode(ClassKeys(TENANT_KEY, seeds={ROW: SEED}).decrypt(output, seen=scopes)), scopes


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize(
    ("body", "scopes"),
    [
        ("inputs.rows[index].id", {PERSONAL}),
        ("node.query[index].id", {PERSONAL}),
        ("inputs.n - 7 + index", set()),
    ],
)
def test_further_items_decrypt_no_large_classified_value_and_get_its_class(
    processed, is_encrypted, body, scopes
):
    encryptor = TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12) if is_encrypted else None
    loop = ClassifiedLoop(body, encryptor)
    assert loop.run(0) == (0, scopes)
    assert max(processed) > 1_000_000
    processed.clear()
    assert [loop.run(n) for n in range(1, 5)] == [(n, scopes) for n in range(1, 5)]
    assert max(processed) < 200


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"seeds": {FORK_ROW: SEED}}, DataErased),
        ({"row": FORK_ROW, "seeds": {FORK_ROW: SEED}}, DataErased),  # Only the row of its origin is erased.
        ({"seeds": {ROW: b"x" * 16}}, DecryptionFailed),
        ({"tenant_key": b"x" * 32}, DecryptionFailed),
    ],
)
def test_a_task_without_the_keys_does_not_get_what_another_has_decrypted(keys, error):
    loop = ClassifiedLoop("inputs.rows[index].id")
    assert loop.run(1)[0] == 1
    with pytest.raises(error):
        loop.encrypted_result(2, **keys)
    assert loop.run(3)[0] == 3


def run_after_variable(level, *first):
    """Return the shared state after a `variable` step, and the `context` that a later task then reads."""
    nodes = [
        *first,
        {"id": "n", "type": "number", "data": {"value": 2}},
        {"id": "store", "type": "variable", "data": {"var_name": "n", "var_op": "set"}},
        {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
        {"id": "read", "type": "expression", "data": {"expression": "[variables.n, context]"}},
    ]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(nodes)]
    executor = SegmentExecutor(Services())
    loaded = load(executor, nodes, edges)

    def run(segment, inputs, state, **given):
        context = codec.encode({"rows": ROWS, "flag": True} | given)
        task = Task("x", segment.index, (), 1, b"", inputs, state, context, None, None, "", None)
        return executor.run_now(loaded, replace(task, level=level, has_new_inputs=bool(given)))

    state, results = None, {}
    for segment in loaded.plan.segments[:-1]:
        result = run(segment, results, state)
        state, results = result.state or state, results | result.outputs

    def read(**given):
        [output] = run(loaded.plan.segments[-1], {len(nodes) - 2: b"\xc0"}, state, **given).outputs.values()
        return codec.decode(output)

    return state, read


@pytest.mark.parametrize("level", [LEVEL_0_23, LEVEL_0_24])
def test_the_shared_state_repeats_the_inputs_only_for_older_nodes(level):
    state, read = run_after_variable(level)
    assert (len(state) < 100) == (level == LEVEL_0_24)
    assert read() == [2, {"rows": ROWS, "flag": True}]


@pytest.mark.parametrize("value", [True, "other"])
def test_a_constant_with_the_name_of_an_input_stays_in_the_shared_state(value):
    data = {"context_values": [{"name": "flag", "value": value}]}
    _, read = run_after_variable(LEVEL_0_24, {"id": "set", "type": "context_constant", "data": data})
    assert read()[1] == {"rows": ROWS, "flag": value}
    assert read(rows=[], flag=False)[1] == {"rows": [], "flag": value}


def load_nested(executor, body):
    """Return the plan of nested loops after two variables, and its segments. The body has two of them."""
    nodes = [
        {"id": "all", "type": "expression", "data": {"expression": "inputs.rows"}},
        {"id": "store", "type": "variable", "data": {"var_name": "rows", "var_op": "set"}},
        {"id": "groups", "type": "for_each", "data": {"items": "{{ [1] }}"}},
        {"id": "each", "type": "for_each", "data": {"items": "{{ [1] }}"}},
        {"id": "body", "type": "expression", "data": {"expression": body}},
        {"id": "wait", "type": "wait_signal", "data": {"name": "go"}},
    ]
    edges = [
        {"source": a["id"], "target": b["id"]} | ({"sourceHandle": "item"} if a["type"] == "for_each" else {})
        for a, b in pairwise(nodes)
    ]
    loaded = load(executor, nodes, edges)
    return loaded, next(each.index for each in loaded.plan.segments if 4 in each.steps)


def nested_task(segment, index, group, state=None):
    outer = object_of([(b"\xa4item", group), (b"\xa5index", codec.encode(3.0)), (b"\xa5outer", b"\xc0")])
    item = object_of(
        [(b"\xa4item", b"\xc0"), (b"\xa5index", codec.encode(float(index))), (b"\xa5outer", outer)]
    )
    return Task("x", segment, (3, index), 1, b"", {}, state, None, item, None, "", None)


@pytest.mark.parametrize("is_classified", [False, True])
def test_further_items_of_an_inner_loop_do_not_process_the_outer_item(processed, is_classified):
    store, keys = Store(), TaskKeys(ROW, {ROW: SEED}, PERSONAL.classes)
    executor, rows = SegmentExecutor(Services(), store), codec.encode(ROWS)
    loaded, segment = load_nested(executor, "loop.outer.item[index].id + loop.outer.index")
    group = store.reference(
        class_encryptor_for(TENANT_KEY, PERSONAL, SEED).encrypt(rows) if is_classified else rows
    )
    for n in range(4):
        store.bytes_read, processed[:], scopes = 0, [], set()
        classifier = (
            TaskClassifier(TENANT_KEY, keys, loaded.plan, loaded.flows, None) if is_classified else None
        )
        result = executor.run_now(
            loaded, nested_task(segment, n, group), TaskAccess(None, None, transform=classifier)
        )
        assert (store.bytes_read + sum(processed) > 1000) == (n == 0)
        assert (
            codec.decode(ClassKeys(TENANT_KEY, seeds={ROW: SEED}).decrypt(result.outputs[4], seen=scopes))
            == n + 3
        )
        assert scopes == ({PERSONAL} if is_classified else set())


@pytest.mark.parametrize("count", [10, 500])
def test_further_items_neither_decode_nor_return_a_large_variable(processed, count):
    executor, values = SegmentExecutor(Services(), Store()), BatchValues()
    loaded, segment = load_nested(executor, "variables.rows[index].id")
    first = Task("x", 0, (), 1, b"", {}, None, codec.encode({"rows": ROWS[:count]}), None, None, "", None)
    state = executor.run_now(loaded, replace(first, level=LEVEL_0_24)).state
    for n in range(4):
        processed.clear()
        task = nested_task(segment, n, b"\xc0", bytes(bytearray(state)))
        result = executor.run_now(loaded, values.share(task) if count == 10 else task)
        assert (sum(processed) > 1000) == (n == 0)
        assert (codec.decode(result.outputs[4]), result.state) == (n, None)


def test_the_values_of_one_task_do_not_evict_each_other(monkeypatch):
    monkeypatch.setattr(recent_values, "retained_bytes_max", 150_000)
    store = Store()
    a, b = (store.reference(codec.encode(x * 100_000)) for x in "ab")
    for n in range(3):
        store.bytes_read = 0
        store.resolve_references(item_task(1, n, {0: a, 1: b}, None), is_repeated=True)
        assert (store.bytes_read > 0) == (n == 0)


def test_the_search_for_references_skips_the_inline_inputs(monkeypatch):
    store, visited, head = Store(), [], references._head
    a, b = (store.reference(codec.encode(text)) for text in "ab")
    context = object_of(
        [(b"\xa1a", a), (b"\xa1n", codec.encode(ROWS[:20])), (b"\xa1b", array_of([b, b"\x01", a]))]
    )
    monkeypatch.setattr(references, "_head", lambda data, at: visited.append(at) or head(data, at))
    assert [each.encoded() for each in references.find_references(context)] == [a, b]
    assert len(visited) == 6
    assert codec.decode(store.resolve(context)) == {"a": "a", "n": ROWS[:20], "b": ["b", 1, "a"]}


@pytest.mark.parametrize("call", ["reverse(#)", "sort(#, x => -x.id)", "# + #", "slice(#, 1)"])
def test_an_item_does_not_change_what_the_next_one_reads(call):
    body = f"[length(inputs.rows), inputs.rows[0].id, length({call.replace('#', 'inputs.rows')}) > 0]"
    assert list(run_items(Store(), body, 3)) == [[1000, 0, True]] * 3


def test_the_items_of_a_batch_decode_equal_inline_values_once():
    rows, other, decoded = codec.encode(ROWS[:2]), codec.encode(ROWS[2:4]), []
    given = [("x", rows), ("y", rows), ("x", rows), ("x", other)]
    values = BatchValues()
    for n, (id, result) in enumerate(given):
        task = Task(id, 1, (n,), 1, b"", {0: result}, None, rows, None, None, "", None)
        shared = values.share(task)
        assert shared == task
        for value in (shared.context, shared.inputs[0]):
            computed_once(decoded.append, value)
    assert decoded == [rows, rows, rows, rows, other]


def test_values_are_released_when_they_exceed_the_limit_or_are_idle(monkeypatch):
    monkeypatch.setattr(recent_values, "retained_bytes_max", 250_000)
    monkeypatch.setattr(recent_values, "idle_s", 0.0)
    may_sweep = threading.Event()
    monkeypatch.setattr(recent_values, "sleep", lambda seconds: may_sweep.wait())
    store = Store()
    recent, (a, b, c) = (
        RecentValues(store.resolve),
        [store.reference(codec.encode(x * 100_000)) for x in "abc"],
    )
    first = {each: recent.get(each) for each in (a, b, a, c)}
    assert [recent.get(each) is first[each] for each in (a, c, b)] == [True, True, False]
    may_sweep.set()
    eventually(lambda: not recent._values, what="the sweep")
    assert recent.get(a) == first[a]
