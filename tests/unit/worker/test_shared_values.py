"""The work for a loop item does not depend on the size of the inputs, or of earlier results."""

import hashlib
import json
import threading

import pytest

from node.language import codec
from node.language.messages import Task
from node.language.steps.base import Services
from node.values import credentials, recent_values
from node.values.encryption import DataKey, TenantEncryptor
from node.values.recent_values import RecentValues
from node.values.references import CHUNK_BYTES, manifest_of, object_of
from node.values.runner_payloads import PayloadExchange
from node.worker.data_protection.task_access import TaskAccess
from node.worker.runtime.segment_executor import SegmentExecutor
from tests.waiting import eventually

ROWS = [{"id": float(n), "text": "links " * 200} for n in range(1000)]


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


def run_items(store, body, count, encryptor=None):
    """Return the results of a loop's body, which may read `inputs.rows` and `node.query`."""
    nodes = [
        {"id": "query", "type": "expression", "data": {"expression": "inputs.rows"}},
        {"id": "each", "type": "for_each"},
        {"id": "body", "type": "expression", "data": {"expression": body}},
    ]
    edges = [
        {"source": "query", "target": "each"},
        {"source": "each", "sourceHandle": "item", "target": "body"},
    ]
    payload = json.dumps({"language": 2, "nodes": nodes, "edges": edges}).encode()
    executor = SegmentExecutor(Services(), store)
    loaded = executor.load(hashlib.sha256(payload).digest(), payload)
    [segment] = [each for each in loaded.plan.segments if each.scope]
    rows = store.reference(encryptor.encrypt(codec.encode(ROWS)) if encryptor else codec.encode(ROWS))
    for n in range(count):
        item, context = codec.encode({"item": None, "index": float(n)}), object_of([(b"\xa4rows", rows)])
        task = Task("x", segment.index, (n,), 1, b"", {0: rows}, None, context, item, None, "", None)
        [output] = executor.run_now(loaded, task, TaskAccess(encryptor, None)).outputs.values()
        yield codec.decode(encryptor.decrypt(output) if encryptor else output)


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_further_items_process_no_large_value(monkeypatch, is_encrypted):
    store, processed = Store(), []

    def count(owner, name):
        function = getattr(owner, name)

        def counted(*arguments):
            processed.extend(len(each) for each in arguments if isinstance(each, bytes))
            return function(*arguments)

        monkeypatch.setattr(owner, name, counted)

    count(codec, "decode")
    count(TenantEncryptor, "decrypt")
    count(credentials, "may_have_credentials")
    encryptor = TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12) if is_encrypted else None
    results = run_items(store, "inputs.rows[index].id + node.query[index].id", 20, encryptor)
    assert next(results) == 0
    assert min(store.bytes_read, max(processed)) > 1_000_000
    store.bytes_read, processed[:] = 0, []
    assert list(results) == [2 * n for n in range(1, 20)]
    assert store.bytes_read == 0
    assert max(processed) < 100


@pytest.mark.parametrize("call", ["reverse(#)", "sort(#, x => -x.id)", "# + #", "slice(#, 1)"])
def test_an_item_does_not_change_what_the_next_one_reads(call):
    body = f"[length(inputs.rows), inputs.rows[0].id, length({call.replace('#', 'inputs.rows')}) > 0]"
    assert list(run_items(Store(), body, 3)) == [[1000, 0, True]] * 3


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
