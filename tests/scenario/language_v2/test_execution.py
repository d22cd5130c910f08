"""Language version 2 from definition to result, on the real coordinator and runner code in one process."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.operations import RetryOperation
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.features.dead_letters.queries import ListDeadLetters
from node.features.dead_letters.views import DeadLetterFilter
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.steps.base import HttpFailed, HttpRequest, HttpResponse
from tests.support.rigs.forwarding_rig import engine_of
from tests.support.rigs.language_v2_rig import output, results, v2
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import raise_level
from tests.waiting import until


def node(step_id: str, kind: str, **data: Any) -> dict[str, Any]:
    return {"id": step_id, "type": kind, "data": data}


def edges(*pairs: str) -> list[dict[str, str]]:
    """Build edges from strings of the form `"a>b"` or `"a.port>b"`."""
    found = []
    for pair in pairs:
        source, _, target = pair.partition(">")
        source, _, port = source.partition(".")
        found.append({"source": source, "target": target} | ({"sourceHandle": port} if port else {}))
    return found


class Server:
    """A fake HTTP client that returns the given responses in order and records its requests."""

    def __init__(self, *answers: HttpResponse | HttpFailed) -> None:
        self.answers = list(answers)
        self.asked: list[HttpRequest] = []

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        self.asked.append(request)
        answer = self.answers.pop(0)
        if isinstance(answer, HttpFailed):
            raise answer
        return answer


def reply(status: int, body: str = "{}") -> HttpResponse:
    return HttpResponse(status, {"content-type": "application/json"}, body.encode())


FAIL = node("f", "fail", message="no", code="mine")


async def test_an_error_port_takes_the_failure_and_the_execution_completes():
    payload = {
        "nodes": [
            FAIL,
            node("after", "set", values={"x": 1}),
            node("h", "expression", expression="input.error.code"),
        ],
        "edges": edges("f>after", "f.error>h"),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert (view.status, output(view)) == ("completed", "mine")
    assert "after" not in results(view)


BESIDE = ["big.true>other", "other>twice", "big.true>idle", "idle>end"]


@pytest.mark.parametrize(
    ("between", "ways"),
    [
        ([], ["big.true>twice"]),
        ([node("other", "set", values={})], ["big.true>twice", "big.true>other", "other>twice"]),
        ([node("other", "set", values={}), node("idle", "set", values={})], BESIDE),
        ([node("other", "delay", duration="1ms"), node("idle", "set", values={})], BESIDE),
    ],
    ids=["one task", "a task of its own", "in the task of a skipped step", "in that of a skipped wait"],
)
async def test_the_item_edge_activates_a_step_even_if_its_other_edge_is_not_taken(between, ways):
    steps = [
        node("each", "for_each", items="{{ [1, 7] }}"),
        node("big", "condition", condition="item > 5"),
        *between,
        node("twice", "expression", expression="input * 2"),
        node("end", "expression", expression="input"),
    ]
    ways = ["each.item>big", "each.item>twice", "twice>end", *ways]
    async with v2() as node_:
        view = await node_.run({"nodes": steps, "edges": edges(*ways)})
    assert output(view)["results"] == [2, 14]


async def test_without_an_error_port_the_execution_fails_and_names_the_step():
    async with v2() as node_:
        view = await node_.run({"nodes": [FAIL], "edges": []})
    assert (view.status, view.error.code, view.error.node, view.error.message) == (
        "failed",
        "mine",
        "f",
        "no",
    )


async def test_a_chain_of_guards_watches_the_one_step_that_feeds_it():
    server = Server(reply(503), reply(503), HttpFailed("gone"))
    payload = {
        "nodes": [
            node("get", "http", url="https://example.com/"),
            node("again", "retry", max_attempts=3, initial_delay=0, backoff_strategy="constant"),
            node("late", "timeout", timeout="5s"),
            node("caught", "try_catch", fallback_value="cached"),
        ],
        "edges": edges("get>again", "again>late", "late>caught"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert len(server.asked) == 3
    assert (output(view)["value"], output(view)["error_caught"]) == ("cached", True)
    assert output(view)["error"]["code"] == "http_failed"


async def test_retry_outputs_the_value_of_the_successful_attempt():
    server = Server(reply(500), reply(200, '{"n": 2}'))
    payload = {
        "nodes": [
            node("get", "http", url="https://example.com/"),
            node("again", "retry", initial_delay="1ms", backoff_strategy="linear"),
            node("n", "expression", expression="input.value.n + 1"),
        ],
        "edges": edges("get>again", "again>n"),
    }
    async with v2(http=server) as node_:
        assert output(await node_.run(payload)) == 3


async def test_for_each_collects_in_order_and_nests():
    payload = {
        "nodes": [
            node("rows", "set", values={"items": [[1, 2], [], [3]]}),
            node("outer", "for_each", items="{{ input.items }}", max_concurrency=2),
            node("inner", "for_each", items="{{ item }}"),
            node("cell", "expression", expression="item * 10 + loop.outer.index"),
            node("row", "expression", expression="sum(input.results)"),
            node("total", "expression", expression="sum(input.results)"),
        ],
        "edges": edges(
            "rows>outer", "outer.item>inner", "inner.item>cell", "inner.done>row", "outer.done>total"
        ),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert results(view)["outer"]["results"] == [30, 0, 32]
    assert output(view) == 62


async def test_a_body_reads_steps_outside_its_loop_and_tolerates_failures():
    payload = {
        "nodes": [
            node("factor", "number", value=3),
            node("rows", "set", values={"items": [1, 0, 2]}),
            node("each", "for_each", tolerated_failures=1),
            node("share", "expression", expression="node.factor / item"),
        ],
        "edges": edges("rows>each", "each.item>share"),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    got = output(view)
    assert (got["results"], got["successful"], got["failed"]) == ([3, None, 1.5], 2, 1)


async def test_while_loop_goes_on_until_its_condition_fails():
    payload = {
        "nodes": [
            node("start", "set", values={"n": 1}),
            node("loop", "while_loop", condition="input.n < 100"),
            node("double", "set", values={"n": "{{ input.n * 2 }}"}),
            node("end", "expression", expression="[input.final_value.n, input.iterations]"),
        ],
        "edges": edges("start>loop", "loop.body>double", "loop.done>end"),
    }
    async with v2() as node_:
        assert output(await node_.run(payload)) == [128, 7]


async def test_index_counts_in_nested_while_loops_and_after_a_retry():
    statuses = [200, 200, 200, 503, 200]
    server = Server(*[HttpResponse(status, {}, b"") for status in statuses])
    payload = {
        "nodes": [
            node("outer", "while_loop", condition="index < 2"),
            node("inner", "while_loop", condition="index < 2"),
            node("page", "http", url="http://pager.example/{{ loop.outer.index }}-{{ index }}")
            | {"policy": {"retry": {"max_attempts": 1}}},
            node("again", "retry", max_attempts=2, initial_delay="1ms"),
        ],
        "edges": edges("outer.body>inner", "inner.body>page", "outer.done>again"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert [request.url[-3:] for request in server.asked] == ["0-0", "0-1", "1-0", "1-1", "1-1"]


async def test_each_loop_iteration_has_its_own_idempotency_key():
    server = Server(*[HttpResponse(200, {}, b"")] * 5)
    payload = {
        "nodes": [
            node("start", "set", values={"n": 0}),
            node("loop", "while_loop", condition="input.n < 2"),
            node("twice", "for_each", items=[1, 2]),
            node("post", "http", method="POST", url="http://pager.example/"),
            node("next", "set", values={"n": "{{ loop.item.n + 1 }}"}),
            node("last", "http", method="POST", url="http://pager.example/"),
        ],
        "edges": edges("start>loop", "loop.body>twice", "twice.item>post", "twice>next", "loop>last"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    keys = [(request.headers or {})["idempotency-key"].partition(":")[2] for request in server.asked]
    assert sorted(keys) == ["last", "post:0.0", "post:0.1", "post:1.0", "post:1.1"]


async def test_a_waiting_loop_reports_its_iteration():
    payload = {
        "nodes": [
            node("loop", "while_loop", condition="true"),
            node("answer", "wait_signal", name="answer"),
            node("end", "expression", expression="input.iterations"),
        ],
        "edges": edges("loop.body>answer", "loop>end"),
    }
    async with v2() as node_:
        view = await node_.start(payload)
        await node_.engine.signals.send(view.id, "answer", codec.encode(1.0))

        async def reasons_in_second_round():
            reasons = (await explain_execution(node_.engine, view.id)).reasons
            return ("answer", (1,)) in [(reason.step, reason.path) for reason in reasons] and reasons

        reasons = await until(reasons_in_second_round, every_s=0)
        assert (reasons[0].step, reasons[0].text) == ("loop", transcribed("2"))


def halves(items: str, **more: Any) -> dict[str, Any]:
    return {
        "nodes": [
            node("orders", "for_each", items=items, **more),
            node("share", "expression", expression="100 / (item - 138)"),
        ],
        "edges": edges("orders.item>share"),
    }


async def test_the_item_that_failed_is_named():
    async with v2() as node_:
        view = await node_.run(halves("{{ range(1, 200) }}"))
        (row,) = (await node_.engine.executions.page(limit=1)).items
    assert view.error is not None
    assert (view.error.path, view.error.place, view.error.item) == ((137,), "share[137]", "138")
    assert (row.error_message or "") == transcribed("share[137] (138)", "expression: division by zero")


async def test_items_of_nested_loops_are_named_and_handed_to_an_error_port():
    payload = {
        "nodes": [
            node("days", "for_each", items="{{ [[1], [2, 3], [4, {name: 'x'.repeat(200)}]] }}"),
            node("orders", "for_each", items="{{ item }}"),
            node("share", "expression", expression="item * 2"),
            node("why", "expression", expression="[input.error.place, input.error.item]"),
        ],
        "edges": edges("days.item>orders", "orders.item>share", "days.error>why"),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    place, item = output(view)
    assert place == "orders[2].share[1]"
    assert item.startswith('{"name": "xxx')
    assert len(item) < 100


async def test_the_item_is_named_when_the_coordinator_fails_the_step():
    server = Server()
    payload = {
        "nodes": [
            node("each", "for_each", items='{{ ["C-1", "C-2"] }}', max_concurrency=1),
            node("wait", "wait_signal", name="paid") | {"policy": {"timeout_s": 0.01}},
        ],
        "edges": edges("each.item>wait"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.error is not None
    assert (view.error.code, view.error.place, view.error.item) == ("timeout", "wait[0]", '"C-1"')


async def test_a_dead_letter_names_its_item():
    payload = halves("{{ [1, 138] }}")
    payload["nodes"][1]["policy"] = {"on_exhausted": "dead_letter"}
    async with v2() as node_:
        await node_.start(payload)

        async def dead_letters():
            return (await engine_of(node_.engine).call_leader(ListDeadLetters(DeadLetterFilter()))).items

        found_dead_letters = await until(dead_letters, every_s=0)
    assert (found_dead_letters[0].error.place, found_dead_letters[0].error.item) == ("share[1]", "138")


class Shop:
    """A fake shop that responds with 503 to the orders in `refused`."""

    def __init__(self, *refused: str) -> None:
        self.refused = set(refused)
        self.asked: list[str] = []

    async def __call__(self, request: HttpRequest) -> HttpResponse:
        order = request.url.rpartition("/")[2]
        self.asked.append(order)
        if order in self.refused:
            await asyncio.sleep(0.02)  # let the other requests start
            return HttpResponse(503, {}, b"later")
        return HttpResponse(200, {"content-type": "application/json"}, order.encode())


def orders(items: str, **more: Any) -> dict[str, Any]:
    return {
        "nodes": [
            node("each", "for_each", items=items, max_concurrency=2, **more),
            node("order", "http", method="POST", url="http://shop.example/{{ item }}"),
            node("all", "expression", expression="input.results"),
        ],
        "edges": edges("each.item>order", "each>all"),
    }


async def test_a_retry_runs_only_the_unfinished_items():
    shop = Shop("3")
    async with v2(http=shop) as node_:
        view = await node_.run(orders("{{ range(0, 6) }}"))
        assert (view.status, view.error and view.error.place) == ("failed", "order[3]")
        before = [order for order in shop.asked if order != "3"]
        shop.refused.clear()
        await node_.engine.operations.execute(view.id, RetryOperation(by="ann"))
        view = await node_.end(view.id)
        check_invariants(node_.engine.replica.state)
        steps = (await node_.engine.executions.get(view.id, steps=True)).steps or []
    assert (view.status, output(view)) == ("completed", [0, 1, 2, 3, 4, 5])
    assert sorted(shop.asked) == ["0", "1", "2", "3", "3", "4", "5"]
    assert len(before) >= 3
    assert [step.path for step in steps if step.id == "order" and step.status == "completed"] == [
        (item,) for item in range(6)
    ]


async def test_a_loop_that_failed_before_an_upgrade_resumes_after_it():
    shop = Shop("3")
    async with v2(http=shop, level=19) as node_:
        view = await node_.run(orders("{{ range(0, 6) }}"))
        assert view.status == "failed"
        shop.refused.clear()
        await raise_level(node_.engine, LEVEL)
        await node_.engine.operations.execute(view.id, RetryOperation(by="ann"))
        view = await node_.end(view.id)
    assert (view.status, output(view)) == ("completed", [0, 1, 2, 3, 4, 5])
    assert [shop.asked.count(order) for order in "012"] == [1] * 3


async def test_a_loop_that_computes_other_items_continues_with_its_original_ones():
    shop = Shop("3")
    async with v2(http=shop) as node_:
        view = await node_.run(orders("{{ [1, 3, toEpochMillis(now())] }}", tolerated_failures=0))
        assert view.status == "failed"
        shop.refused.clear()
        sent, shop.asked = shop.asked, []
        await node_.engine.operations.execute(view.id, RetryOperation(by="ann"))
        assert (await node_.end(view.id)).status == "completed"
    assert sorted(sent + shop.asked) == sorted(["1", "3", "3", max(sent + shop.asked, key=len)])


async def test_a_loop_followed_by_a_retry_step_also_resumes():
    shop = Shop("3")
    payload = orders("{{ range(0, 6) }}")
    payload["nodes"].append(node("again", "retry", max_attempts=3, initial_delay="50ms"))
    payload["nodes"][2]["data"] = {"expression": "input.value.results"}
    payload["edges"] = edges("each.item>order", "each>again", "again>all")
    async with v2(http=shop) as node_:
        started = await node_.start(payload)
        await until(lambda: shop.asked.count("3") >= 2, every_s=0)
        shop.refused.clear()
        view = await node_.end(started.id)
    assert (view.status, output(view)) == ("completed", [0, 1, 2, 3, 4, 5])
    assert [shop.asked.count(order) for order in "01245"] == [1] * 5


async def test_a_loop_that_is_tried_again_continues_at_the_failed_round():
    server = Server(HttpResponse(200, {}, b""), HttpResponse(503, {}, b""), *[HttpResponse(200, {}, b"")] * 2)
    payload = {
        "nodes": [
            node("start", "set", values={"n": 0}),
            node("loop", "while_loop", condition="input.n < 2"),
            node("post", "http", method="POST", url="http://pager.example/"),
            node("next", "set", values={"n": "{{ item.n + 1 }}"}),
            node("again", "retry", max_attempts=2, initial_delay="1ms"),
        ],
        "edges": edges("start>loop", "loop.body>post", "post>next", "loop>again"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    keys = [(request.headers or {})["idempotency-key"].partition(":")[2] for request in server.asked]
    assert keys == ["post:0", "post:1", "post:1"]


async def test_variables_travel_from_step_to_step_and_into_loops():
    payload = {
        "nodes": [
            node("rate", "number", value=2),
            node("keep", "variable", var_name="rate", var_op="set"),
            node("rows", "set", values={"items": [1, 2]}),
            node("each", "for_each"),
            node("times", "expression", expression="item * variables.rate"),
            node("sum", "expression", expression="sum(input.results) + variables.rate"),
        ],
        "edges": edges("rate>keep", "keep>rows", "rows>each", "each.item>times", "each>sum"),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert output(view) == 8


@pytest.mark.parametrize(
    "failing",
    [
        node("get", "http", url="https://example.com/{{ variables.rate }}"),
        node("get", "expression", expression="variables.rate / 0"),
    ],
)
async def test_a_variable_set_before_a_failure_is_available_after_the_error_port(failing):
    payload = {
        "nodes": [
            node("rate", "number", value=2),
            node("keep", "variable", var_name="rate", var_op="set"),
            node("count", "counter", counter_op="increment"),
            failing,
            node("again", "counter", counter_op="increment"),
            node("told", "expression", expression="[variables.rate, input.value]"),
        ],
        "edges": edges("rate>keep", "keep>count", "count>get", "get.error>again", "again>told"),
    }
    async with v2(http=Server(*[reply(503)] * 10)) as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert output(view) == [2, 2], "what was tried again counts once"


async def test_an_input_stays_what_it_was_when_a_context_step_takes_its_name():
    both = "[inputs.rate, context.rate]"
    payload = {
        "nodes": [
            node("keep", "context_variable", context_name="rate", context_value=5),
            node("near", "expression", expression=both),
            node("pause", "delay", duration=0),
            node("far", "expression", expression=both),
        ],
        "edges": edges("keep>near", "near>pause", "pause>far"),
    }
    async with v2() as node_:
        view = await node_.run(payload, {"rate": 1})
    assert view.status == "completed", view.error
    assert (results(view)["near"], results(view)["far"]) == ([1, 5], [1, 5])


async def test_an_approval_waits_for_its_signal_and_takes_its_port():
    payload = {
        "nodes": [
            node("ask", "approval"),
            node("yes", "expression", expression="input.by"),
            node("no", "fail", message="rejected"),
        ],
        "edges": edges("ask.approved>yes", "ask.rejected>no"),
    }
    async with v2() as node_:
        view = await node_.start(payload)
        with acting_as(Caller("local:ann", "default", "operator", "local")):
            await node_.engine.signals.send(
                view.id, "approval:ask", codec.encode({"approved": True, "by": "bob"})
            )
        view = await node_.end(view.id)
    assert view.status == "completed", view.error
    assert output(view) == "local:ann"


async def test_waits_end_by_time_too():
    payload = {
        "nodes": [
            node("wait", "wait_signal", name="paid", timeout="20ms"),
            node("late", "set", values={"late": True}),
            node("ok", "set", values={"late": False}),
            node("pause", "delay", duration="10ms"),
        ],
        "edges": edges("wait.timeout>late", "wait.received>ok", "late>pause", "ok>pause"),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert view.status == "completed", view.error
    assert output(view)["value"] == {"late": True}


async def test_independent_steps_run_and_join():
    names = ["a", "b", "c"]
    payload = {
        "nodes": [*[node(name, "number", value=at) for at, name in enumerate(names)], node("all", "join")],
        "edges": [{"source": name, "target": "all"} for name in names],
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert output(view)["values"] == [0, 1, 2]
    assert set(itertools.chain(results(view))) == {*names, "all"}


async def test_an_id_of_64_bits_comes_back_to_the_service_as_it_was():
    server = Server(reply(200, '{"id": 1234567890123456789}'), reply(200, '{"paid": true}'))
    payload = {
        "nodes": [
            node("order", "http", url="https://shop.example/orders"),
            node(
                "pay",
                "http",
                url="https://shop.example/orders/{{ input.id }}",
                method="POST",
                body="{{ input }}",
            ),
        ],
        "edges": edges("order>pay"),
    }
    async with v2(http=server) as node_:
        view = await node_.run(payload)
    assert view.status == "completed"
    assert server.asked[1].url == "https://shop.example/orders/1234567890123456789"
    assert b"1234567890123456789" in (server.asked[1].body or b"")


@pytest.mark.parametrize(
    ("loop", "port"),
    [
        (node("loop", "for_each", items="{{ [1] }}"), "item"),
        (node("loop", "while_loop", condition="true"), "body"),
    ],
    ids=["for_each", "while_loop"],
)
@pytest.mark.parametrize(
    ("catcher", "edge"),
    [
        (node("catch", "expression", expression="1"), "after.error>catch"),
        (node("catch", "try_catch"), "after>catch"),
    ],
    ids=["port", "guard"],
)
async def test_the_error_handler_of_the_step_after_a_loop_does_not_catch_the_loops_failure(
    loop, port, catcher, edge
):
    payload = {
        "nodes": [
            loop,
            node("pay", "fail", code="refused"),
            node("after", "expression", expression="input"),
            catcher,
        ],
        "edges": edges(f"loop.{port}>pay", "loop.done>after", edge),
    }
    async with v2() as node_:
        view = await node_.run(payload)
    assert view.error is not None
    assert (view.status, view.error.code, view.error.node) == ("failed", "refused", "pay")
