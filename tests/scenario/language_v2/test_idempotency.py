"""A write is never repeated under a new key, whichever way its step runs again.

The workflows of `../shared/cases/retries` run on the real coordinator, against a service that honours idempotency keys.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from dataclasses import replace
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest

from node.coordinator.operations import (
    ForkOperation,
    PauseOperation,
    RetryOperation,
    SkipOperation,
    TerminateOperation,
)
from node.coordinator.run.commands import TimerFired
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.limits import Limits
from node.errors import Conflict, NotFound
from node.features.dead_letters.queries import ChangeDeadLetter, GetDeadLetter, ListDeadLetters
from node.features.dead_letters.views import DeadLetterFilter
from node.features.debugging.breakpoints.state import AddBreakpoint, Continue
from node.features.debugging.breakpoints.table import BREAKPOINTS, Breakpoint
from node.features.executions.control.queries import operate
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.steps.base import HttpFailed, HttpResponse
from tests.support.rigs.language_v2_rig import results, v2
from tests.unit.coordinator.rig import raise_level
from tests.waiting import until

CASES = Path(__file__).parents[4] / "shared" / "cases" / "retries"
RETRY_TWICE = {"retry": {"max_attempts": 2, "initial_interval_s": 0.001}}
DEAD_LETTER = {"on_exhausted": "dead_letter"}


class Service:
    """A fake HTTP service that honours idempotency keys. The URL's query selects its faults.

    - `?fail=402` rejects the first request.
    - `?lose=504` applies the first request and responds with an error.
    - `?then=409` rejects the second request.
    - `?sleep` delays the response until `may_respond` is set.
    """

    def __init__(self):
        self.requests = []  # (path, key without the execution ID)
        self.effects = []  # path, followed by the body if there is one
        self.may_respond = asyncio.Event()
        self._keys, self._counts = set(), Counter()

    async def __call__(self, request):
        url, key = urlsplit(request.url), request.headers.get("idempotency-key")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        self.requests.append((url.path, key and key.partition(":")[2]))
        self._counts[request.url] += 1
        count = self._counts[request.url]
        if refusal := query.get({1: "fail", 2: "then"}.get(count)):
            return HttpResponse(int(refusal), {}, b"")
        if key is not None and key not in self._keys:
            self._keys.add(key)
            self.effects.append(url.path + (request.body or b"").decode().replace(" ", ""))
        if "sleep" in query:
            await self.may_respond.wait()
        if count == 1 and query.get("lose") == "all":
            raise HttpFailed("no response")
        return HttpResponse(int(query.get("lose", 200)) if count == 1 else 200, {}, b"")

    def keys(self, path):
        return [key for each, key in self.requests if each == path]


def case(name):
    if not CASES.exists():
        pytest.skip("../shared is not there")
    return json.loads((CASES / f"{name}.json").read_text())


def post(id, query="", policy=None, **data):
    data = {"method": "POST", "url": f"http://127.0.0.1/{id}?{query}", **data}
    return {"id": id, "type": "http", "data": data, "policy": policy or {}}


def call(policy=None, **data):
    data = {"workflow_id": "child", **data}
    return {"id": "call", "type": "sub_workflow", "data": data, "policy": policy or {}}


def expression(id, text):
    return {"id": id, "type": "expression", "data": {"expression": text}}


def for_each(step, *before, policy=None, **data):
    """Return a workflow with a loop over `step`, after the steps `before`."""
    payload = chain(*before, {"id": "each", "type": "for_each", "data": data, "policy": policy or {}})
    payload["nodes"].append(step)
    payload["edges"].append({"source": "each", "sourceHandle": "item", "target": step["id"]})
    return payload


def chain(*steps):
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(steps)]
    return {"language": 2, "nodes": list(steps), "edges": edges}


def paged(query, policy=None):
    """Return a loop of three iterations, of which the last sends this query."""
    return {
        "nodes": [
            {"id": "loop", "type": "while_loop", "data": {"condition": "index < 3"}, "policy": policy or {}},
            post("send", url="http://127.0.0.1/send{{ item == 2 ? '?" + query + "' : '' }}"),
            {"id": "next", "type": "expression", "data": {"expression": "(item ?? 0) + 1"}},
        ],
        "edges": [
            {"source": "loop", "sourceHandle": "body", "target": "send"},
            {"source": "send", "target": "next"},
        ],
    }


async def retry(node, id):
    await operate(node.engine, id, RetryOperation(resend_unknown=True))
    view = await node.end(id)
    check_invariants(node.engine.state)
    return view


async def child_of(node, id):
    waits = [event.detail.get("waits_for", "") for event in await node.engine.executions.history(id)]
    return next(each for each in reversed(waits) if each.startswith("child ")).removeprefix("child ")


async def latest_dead_letter(node):
    await until(lambda: node.engine.state.deadletters.letters)
    return await GetDeadLetter(f"dl-{max(node.engine.state.deadletters.letters)}").execute(node.engine)


async def redrive(node, found, edited=None):
    value = None if edited is None else codec.encode(edited)
    change = ChangeDeadLetter(
        "redrive", found.id, found.execution_id, value, resend_unknown=True, repeat_writes=True
    )
    await change.execute(node.engine, False)


def summary(writes):
    """Return (step, in doubt, retry key without the execution ID) for each write."""
    return [(each.step, each.in_doubt, each.retry_key.partition(":")[2]) for each in writes]


@pytest.fixture
def service():
    return Service()


@pytest.fixture
async def node(service):
    async with v2(http=service) as running:
        yield running


# Sub-workflows


async def test_retrying_a_parent_continues_its_child(node, service):
    await node.register("fulfil", case("child-fulfil"))
    failed = await node.run(case("sub-retry"))
    child_id = await child_of(node, failed.id)
    completed = await retry(node, failed.id)
    assert results(completed)["sub"]["execution_id"] == child_id
    assert [path for path, _ in service.requests] == ["/charge", "/ship", "/ship"]


async def test_a_retry_policy_continues_the_child(node, service):
    await node.register("fulfil", case("child-fulfil"))
    assert (await node.run(case("sub-retry-policy"))).status == "completed"
    assert service.effects == ['/charge{"order":7}', "/ship"]


async def test_the_parent_takes_the_result_of_a_child_that_was_retried_separately(node, service):
    await node.register("fulfil", case("child-fulfil"))
    failed = await node.run(case("sub-retry"))
    await retry(node, await child_of(node, failed.id))
    assert (await retry(node, failed.id)).status == "completed"
    assert [path for path, _ in service.requests] == ["/charge", "/ship", "/ship"]


async def test_the_parent_waits_for_a_child_whose_separate_retry_is_still_running(node, service):
    await node.register("child", chain(post("charge"), post("ship", "fail=402&sleep")))
    failed = await node.run(chain(call()))
    await operate(node.engine, await child_of(node, failed.id), RetryOperation())
    await operate(node.engine, failed.id, RetryOperation())
    await until(lambda: node.engine.state.executions[failed.id].parked)
    service.may_respond.set()
    assert (await node.end(failed.id)).status == "completed"
    assert service.effects == ["/charge", "/ship"]


async def test_only_a_person_continues_a_child_that_a_person_cancelled(node, service):
    await node.register("child", chain(post("charge", "sleep"), post("ship")))
    parent = await node.start(chain(call(RETRY_TWICE)))
    await until(lambda: service.effects)
    await node.engine.operations.cancel(await child_of(node, parent.id))
    service.may_respond.set()
    assert ((await node.end(parent.id)).error.code, service.effects) == ("cancelled", ["/charge"])
    assert (await retry(node, parent.id)).status == "completed"
    assert [path for path, _ in service.requests] == ["/charge", "/ship"]


async def test_a_terminated_child_is_neither_continued_nor_replaced(node, service):
    await node.register("child", chain(post("charge", "sleep")))
    parent = await node.start(chain(call(RETRY_TWICE)))
    await until(lambda: service.effects)
    await operate(node.engine, await child_of(node, parent.id), TerminateOperation())
    assert (await node.end(parent.id)).error.code == "terminated"
    assert (await retry(node, parent.id)).error.code == "cannot_continue"
    assert summary((await explain_execution(node.engine, parent.id)).writes) == [("charge", True, "")]
    assert len(service.requests) == 1


async def test_a_child_whose_record_has_expired_is_not_replaced(node, service, monkeypatch):
    await node.register("child", chain(post("charge"), post("ship", "fail=402")))
    failed = await node.run(chain(call()))
    child_id, read = await child_of(node, failed.id), node.engine.executions.ended

    async def without_child(id):
        if id == child_id:
            raise NotFound("expired")
        return await read(id)

    monkeypatch.setattr(node.engine.executions, "ended", without_child)
    assert (await retry(node, failed.id)).error.code == "cannot_continue"
    assert service.effects == ["/charge"]


async def test_a_child_without_effects_starts_from_its_beginning(node, service):
    await node.register("child", chain(post("token", method="GET"), post("poll", "fail=401", method="GET")))
    assert (await node.run(chain(call(RETRY_TWICE)))).status == "completed"
    assert [path for path, _ in service.requests] == ["/token", "/poll", "/token", "/poll"]


async def test_a_child_with_writes_is_continued_although_the_next_version_has_none(node, service):
    await node.register("child", chain(post("charge", "lose=504")))
    failed = await node.run(chain(call()))
    await node.register("child", chain(expression("one", "1")))
    assert (await retry(node, failed.id)).status == "completed"
    assert service.keys("/charge") == ["charge"] * 2


async def test_a_retried_fork_keeps_the_result_of_the_child_of_its_origin(node, service):
    await node.register("child", chain(post("charge")))
    origin = await node.run(chain(call()))
    at = next(
        event.seq for event in await node.engine.executions.history(origin.id) if event.type == "step_started"
    )
    fork = await operate(node.engine, origin.id, ForkOperation("f" * 26, "", at=at, is_paused=True))
    node.engine.state.executions[fork.id].deadline = 1e-9
    await node.engine.commands.propose(TimerFired(fork.id, -1, (), 0))
    assert (await retry(node, fork.id)).status == "completed"
    assert len(service.requests) == 1


async def test_an_edited_input_starts_a_new_child(node, service):
    await node.register("child", chain(post("charge", "fail=402", body="{{ inputs.card }}")))
    await node.start(
        chain({"id": "card", "type": "set", "data": {"values": {"card": "old"}}}, call(DEAD_LETTER))
    )
    found = await latest_dead_letter(node)
    await redrive(node, found, {"card": "new"})
    assert ((await node.end(found.execution_id)).status, service.effects) == ("completed", ["/chargenew"])


# Loops


async def test_retrying_a_while_loop_continues_at_the_failed_round(node, service):
    failed = await node.run(case("while-retry"))
    assert results(await retry(node, failed.id))["loop"]["iterations"] == 3
    assert service.effects == ['/send{"page":0}', '/send{"page":1}', '/send{"page":2}']
    assert len(service.requests) == 4


async def test_a_finished_while_loop_does_not_run_again_when_the_step_after_it_fails(node, service):
    payload = paged("")
    payload["nodes"].append({"id": "broken", "type": "expression", "data": {"expression": "1 / 0"}})
    payload["edges"].append({"source": "loop", "sourceHandle": "done", "target": "broken"})
    failed = await node.run(payload)
    assert (await retry(node, failed.id)).error.node == "broken"
    assert service.keys("/send") == ["send:0", "send:1", "send:2"]


@pytest.mark.parametrize("first", ["send", "other"])
async def test_a_stopped_loop_keeps_its_items_if_a_retry_computes_others(node, service, first):
    """Step `other` fails after the loop's only write has ended, or while that write is still running."""
    payload = for_each(post("send", "sleep"), items="{{ [now()] }}")
    payload["nodes"] += [
        post("other", "sleep&lose=400"),
        {"id": "go", "type": "wait_signal", "data": {"name": "go"}},
    ]
    payload["edges"].append({"source": "go", "target": "other" if first == "send" else "each"})
    started = await node.start(payload)
    await until(lambda: service.effects)
    await node.engine.signals.send(started.id, "go", codec.encode(None))
    await until(lambda: len(service.effects) == 2)
    await operate(node.engine, started.id, PauseOperation())
    service.may_respond.set()
    assert (await node.end(started.id)).status == "failed"
    node.workers._services = replace(node.workers._services, now=lambda: datetime(2000, 1, 1, tzinfo=UTC))
    assert (await retry(node, started.id)).status == "completed"
    assert service.keys("/send") == ["send:0"]


