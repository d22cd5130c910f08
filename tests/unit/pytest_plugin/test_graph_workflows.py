"""Tests the `workflows` fixture with graph workflows."""

import asyncio
import json
import socket
import threading
from dataclasses import dataclass
from datetime import timedelta
from unittest.mock import AsyncMock

import pytest

from pytest_thaiyyal import HttpResponse, world
from pytest_thaiyyal.catalog import Catalog
from tests.transcripts import transcribed
from thaiyyal import ExecutionFailed, StepFailed, step_type

Failed = pytest.fail.Exception
PAY = {"method": "POST", "url": "https://pay.example/charges", "body": {"amount": "{{ inputs.amount }}"}}


@dataclass
class Item:
    name: str


def step(id, type, policy=None, **data):
    return {"id": id, "type": type, "data": data} | ({"policy": policy} if policy else {})


def chain(*steps, handlers=(), **more):
    edges = [{"source": a["id"], "target": b["id"]} for a, b in zip(steps, steps[1:], strict=False)]  # noqa: RUF007
    return {"language": 2, "nodes": [*steps, *handlers], "edges": edges, **more}


def explained(message):
    assert message == transcribed()


def failure(function, *args, **kwargs):
    with pytest.raises(Failed) as raised:
        function(*args, **kwargs)
    return str(raised.value)


def test_a_month_passes_in_virtual_time(workflows):
    started = workflows.now
    definition = chain(
        step("wait", "delay", duration="30d"), step("end", "set", values={"at": "{{ now() }}"})
    )
    execution = workflows.start(definition)
    workflows.advance(timedelta(days=29))
    assert workflows.now - started == timedelta(days=29)
    assert (execution.status, execution.waits_for) == (
        "running",
        ["the timer of step wait until 2030-01-31 00:00:00"],
    )
    assert execution.result() == {"at": "2030-01-31T00:00:00Z"}
    assert workflows.now - started == timedelta(days=30)


def test_own_steps_run_in_the_thread_of_the_test_with_typed_arguments(workflows):
    @step_type("pack")
    def pack(*, item: Item, size: int = 2, ctx):
        return [item.name, threading.get_ident() == thread, ctx.secret("KEY"), ctx.secret("OTHER")]

    thread, workflows.secrets["KEY"] = threading.get_ident(), "k"
    assert workflows.run(chain(step("a", "pack", item={"name": "tea"}))) == ["tea", True, "k", "***"]
    assert [each.arguments for each in workflows.calls(pack)] == [{"item": Item("tea"), "size": 2}]


async def test_async_steps_and_mocks_run_in_an_async_test(workflows):
    @step_type("slow")
    async def slow():
        await asyncio.sleep(0.001)
        return 5

    service = AsyncMock(return_value={"ok": True})
    workflows.mock("http", service)
    assert workflows.run(
        chain(step("a", "slow"), step("b", "http", url="https://a.example/{{ input }}"))
    ) == {"ok": True}
    assert service.await_args.kwargs["url"] == "https://a.example/5"


def test_retries_follow_the_policy_and_keep_the_idempotency_key(workflows):
    workflows.mock("pay", HttpResponse(503, headers={"Retry-After": "50"}), HttpResponse(429), {"id": 7})
    assert workflows.run(chain(step("pay", "http", {"retry": {"max_attempts": 3}}, **PAY)), amount=5) == {
        "id": 7
    }
    first, second, third = workflows.calls("http")
    assert second.time - first.time >= timedelta(seconds=50)
    assert (third.arguments, third.arguments["body"]) == (first.arguments, {"amount": 5})


@pytest.mark.parametrize(
    ("outcome", "code"),
    [
        (HttpResponse(402), "http_status"),
        (ConnectionError, "http_failed"),
        (TimeoutError(), "timeout"),
        (StepFailed("no", code="declined"), "declined"),
    ],
)
def test_a_mock_fails_a_request(workflows, outcome, code):
    workflows.mock("http", outcome)
    with pytest.raises(ExecutionFailed) as raised:
        workflows.run(chain(step("get", "http", url="https://a.example")))
    assert raised.value.execution.error.code == code


def test_an_unmocked_step_fails_the_test_and_sends_nothing(workflows):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        url = f"http://127.0.0.1:{server.getsockname()[1]}/"
        caught = chain(
            step("get", "http", {"retry": {"max_attempts": 3}}, url=url), step("catch", "try_catch")
        )
        explained(failure(workflows.run, caught).replace(url, "URL"))
        with pytest.raises(BlockingIOError):
            server.accept()
    explained(
        failure(workflows.run, chain(step("read", "postgres.query", connection="shop", sql="select 1")))
    )
    explained(failure(workflows.run, chain(step("open", "acme.ticket"))))


