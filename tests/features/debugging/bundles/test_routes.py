"""Tests debug bundle exports from a real non-voting node: redaction, permissions and audit records."""

from __future__ import annotations

import base64
import json
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.executions.journal import EntryKind
from node.features.debugging.bundles.format.file import unpack_bundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.language import codec
from tests.features.debugging.bundles.sentinels import Sentinels, encodings_of
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_cluster import embedded_cluster
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.transcripts import transcribed
from tests.unit.debugging.bundles.walkthrough import step_through
from tests.waiting import eventually
from thaiyyal import SyncClient

pytestmark = [pytest.mark.shard("debugging"), pytest.mark.timeout(300)]

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
ORDER = flow(
    step("price", "expression", expression="inputs.total * 2"),
    step("order", "set", values={"total": "{{ node.price }}", "rows": "{{ inputs.rows }}"}),
    step("fee", "sub_workflow", workflow_id="fee", inputs={"of": "{{ inputs.total }}"}),
    edges="price>order order>fee",
)
FEE = flow(step("price", "expression", expression="inputs.of + 1"))
EVERYWHERE = flow(
    step("each", "for_each", items="{{ inputs.rows }}", tolerated_failures="{{ inputs.tolerated }}"),
    step("known", "condition", condition="item.ok"),
    step("row", "set", values={"who": "{{ item.name }}", "paid": "{{ item.price }}"}),
    step("unknown", "fail", message="{{ item.name }} is unknown", code="{{ item.code }}"),
    step("keep", "variable", var_op="set", var_name="kept"),
    step("ask", "http", url="{{ inputs.shop }}/{{ inputs.path }}"),
    step("down", "http", url="{{ inputs.shop }}/down/{{ inputs.down }}"),
    step("caught", "set", values={"why": "{{ input.error.message }}"}),
    step("store", "cache", cache_op="set", cache_key="{{ inputs.cache_key }}", ttl="{{ inputs.ttl }}"),
    step("pace", "rate_limiter", key="{{ inputs.rate_key }}", max_requests=9, per_duration="1s"),
    step(
        "tell",
        "tells",
        {
            "policy": {
                "retry": {"max_attempts": 2, "initial_interval_s": 0.001},
                "concurrency": {"max": 1, "key": "inputs.slot"},
            }
        },
        said="{{ inputs.said }}",
    ),
    step("paid", "wait_signal", name="paid-{{ inputs.signal }}", timeout="{{ inputs.patience }}"),
    step("later", "delay", until="{{ inputs.until }}"),
    step(
        "agree",
        "approval",
        title="{{ inputs.title }}",
        text="{{ inputs.text }}",
        show={"card": "{{ inputs.iban }}"},
        approvers=["{{ inputs.approver }}", "{{ inputs.other_approver }}"],
        needed=2,
    ),
    step("given", "expression", expression="inputs.refused"),
    step("refuse", "refuses", {"policy": {"on_exhausted": "dead_letter"}}),
    step("fee", "sub_workflow", workflow_id="echo", inputs={"of": "{{ inputs.for_child }}"}),
    edges="each.item>known known.true>row known.false>unknown each>keep down.error>caught ask>store given>refuse",
    subject="inputs.email",
    inputs={"email": {"class": "personal"}, "iban": {"class": "payment"}, "scan": {"class": "personal"}}
    | {
        name: {}
        for name in ("rows", "tolerated", "shop", "path", "down", "cache_key", "ttl", "rate_key", "slot")
    }
    | {
        name: {}
        for name in ("said", "signal", "patience", "until", "title", "text", "approver", "other_approver")
    }
    | {name: {} for name in ("refused", "for_child", "by_address", "big", "file")},
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    options = (
        *node_options(tmp_path_factory.mktemp("keys")),
        "--load",
        "tests.features.debugging.bundles.steps",
    )
    start = running_cluster if IS_SOAK else embedded_cluster
    with start(tmp_path_factory.mktemp("bundles"), workers=1, options=options) as formed:
        Person(formed.nodes["w0"], X_Thaiyyal_Tenant="sealed").post("/v1/encryption/data-keys")
        yield formed


@pytest.fixture(scope="module")
def admin(cluster):
    return Person(cluster.nodes["w0"])


@pytest.fixture(scope="module")
def order(admin):
    admin.register("fee", FEE)
    admin.register("order", ORDER)
    return admin.run("order", {"total": 41_523, "rows": ["first row", "second row", "third row"]})["id"]


@pytest.fixture
def shop():
    """An HTTP server that responds with its `answer` attribute."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.dumps(server.answer).encode()
            self.send_response(404 if "/down/" in self.path else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def export(who, id, **query):
    request = Request(f"{who.node.address}/v1/executions/{id}/bundle?{urlencode(query)}", None, who.headers)
    tries_left = 20  # Each try has already waited in the queue.
    while True:
        tries_left -= 1
        try:
            with urlopen(request, timeout=70) as answer:
                assert answer.headers["Content-Type"] == "application/zip"
                return answer.read()
        except HTTPError as error:
            with error:
                if error.code != 429 or not tries_left:
                    raise Refused(error.code, json.loads(error.read())) from None


def value_in(file, expression, id=None):
    bundle = unpack_bundle(file)
    return codec.decode(EvaluateJob(id or bundle.id, expression).execute(BundleRecordingReader(bundle)).value)


def records_of(admin, action, id):
    records = admin.get(f"/v1/audit?action={action}&limit=500")["records"]
    return sorted([each for each in records if each["target"] == id], key=lambda each: each["number"])


def with_role(cluster, admin, role, name=None):
    return admin.at(cluster.leader()).with_role(role, name).at(admin.node)


def run_with_planted(cluster, admin, shop, it):
    """Return the IDs of a finished execution and of a cancelled fork of it."""
    shop.answer = {
        it.text("a key of an answer"): [it.text("an answer"), it.fraction("a number of an answer")]
    }
    people = [with_role(cluster, admin, "operator", it.word(f"person {n}")) for n in (1, 2)]
    rows = [
        {"name": it.text(f"name {n}"), "price": it.fraction(f"price {n}"), "ok": n % 8 != 3}
        | {"code": it.word(f"code {n}"), "count": it.whole(f"count {n}")}
        for n in range(24)
    ]
    said = {
        name: it.word(name) for name in ("line", "field", "meter", "heartbeat", "error", "code", "result")
    }
    inputs = {
        "rows": rows,
        "by_address": {f"{it.word(f'address {n}')}@example.org": it.whole(f"debt {n}") for n in range(25)},
        "big": [it.text("a big value") + "." * 40_000, it.whole("a number in a big value")],
        "scan": it.text("a big marked value") + "." * 40_000,
        "file": {
            "$bytes": base64.b64encode(b"\xff" + it.word("a file").encode() + b"\xfe").decode(),
            "name": it.word("the name of a file"),
        },
        "shop": f"http://127.0.0.1:{shop.server_port}",
        "said": said | {"amount": it.fraction("amount")},
        "until": f"2{it.whole('year', 3)}-03-04T05:06:07Z",
        "approver": it["person 1"],
        "other_approver": it["person 2"],
        **{name: it.whole(name, 9) for name in ("tolerated", "ttl", "patience")},
        **{
            name: it.word(name)
            for name in ("path", "down", "cache_key", "rate_key", "slot", "signal", "email")
        },
        **{name: it.text(name) for name in ("iban", "title", "text", "refused", "for_child")},
    }
    del it["year"]
    admin.register("echo", flow(step("echo", "expression", expression="[inputs.of]")))
    admin.register("everywhere", EVERYWHERE)
    admin.send("PUT", f"/v1/workflows/everywhere/labels/{it.word('label')}", {"version": 1})
    tags = {it.word("the name of a tag"): it.text("a tag")}
    it["trace"] = "5bd1c3a7e2f94b6d8a0c1e3f5a7b9d2e"
    starter = admin.but(traceparent=f"00-{it['trace']}-00f067aa0ba902b7-01")
    started = starter.start(
        "everywhere", inputs, tags=tags, version=it["label"], idempotency_key=it.word("once")
    )
    path = f"/v1/executions/{started['id']}"

    def operated(route, place, **more):
        said = {
            "reason": it.text(f"why {place}"),
            "by": it.word(f"who {place}"),
            "key": it.word(f"key {place}"),
        }
        return people[0].post(f"{path}/{route}", **said, **more)

    def waiting(path=path):
        steps = admin.get(f"{path}?steps=1")["steps"]
        waits = {each["id"] for each in steps if each.get("waits_for")}
        done = {each["id"] for each in steps if each["status"] == "completed"}
        return waits >= {"paid", "later", "agree", "refuse"} and done >= {"tell", "keep", "store", "fee"}

    def letter(but=None):
        letters = admin.get(f"/v1/dead-letters?execution={started['id']}")["dead_letters"]
        return next((each["id"] for each in letters if each["id"] != but), None)

    eventually(waiting, what="the waits")
    operated("pause", "paused")
    operated("resume", "resumed")
    operated("steps/later/skip", "skipped", value=[it.text("a given result"), it.whole("a given number")])
    payload = {it.text("a key of a signal"): it.text("a signal"), "n": it.fraction("a number of a signal")}
    people[0].post(f"{path}/signals/paid-{it['signal']}", payload=payload, key=it.word("the key of a signal"))
    for number, person in enumerate(people):
        decision = {
            "approved": True,
            "comment": it.text(f"comment {number}"),
            "by": it.word(f"claim {number}"),
        }
        person.post(f"{path}/signals/approval:agree", payload=decision)
    first = letter()
    admin.post(f"/v1/dead-letters/{first}/redrive", input=it.text("an edited input"))
    second = eventually(lambda: letter(but=first), what="the next letter")
    admin.post(f"/v1/dead-letters/{second}/resolve", value=it.text("what resolves a letter"))
    assert admin.ended(started)["status"] == "completed"

    events = admin.get(f"{path}/history?limit=10000")["events"]
    at = next(each["seq"] for each in events if each["type"] == "execution_resumed")
    fork = operated("fork", "forked", at=at)
    eventually(lambda: waiting(f"/v1/executions/{fork['id']}"), what="the waits of the fork")
    people[0].post(f"/v1/executions/{fork['id']}/cancel", reason=it.text("why cancelled"))
    admin.ended(fork)
    eventually(lambda: admin.get(f"{path}/logs")["lines"], what="the logs")
    return started["id"], fork["id"]


@pytest.mark.parametrize("tenant", ["default", "sealed"])
def test_none_of_200_sentinels_is_in_a_bundle_unless_all_values_are_requested(cluster, admin, shop, tenant):
    admin, it = admin.but(X_Thaiyyal_Tenant=tenant), Sentinels()
    ids = run_with_planted(cluster, admin, shop, it)
    it |= cluster.ids
    assert len(it) >= 200

    found = set()
    for id in ids:
        hidden, whole = export(admin, id, logs=1), export(admin, id, values="*", logs=1)
        assert it.found_in(hidden) == set()
        found |= it.found_in(whole)
        assert step_through(unpack_bundle(hidden), every=17) == step_through(unpack_bundle(whole), every=17)
        waits = [
            {
                entry.number
                for entry in decode_execution(each.sources[id].record).journal
                if entry.kind == EntryKind.WAITING
            }
            for each in (unpack_bundle(hidden), unpack_bundle(whole))
        ]
        assert max(waits[0]) < unpack_bundle(hidden).made_at + 2 * 86_400
        assert len({due for due in waits[1] if due > max(waits[0])}) == 2
    assert it.keys() - found <= {"once", "key forked", "trace", *cluster.ids}  # These are not always stored.
    assert found & cluster.ids.keys()


def test_the_search_finds_a_sentinel_in_each_encoding():
    it = Sentinels()
    word, number = it.word("a"), it.fraction("b")
    for before in (b"", b"x", b"xy"):
        for planted, raw in (
            (word, word.encode()),
            (word, word.encode("utf-16")),
            (number, codec.encode(number)),
        ):
            for written in (raw, base64.b64encode(before + raw + b"z"), raw.hex().encode()):
                assert any(form in written for form in encodings_of(planted))


def test_only_the_named_values_of_the_execution_itself_are_unredacted(admin, order):
    with SyncClient(admin.node.address) as client:
        file = client.debug_bundle(order[-12:], values=["node.price", "node.order.rows[1]"], logs=True)
    bundle = unpack_bundle(file)
    [child] = bundle.sources.keys() - {order}
    assert (bundle.id, bundle.values, bundle.logs) == (order, ("node.price", "node.order.rows[1]"), {})
    assert value_in(file, "node.price") == 83_046
    total, rows = value_in(file, "[node.order.total, node.order.rows]")
    assert total != 83_046
    assert [row.endswith(" row") for row in rows] == [False, True, False]
    assert value_in(file, "inputs.total") == value_in(file, "inputs.of", child) != 41_523
    assert value_in(file, "node.price", child) != 41_524
    assert value_in(export(admin, order), "inputs.rows") != value_in(file, "inputs.rows")


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ("node.prize", transcribed("node.prize", "node.price", "422")),
        ("inputs.total,inputs.row", transcribed("inputs.rows", "422")),
        ("node.order.rows[3]", transcribed("node.order.rows", "node.order.rows[2]", "422")),
        ("price", transcribed("price", "400")),
        (",".join(f"node.a{n}" for n in range(51)), transcribed("400", "names_max")),
    ],
    ids=lambda each: each[:20] if isinstance(each, str) else None,
)
def test_an_unknown_value_name_is_rejected_with_suggestions(admin, order, values, problem):
    with pytest.raises(Refused, check=problem):
        export(admin, order, values=values)


def test_an_export_is_audited_with_its_caller_and_value_names_unless_it_is_rejected(cluster, admin, order):
    long = {f"{'x' * 80}{n}": n for n in range(4)}
    id = admin.run(flow(step("a", "expression", expression="1")), long)["id"]
    viewer = with_role(cluster, admin, "viewer", "vera")
    with pytest.raises(Refused, match="422"):
        export(viewer, id, values="node.b")
    export(viewer, id)
    export(viewer, id, values="*", logs=1)
    export(viewer, id, values=",".join(f"inputs.{name}" for name in long))
    records = records_of(admin, "getBundle", id)
    assert all("vera" in each["who"] for each in records)
    assert [each["about"] for each in records[:2]] == ["values: none", "with logs; values: *"]
    assert all(name in "".join(each["about"] for each in records[2:]) for name in long)


def test_another_tenant_gets_404_and_a_hidden_child_is_listed_as_omitted(cluster, admin, order):
    admin = admin.at(cluster.leader())
    viewer = with_role(cluster, admin, "viewer")
    with pytest.raises(Refused, match="404"):
        export(admin.but(X_Thaiyyal_Tenant="sealed"), order)
    [child] = unpack_bundle(export(viewer, order)).sources.keys() - {order}
    rule = '@id("a") forbid (principal in Role::"viewer", action, resource == Workflow::"fee");'
    admin.send("PUT", "/v1/access/rules", {"text": rule})
    try:
        with pytest.raises(Refused, match="404"):
            export(viewer, child)
        bundle = unpack_bundle(export(viewer, order, values="*", logs=1))
    finally:
        admin.send("PUT", "/v1/access/rules", {"text": "", "remove_all": True})
    assert (list(bundle.sources), list(bundle.left_out)) == ([order], [child])
    assert bundle.left_out[child] == transcribed()


def test_classified_values_are_masked_for_viewers_audited_when_read_and_gone_once_erased(cluster, admin):
    it = Sentinels()
    classified = flow(
        step("greet", "expression", expression='"hello " + inputs.email'),
        step("each", "for_each", items="{{ [inputs.email] }}"),
        step("slow", "naps", {"policy": {"timeout_s": 0.05}}, seconds=30),
        edges="greet>each each.item>slow",
        subject="inputs.email",
        inputs={"email": {"class": "personal"}, "n": {}},
    )
    id = admin.run(classified, {"email": it.word("email") + "@example.org", "n": it.whole("n")})["id"]
    before = len(records_of(admin, "readData", id))
    for values, found in ("*", {"n"}), ("inputs.email", set()), ("", set()):
        file = export(with_role(cluster, admin, "viewer", f"viewer {len(values)}"), id, values=values)
        assert (it.found_in(file), unpack_bundle(file).masked) == (found, ("[personal]",))
        assert value_in(file, "inputs.email") == "[personal]"
        step_through(unpack_bundle(file))
    assert len(records_of(admin, "readData", id)) == before

    file = export(admin, id, values="*", logs=1)
    assert it.found_in(file) == {"email", "n"}
    step_through(unpack_bundle(file))
    assert [each["about"] for each in records_of(admin, "readData", id)][before:] == ["personal"]
    assert decode_execution(unpack_bundle(file).sources[id].record).key_rows is None

    admin.post("/v1/data/erasures", subject=it["email"] + "@example.org", why="asked", now=True)
    eventually(lambda: "erased" in str(admin.inputs({"id": id})), what="the erasure")
    assert it.found_in(export(admin, id, values="*")) == {"n"}


def test_every_node_serves_a_large_bundle_and_reports_the_limit_for_a_larger_one(cluster, admin):
    def run(megabytes):
        noise = random.Random(1).randbytes(megabytes * 2**20)
        with SyncClient(admin.node.address) as client:
            execution = client.start(flow(step("a", "wait_signal", name="go")), inputs={"noise": noise})
            client.signal(execution.id, "go", bytes(9 * 2**20) if IS_SOAK else 1)  # over signal_bytes_max
            return admin.ended({"id": execution.id})["id"], noise

    id, noise = run(6 if IS_SOAK else 1)
    for node in cluster.alive():
        file = export(admin.at(node), id, values="*")
        assert unpack_bundle(file).masked == ()
        assert (
            codec.decode(decode_execution(unpack_bundle(file).sources[id].record).context)["noise"].data
            == noise
        )
    assert BundleRecordingReader(unpack_bundle(file)).timeline(id).exact_until is None
    if IS_SOAK:
        with pytest.raises(Refused, match=r"413 .*(bundle_bytes_max|job_s_max)"):
            export(admin, run(33)[0], values="*")


def test_concurrent_exports_all_succeed_and_do_not_block_time_travel(admin, order):
    admin.get(f"/v1/executions/{order}/at/1")
    with ThreadPoolExecutor(12) as pool:
        files = [pool.submit(export, admin, order, values="*") for _ in range(1000 if IS_SOAK else 36)]
        while not files[-1].done():
            assert admin.get(f"/v1/executions/{order}/at/2")["at"] == 2
    assert {unpack_bundle(each.result()).id for each in files} == {order}