@pytest.mark.parametrize(("query", "is_accepted"), [("fail=402", True), ("lose=504", False)])
async def test_a_breakpoint_edits_the_items_of_a_retried_loop_only_until_it_has_written(
    node, service, query, is_accepted
):
    await node.register("child", for_each(post("send", query, body="{{ item }}"), expression("items", "[1]")))
    failed = await node.end(await child_of(node, (await node.run(chain(call()))).id))
    await node.engine.commands.propose(
        AddBreakpoint("default", "bp", Breakpoint("child", "each", "", 1, 0, "", 0), 60)
    )
    await operate(node.engine, failed.id, RetryOperation(resend_unknown=True))
    await until(lambda: BREAKPOINTS.of(node.engine.state).paused_attempts)
    edit = Continue(failed.id, "each", None, codec.encode([2.0]), "", "", "")
    if is_accepted:
        await node.engine.commands.propose(edit)
        assert ((await node.end(failed.id)).status, service.effects) == ("completed", ["/send2"])
    else:
        with pytest.raises(Conflict):
            await node.engine.commands.propose(edit)


@pytest.mark.parametrize(("items", "is_accepted"), [(["fail=402"], True), (["ok", "fail=402"], False)])
async def test_the_items_of_a_loop_can_be_edited_only_until_it_has_written(node, service, items, is_accepted):
    payload = chain(
        {"id": "items", "type": "expression", "data": {"expression": json.dumps(items)}},
        {"id": "each", "type": "for_each", "data": {"max_concurrency": 1}, "policy": DEAD_LETTER},
    )
    payload["nodes"].append(
        post("send", url="http://127.0.0.1/send{{ item == 'fail=402' ? '?fail=402' : '' }}")
    )
    payload["edges"].append({"source": "each", "sourceHandle": "item", "target": "send"})
    await node.start(payload)
    found = await latest_dead_letter(node)
    assert bool(found.no_edit) != is_accepted
    if is_accepted:
        await redrive(node, found, ["other"])
        assert (await node.end(found.execution_id)).status == "completed"
        assert service.keys("/send") == ["send:0", "send:0:e1"]
    else:
        with pytest.raises(Conflict):
            await redrive(node, found, ["other"])