def test_integration_steps_are_mocked_by_type_or_id(workflows):
    workflows.mock("postgres.query", lambda sql: {"rows": [sql]})
    workflows.mock("open", lambda title: title.upper())
    read = step("read", "postgres.query", connection="shop", sql="select 1")
    assert workflows.run(chain(read, step("open", "acme.ticket", title="{{ input.rows[0] }}"))) == "SELECT 1"


def test_connections_and_secrets_have_placeholders(workflows):
    workflows.mock("http", lambda url, headers: [url, headers["token"]])
    definition = chain(
        step("get", "http", client="my_shop", url="/a", headers={"token": "{{ secrets.A }}{{ secrets.B }}"})
    )
    assert workflows.run(definition) == ["https://my_shop.invalid/a", "******"]
    workflows.secrets["A"] = "a"
    assert workflows.run(definition)[1] == "a***"


def test_a_failure_runs_the_compensations(workflows):
    for name in ("charge", "refund"):
        workflows.mock(name, name)
    workflows.mock("ship", StepFailed("no stock", retryable=False))
    undo = step("undo", "refund", receipt="{{ input.result }}")
    with pytest.raises(ExecutionFailed, match="no stock"):
        workflows.run(chain(step("a", "charge", {"undo": "undo"}), step("b", "ship"), handlers=[undo]))
    assert [(each.name, each.arguments) for each in workflows.calls()] == [
        ("charge", {}), ("ship", {}), ("refund", {"receipt": "charge"}),
    ]  # fmt: skip


@pytest.mark.parametrize("no_effect", [False, True])
def test_a_failure_in_an_exception_handler_blocks_compensations_unless_it_had_no_effect(workflows, no_effect):
    def ship():
        try:
            raise TimeoutError
        except TimeoutError:
            raise StepFailed("failed", retryable=False, no_effect=no_effect) from None

    for name, mock in (("charge", 1), ("refund", 2), ("ship", ship)):
        workflows.mock(name, mock)
    steps = step("a", "charge", {"undo": "undo"}), step("b", "ship")
    with pytest.raises(ExecutionFailed if no_effect else pytest.fail.Exception):
        workflows.run(chain(*steps, handlers=[step("undo", "refund")]))
    assert ("refund" in [each.name for each in workflows.calls()]) == no_effect


def test_a_cancellation_interrupts_a_read_and_waits_for_a_write(workflows):
    workflows.mock("http", delay=10)
    read = workflows.start(chain(step("get", "http", url="https://a.example")))
    write = workflows.start(chain(step("pay", "http", **PAY)), amount=1)
    read.cancel()
    write.cancel()
    assert (read.status, write.status) == ("cancelled", "running")
    workflows.advance(10)
    assert write.status == "cancelled"


def test_a_slow_mock_exceeds_the_timeout_of_its_step(workflows):
    workflows.mock("lookup", delay=timedelta(hours=1))
    started = workflows.now
    with pytest.raises(ExecutionFailed) as raised:
        workflows.run(chain(step("a", "lookup", {"timeout_s": 60, "effect": "read"})))
    assert (raised.value.execution.error.code, workflows.now - started) == ("timeout", timedelta(minutes=1))


def test_a_loop_runs_more_writes_than_one_grant_covers(workflows):
    workflows.mock("double", lambda n: 2 * n)
    definition = chain(
        step("each", "for_each", items="{{ inputs.all }}", max_concurrency=200),
        step("d", "double", n="{{ item }}"),
    )
    definition["edges"][0]["sourceHandle"] = "item"
    assert workflows.run(definition, all=list(range(150)))["results"] == list(range(0, 300, 2))


def test_signals_are_delivered_or_buffered(workflows):
    end = step("end", "set", values={"got": "{{ [node.a.payload, node.b.payload] }}"})
    execution = workflows.start(
        chain(step("a", "wait_signal", name="a"), step("b", "wait_signal", name="b"), end)
    )
    explained(failure(execution.signal, "c"))
    execution.signal("b", Item("tea"))
    explained(failure(execution.result))
    execution.signal("a", 1)
    assert execution.result() == {"got": [1, {"name": "tea"}]}
    explained(failure(execution.signal, "a"))