async def test_a_loop_whose_progress_was_too_large_to_store_is_not_retried(service):
    payload = chain({"id": "each", "type": "for_each", "data": {"items": [1]}})
    big = {"id": "big", "type": "expression", "data": {"expression": "range(0, 100)"}}
    body = chain(big, post("charge"), post("ship", "fail=402"))
    payload["nodes"] += body["nodes"]
    payload["edges"] += [{"source": "each", "sourceHandle": "item", "target": "big"}, *body["edges"]]
    async with v2(http=service, limits=Limits(loop_results_bytes_max=50)) as node:
        failed = await node.run(payload)
        with pytest.raises(Conflict):
            await retry(node, failed.id)
    assert len(service.requests) == 2


# In-doubt writes


async def test_a_retry_after_504_uses_the_same_key(node, service):
    failed = await node.run(case("gateway-504"))
    assert failed.error.code == "http_status"
    (write,) = (await explain_execution(node.engine, failed.id)).writes
    assert (write.in_doubt, write.key, write.retry_key) == (True, f"{failed.id}:pay", f"{failed.id}:pay")
    assert write.resolve == f"thaiyyal-node executions resolve {failed.id} pay --took-effect --value JSON"
    assert (await retry(node, failed.id)).status == "completed"
    assert (service.keys("/pay"), (await explain_execution(node.engine, failed.id)).writes) == (
        ["pay", "pay"],
        [],
    )


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("lose=502&then=409", ["pay", "pay", "pay"]),
        ("lose=all&then=401", ["pay", "pay", "pay"]),
        ("fail=402&then=402", ["pay", "pay:r1", "pay:r2"]),
        ("fail=402&then=504", ["pay", "pay:r1", "pay:r1"]),
    ],
)
async def test_a_redrive_changes_the_key_only_if_every_attempt_was_refused(node, service, query, keys):
    started = await node.start(chain(post("pay", query, DEAD_LETTER)))
    for next_key in keys[1:]:
        found = await latest_dead_letter(node)
        assert summary(found.writes) == [("pay", found.in_doubt, next_key)]
        assert found.in_doubt == (next_key == service.keys("/pay")[-1])
        await redrive(node, found)
    assert ((await node.end(started.id)).status, service.keys("/pay")) == ("completed", keys)


async def test_supplying_the_result_resolves_an_in_doubt_write(node, service):
    failed = await node.run(chain(post("pay", "lose=504"), post("ship")))
    await operate(node.engine, failed.id, SkipOperation("pay"))
    assert ((await node.end(failed.id)).status, (await explain_execution(node.engine, failed.id)).writes) == (
        "completed",
        [],
    )
    assert service.effects == ["/pay", "/ship"]


async def test_an_edited_input_gets_a_new_key_and_the_first_write_stays_in_doubt(node, service):
    payload = chain(post("quote"), post("pay", "lose=504", DEAD_LETTER))
    await node.start(payload)
    found = await latest_dead_letter(node)
    await redrive(node, found, {"amount": 1.0})
    assert (await node.end(found.execution_id)).status == "completed"
    assert service.keys("/pay") == ["pay", "pay:r1"]
    assert summary((await explain_execution(node.engine, found.execution_id)).writes) == [("pay", True, "")]


async def test_a_write_stays_in_doubt_when_an_error_port_handles_its_failure(node):
    payload = chain(post("pay", "lose=504"), post("undo"))
    payload["edges"][0]["sourceHandle"] = "error"
    await node.register("child", payload)
    completed = await node.run(chain(call()))
    assert summary((await explain_execution(node.engine, completed.id)).writes) == [("pay", True, "")]