def test_approvals_check_their_approvers_and_forms(workflows):
    form = {"limit": {"type": "number", "required": True}}
    definition = chain(step("boss", "approval", approvers=["ada", "bob"], needed=2, form=form))
    execution = workflows.start(definition)
    explained(failure(execution.approve, by="eve", limit=1))
    explained(failure(execution.approve, limit="high"))
    explained(failure(execution.approve, "other"))
    execution.approve(limit=5)
    assert execution.status == "running"
    execution.approve("boss", limit=6)
    assert [(each["by"], each["limit"]) for each in execution.result()["decisions"]] == [
        ("ada", 5),
        ("bob", 6),
    ]
    execution = workflows.start(chain(step("boss", "approval")))
    execution.reject(by="ada", comment="no")
    assert {"approved": False, "by": "ada", "comment": "no"}.items() <= execution.result().items()


def test_children_are_real_or_mocked(workflows, tmp_path):
    parent = chain(step("child", "sub_workflow", workflow_id="ship", version=3, inputs={"n": 2}))
    explained(failure(workflows.run, parent))
    (tmp_path / "ship.json").write_text(json.dumps(chain(step("wait", "wait_signal", name="sent"))))
    workflows.add(tmp_path / "ship.json")
    execution = workflows.start(parent)
    assert execution.waits_for == ["the signal 'sent' in the child workflow ship"]
    execution.children[0].signal("sent", 4)
    assert execution.result()["value"]["payload"] == 4
    workflows.mock("ship", lambda n: n + 1, StepFailed("lost", code="lost"))
    assert workflows.run(parent)["value"] == 3
    with pytest.raises(ExecutionFailed) as raised:
        workflows.run(parent)
    assert raised.value.execution.error.code == "lost"
    assert workflows.calls("ship")[-1].arguments == {"n": 2}


def test_a_handle_follows_restarts_and_an_endless_workflow_fails_the_test(workflows, monkeypatch):
    monkeypatch.setattr(world, "tasks_max", 50)
    workflows.mock("poll")
    execution = workflows.start(
        chain(step("a", "poll"), step("b", "delay", duration="1h"), step("c", "restart", inputs={}))
    )
    first = execution.id
    workflows.advance(timedelta(hours=3))
    assert (len(workflows.calls("poll")), execution.status, execution.id == first) == (4, "running", False)
    explained(failure(execution.result))


def test_a_dead_letter_is_reported_as_a_wait(workflows):
    workflows.mock("charge", StepFailed("declined"))
    explained(failure(workflows.run, chain(step("a", "charge", {"on_exhausted": "pause"}))))


def test_a_version_1_workflow_runs(workflows):
    workflows.mock("http", "text")
    assert workflows.run({"nodes": [step("get", "http", url="https://a.example")], "edges": []}) == "text"


def test_mistakes_in_a_test_are_explained(workflows):
    def check(url):
        raise AssertionError("wrong URL")

    get = chain(
        step("get", "http", url="https://a.example"),
        step("catch", "try_catch"),
        inputs={"n": {"type": "number"}},
    )
    workflows.mock("http", check, lambda address: None)
    explained(failure(workflows.run, get))
    explained(failure(workflows.run, get))
    explained(failure(workflows.run, get, n="one"))
    explained(failure(workflows.run, get, n=1j))
    explained(failure(workflows.run, "missing.json"))
    explained(failure(workflows.run, 5))
    explained(failure(workflows.mock, len))
    explained(failure(workflows.advance, -1))
    workflows.mock("catch")
    explained(failure(workflows.run, get))


def test_a_misspelled_step_type_gets_a_suggestion(workflows):
    @step_type("shop.reserve")
    def reserve() -> int:
        return 1

    text = failure(workflows.run, chain(step("a", "shop.reserv")))
    assert text == transcribed("did you mean 'shop.reserve'")
    assert "cluster" not in failure(workflows.run, chain(step("a", "other.thing")))


@pytest.mark.parametrize(
    "files",
    [
        {"order.yaml": "nodes: ["},
        dict.fromkeys(["order.yaml", "order.json"], json.dumps(chain(step("a", "number", value=1)))),
    ],
    ids=["broken", "duplicate"],
)
def test_a_project_workflow_with_a_file_problem_is_not_reported_as_missing(tmp_path, files):
    (tmp_path / "thaiyyal.toml").write_text('name = "shop"')
    (tmp_path / "workflows").mkdir()
    for name, text in files.items():
        (tmp_path / "workflows" / name).write_text(text)
    first, problem = failure(Catalog(tmp_path).definition, "order").split("\n", 1)
    assert first == transcribed("order cannot be loaded")
    assert "order.yaml" in problem