async def test_the_advice_names_the_keys_that_a_retry_then_sends(node, service):
    await node.register("child", chain(post("charge"), post("pay", "lose=504"), post("ship")))
    failed = await node.run(chain(call(), post("mail")))
    writes = (await explain_execution(node.engine, failed.id)).writes
    assert summary(writes) == [("pay", True, "pay"), ("mail", False, "mail:g1"), ("ship", False, "ship:g1")]
    assert writes[0].execution_id == await child_of(node, failed.id)
    await retry(node, failed.id)
    assert [key for _, key in service.requests[2:]] == ["pay", "ship:g1", "mail:g1"]


async def test_a_parents_dead_letter_shows_its_childs_in_doubt_write(node):
    await node.register("child", chain(post("pay", "lose=504")))
    await node.start(chain(call(DEAD_LETTER)))
    found = await latest_dead_letter(node)
    assert (found.in_doubt, summary(found.writes)) == (True, [("pay", True, "pay")])


async def test_the_dead_letter_list_shows_the_in_doubt_write_of_a_separately_retried_child(node):
    await node.register("child", chain(post("pay", "fail=402&then=504")))
    started = await node.start(chain(call(DEAD_LETTER)))
    assert not (await latest_dead_letter(node)).in_doubt
    await retry(node, await child_of(node, started.id))
    (listed,) = (await ListDeadLetters(DeadLetterFilter()).execute(node.engine)).items
    assert listed.in_doubt


# Cancel, terminate and signals


async def test_cancel_waits_for_a_running_write_and_stores_its_result(node, service):
    started = await node.start(case("cancel-during-write"))
    await until(lambda: service.effects)
    assert (await node.engine.operations.cancel(started.id)).status == "cancelling"
    assert node.workers.cancelled == []
    service.may_respond.set()
    cancelled = await node.end(started.id)
    assert (cancelled.status, list(cancelled.node_results), len(service.effects)) == ("cancelled", ["pay"], 1)


async def test_cancel_waits_for_a_running_write_of_a_grandchild(node, service):
    await node.register("grandchild", chain(post("pay", "sleep"), post("book")))
    await node.register("child", chain(call(workflow_id="grandchild")))
    started = await node.start(chain(call()))
    await until(lambda: service.effects)
    assert (await node.engine.operations.cancel(started.id)).status == "cancelling"
    service.may_respond.set()
    assert ((await node.end(started.id)).status, node.engine.state.executions) == ("cancelled", {})
    grandchild = await node.end(await child_of(node, await child_of(node, started.id)))
    assert (list(grandchild.node_results), service.effects) == (["pay"], ["/pay"])


async def test_cancel_oldest_waits_for_a_running_write(node, service):
    policy = {"concurrency": {"max": 1, "on_full": "cancel_oldest"}}
    payload = chain(post("pay", "sleep"), post("book")) | {"policy": policy}
    first = await node.start(payload)
    await until(lambda: service.effects)
    second = await node.start(payload)
    assert (second.status, node.workers.cancelled) == ("queued", [])
    service.may_respond.set()
    assert list((await node.end(first.id)).node_results) == ["pay"]


async def test_terminate_records_an_interrupted_write_as_in_doubt(node, service):
    started = await node.start(case("cancel-during-write"))
    await until(lambda: service.effects)
    assert (await operate(node.engine, started.id, TerminateOperation())).status == "terminated"
    steps = (await node.engine.executions.get(started.id, steps=True)).steps
    assert [(step.status, step.in_doubt) for step in steps] == [("outcome_unknown", True), ("pending", False)]


async def test_a_timeout_records_an_interrupted_write_as_in_doubt(node):
    failed = await node.run(chain(post("pay", "sleep", {"timeout_s": 0.05})))
    assert (failed.error.code, summary((await explain_execution(node.engine, failed.id)).writes)) == (
        "timeout",
        [("pay", True, "pay")],
    )


async def test_a_received_signal_survives_the_failure_of_another_step(node, service):
    wait = {"id": "wait", "type": "wait_signal", "data": {"name": "paid"}}
    started = await node.start({"nodes": [wait, post("other", "sleep&lose=400")]})
    await until(lambda: service.effects and node.engine.state.executions[started.id].parked)
    await operate(node.engine, started.id, PauseOperation())
    await node.engine.signals.send(started.id, "paid", codec.encode("yes"))
    service.may_respond.set()
    assert (await node.end(started.id)).status == "failed"
    assert results(await retry(node, started.id))["wait"]["payload"] == "yes"


# Concurrency limits


@pytest.mark.parametrize("way", ["retry", "fork"])
async def test_a_retried_or_forked_execution_waits_for_its_slot(node, service, way):
    payload = case("retry-over-limit")
    payload["nodes"][2] = post("d", "sleep")
    failed = await node.run(payload, {"who": "A"})
    await node.start(payload, {"who": "B"})
    await until(lambda: "/d" in service.effects)
    again = await operate(
        node.engine,
        failed.id,
        RetryOperation(resend_unknown=True)
        if way == "retry"
        else ForkOperation("f" * 26, "a", repeat_writes=True),
    )
    assert again.status == "queued"
    service.may_respond.set()
    assert (await node.end(again.id)).status == "completed"
    order = [each for each in service.effects if each.startswith(("/in", "/out"))]
    assert order == ['/in{"who":"B"}', '/out{"who":"B"}', '/in{"who":"A"}', '/out{"who":"A"}']


# Executions that failed at the feature level of release 0.22.0


@pytest.fixture
async def old_node(service):
    async with v2(http=service, level=19) as running:
        yield running


async def test_an_old_execution_keeps_the_key_of_a_504(old_node, service):
    failed = await old_node.run(chain(post("pay", "fail=402&then=504")))
    await retry(old_node, failed.id)
    await raise_level(old_node.engine, LEVEL)
    assert summary((await explain_execution(old_node.engine, failed.id)).writes) == [("pay", True, "pay:g1")]
    assert (await retry(old_node, failed.id)).status == "completed"
    assert service.keys("/pay") == ["pay", "pay:g1", "pay:g1"]


async def test_an_old_dead_letter_keeps_the_key_of_an_earlier_attempt(old_node, service):
    await old_node.start(chain(post("pay", "lose=504&then=409", RETRY_TWICE | DEAD_LETTER)))
    await latest_dead_letter(old_node)
    await raise_level(old_node.engine, LEVEL)
    found = await latest_dead_letter(old_node)
    await redrive(old_node, found)
    assert (found.in_doubt, (await old_node.end(found.execution_id)).status) == (True, "completed")
    assert service.keys("/pay") == ["pay"] * 3


async def test_an_old_parent_continues_its_child(old_node, service):
    await old_node.register("child", chain(post("charge"), post("ship", "lose=504")))
    failed = await old_node.run(chain(call()))
    await raise_level(old_node.engine, LEVEL)
    assert (await retry(old_node, failed.id)).status == "completed"
    assert service.effects == ["/charge", "/ship"]


async def test_an_old_cancelled_child_is_not_continued_without_its_variables(old_node, service):
    store = {"id": "store", "type": "variable", "data": {"var_name": "amount", "var_op": "set"}}
    pay = post("pay", body="{{ variables.amount ?? 0 }}")
    await old_node.register("child", chain(expression("ten", "10"), store, post("reserve", "sleep"), pay))
    parent = await old_node.start(chain(call()))
    await until(lambda: service.effects)
    await old_node.engine.operations.cancel(await child_of(old_node, parent.id))
    service.may_respond.set()
    await old_node.end(parent.id)
    await raise_level(old_node.engine, LEVEL)
    failed = await retry(old_node, parent.id)
    assert (service.effects, failed.error.code) == (["/reserve"], "cannot_continue")


@pytest.mark.parametrize("step", [post("send", "lose=504"), call()])
async def test_the_items_of_an_old_loop_that_may_have_written_cannot_be_edited(old_node, step):
    await old_node.register("child", chain(post("charge"), post("ship", "fail=402")))
    await old_node.start(for_each(step, expression("items", "[1]"), policy=DEAD_LETTER))
    await latest_dead_letter(old_node)
    await raise_level(old_node.engine, LEVEL)
    found = await latest_dead_letter(old_node)
    with pytest.raises(Conflict):
        await redrive(old_node, found, [2])
    assert found.no_edit


@pytest.mark.parametrize("policy", [None, DEAD_LETTER])
async def test_an_old_while_loop_is_refused_before_anything_is_sent(old_node, service, policy):
    started = await old_node.start(paged("fail=402", policy))
    found = await latest_dead_letter(old_node) if policy else await old_node.end(started.id)
    await raise_level(old_node.engine, LEVEL)
    with pytest.raises(Conflict):
        await (redrive(old_node, found) if policy else retry(old_node, started.id))
    assert len(service.requests) == 3
    if not policy:
        why = await explain_execution(old_node.engine, started.id)
        assert (why.writes, "thaiyyal-node executions fork" in why.to_change) == ([], True)
    forked = await operate(
        old_node.engine, started.id, ForkOperation("f" * 26, "send", path=(2,), repeat_writes=True)
    )
    assert ((await old_node.end(forked.id)).status, service.keys("/send")[3:]) == ("completed", ["send:2"])
