"""Code workflows with triggers, limits, reports, the optimizer and access rules, on a real node."""

import json
import textwrap
from contextlib import ExitStack
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest

from tests.packages.wheel_folders import wheels_of
from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import flow, node_options, step
from tests.support.rigs.saga_rig import ROOT
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal import ApiError, ExecutionFailed

pytestmark = [pytest.mark.shard("code-features"), pytest.mark.timeout(240)]

SHOP = """
    import asyncio, time
    from thaiyyal import CallFailed, step_type, workflow

    @step_type("work", effect="read")
    async def work(seconds: float, ctx, customer: str = "") -> list[float]:
        began = time.time()
        await asyncio.sleep(seconds)
        ctx.meter("lookups", 1)
        return [began, time.time()]

    @workflow
    async def timed(ctx):
        await asyncio.gather(ctx.call(work, 0.01), ctx.call(work, 0.3))
        async with asyncio.timeout(100):
            await ctx.call(work, 0.3)
        await ctx.sleep(0.4)

    @workflow
    async def limited(ctx):
        one_each = ctx.with_policy(concurrency={"max": 1, "key": "item.customer"})
        return await asyncio.gather(*(one_each.call(work, 0.5, customer=name) for name in "aab"))

    @workflow
    async def paced(ctx):
        slowly = ctx.with_policy(rate={"per_second": 2, "burst": 1, "key": "item.customer"})
        return await asyncio.gather(*(slowly.call(work, 0, customer=name) for name in "ccd"))

    @workflow
    async def queued(ctx):
        await ctx.call(work, 0)
        await ctx.with_policy(queue="later").call(work, 0)

    @workflow
    async def requests(ctx, url: str):
        for _ in range(25):
            try:
                await ctx.call("http", url=url)
            except CallFailed:
                pass

    @workflow
    async def hook(ctx, request: dict):
        for status in request["body"]:
            await ctx.call("respond", status=status, body={"number": status})
        if request["body"]:
            await ctx.signal("end")

    @workflow(policy={"key": "inputs.team", "batch": {"size": 2, "wait": "1h"}})
    async def digest(ctx, team: str, batch: list[dict]):
        return [team, *(each["text"] for each in batch)]

    @workflow(policy={"key": "inputs.page", "debounce": {"wait": "1s", "max_wait": "1m"}})
    async def reindex(ctx, page: str, title: str):
        return title

    @workflow(policy={"key": "inputs.cart"})
    async def cart(ctx, cart: str):
        items = []
        async with asyncio.timeout(86400):
            while (item := await ctx.signal("add")) != "end":
                items.append(item)
        return items

    @workflow(policy={"on_failure": "alert"})
    async def fails(ctx):
        raise ValueError("no")

    @workflow
    async def alert(ctx, execution_id: str, error: dict):
        return [execution_id, error["code"]]

    @workflow
    async def version(ctx):
        return "first"
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("features")
    with embedded_node(folder / "n", *node_options(folder)) as node:
        with node.client() as client:
            client.cost.set_prices({"currency": "EUR", "meters": [{"name": "lookups", "price": "1"}]})
            deploy(client, SHOP)
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def deliver(node, path, body):
    request = Request(node.address + path, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urlopen(request, timeout=20) as response:
        return response.status, json.load(response)


def breakers(node):
    return node.request("GET", "/v1/breakers")["breakers"]


# ---- Triggers and business keys


def test_a_webhook_sends_the_first_response_while_the_function_continues(node, client):
    path = client.webhooks.put("orders", {"workflow": "hook"}).url
    assert deliver(node, path, [201, 200]) == (201, {"number": 201})
    [running] = client.list(workflow="hook").executions
    client.signal(running.id, "end")
    assert client.wait(running.id).status == "completed"
    assert deliver(node, path, [])[0] == 202


def test_the_first_response_survives_a_retry(drive):
    driver = drive("""
        @workflow
        async def main(ctx):
            await ctx.call("respond", status=201)
            await ctx.call(read, 1)
            return (await ctx.call("respond", status=200))["status"]
    """)
    driver.begin()
    driver.do("respond", *["main"] * (1 + driver.replays))
    driver.report(driver.dispatch("read"), "it is down")
    driver.run()
    driver.retry()
    assert driver.result() == 200
    assert len(driver.executions[ROOT].outputs) == 2


def test_a_batch_is_an_input_that_no_start_supplies(client):
    client.start(workflow_id="digest", inputs={"team": "ops", "text": "a"})
    ended = client.run(workflow_id="digest", inputs={"team": "ops", "text": "b"})
    assert ended.final_output == ["ops", "a", "b"]


def test_a_debounced_function_gets_the_last_inputs(client):
    first = client.start(workflow_id="reindex", inputs={"page": "home", "title": "Draft"})
    ended = client.run(workflow_id="reindex", inputs={"page": "home", "title": "Welcome"})
    assert (ended.id, ended.final_output) == (first.id, "Welcome")


def test_a_function_sleeps_between_the_signals_that_reach_it_by_its_business_key(node, client):
    executions = node.parts.voter.coordinator.state.executions
    id = client.start(workflow_id="cart", inputs={"cart": "7"}).id
    for item in ("tea", "cup", "end"):
        eventually(lambda: id not in executions.awake, what="the execution to sleep")
        client.signal("cart/7", "add", item)
    assert client.wait(id).final_output == ["tea", "cup"]


def test_a_function_handles_the_failure_of_another_and_opens_no_breaker(node, client):
    ids = {client.start(workflow_id="fails").id for _ in range(25)}
    eventually(lambda: len(client.list(workflow="alert", status="completed").executions) == len(ids))
    outputs = [client.get(each.id).final_output for each in client.list(workflow="alert").executions]
    assert sorted(outputs) == [[id, "function_failed"] for id in sorted(ids)]
    assert breakers(node) == []


def test_a_canary_release_runs_both_versions_of_the_code(client):
    changed = deploy(client, SHOP.replace('"first"', '"second"'), version="2", register=False)
    client.register_workflow(changed["version"], stage=True)
    client.releases.release("version@2", steps=[50, 100], min=1000)
    ended = [client.run(workflow_id="version") for _ in range(30)]
    assert {(each.workflow_version, each.final_output) for each in ended} == {(1, "first"), (2, "second")}


# ---- Limits


def test_a_concurrency_limit_applies_to_each_value_of_an_argument(client):
    first, second, other = client.run(workflow_id="limited").final_output
    assert second[0] >= first[1] > other[0]


def test_a_rate_limit_applies_to_each_value_of_an_argument(client):
    id = client.run(workflow_id="paced").id
    sql = f"select loop_path[1] from steps where execution_id = '{id}' and limited_s > 0"
    assert client.analytics.sql(sql).rows == [[1]]


def test_a_call_waits_in_its_own_queue(node, client):
    node.request("POST", "/v1/queues/later/pause", {})
    id = client.start(workflow_id="queued").id
    eventually(lambda: "queue_paused" in json.dumps(node.request("GET", f"/v1/executions/{id}/why")))
    node.request("POST", "/v1/queues/later/resume", {})
    assert client.wait(id).status == "completed"


def test_failing_calls_open_the_breaker_of_their_host(node, client):
    with ledger() as sink:
        sink.behave = lambda _: Behaviour(status=503)
        id = client.start(workflow_id="requests", inputs={"url": sink.url("down")}).id
        [breaker] = eventually(lambda: [each for each in breakers(node) if each["state"] == "open"])
        assert len(sink.attempts) < 25
        node.request("POST", f"/v1/breakers/{breaker['id']}/force", {"state": "closed"})
        assert client.wait(id).status == "completed"


# ---- Reports


def test_the_time_and_the_cost_of_an_execution_belong_to_its_calls(client):
    id = client.run(workflow_id="timed").id
    sql = f"select step, loop_path, items from steps where execution_id = '{id}' and critical order by seq"
    assert client.analytics.sql(sql).rows == [
        ["timed", [], 5],
        ["work", [1], None],
        ["work", [3], None],
        ["sleep", [4], None],
    ]
    sql = f"select duration_s, ran_s, waited_s, queued_s from executions where id = '{id}'"
    [[duration, ran, waited, queued]] = client.analytics.sql(sql).rows
    assert (ran >= 0.59, waited >= 0.39) == (True, True)
    assert ran + waited + queued == pytest.approx(duration, abs=0.001)
    assert client.cost.report(workflow="timed")["total"]["meters"] == 3


def test_the_optimizer_changes_no_function(node, client):
    for id in [client.start(workflow_id="limited").id for _ in range(3)]:
        client.wait(id)
    assert client.optimizer.analyze("limited")["problems"] == []
    assert client.optimizer.what_if("limited", workers=2)["verdict"] == "unknown"
    for change in (
        lambda: client.optimizer.set_auto("limited", True),
        lambda: client.optimizer.start_experiment("limited", [1]),
    ):
        with pytest.raises(ApiError, match="with_policy"):
            change()


def test_a_function_is_not_published_as_a_template(node, tmp_path):
    done = node.cli("templates", "publish", "timed", "-o", str(tmp_path / "out"), "--license", "MIT")
    assert (done.returncode, "Python function" in done.stderr) == (1, True)
    assert not (tmp_path / "out").exists()


# ---- Secrets, connections and access rules

BANK = """
    import json, os, urllib.request
    from thaiyyal import CallFailed, Connection, Secret, StepFailed, step_type, workflow

    class Bank(Connection):
        token: Secret

    @step_type("login", effect="read")
    def login(*, connection: Bank) -> list:
        return [len(connection.token), connection.token]

    @step_type("fetch", effect="read")
    def fetch(url: str) -> int:
        return urllib.request.urlopen(url, timeout=10).status

    @workflow
    async def connected(ctx, value: str):
        rows = await ctx.call("sqlite.query", connection="db", sql="select %(a)s as a", parameters={"a": value})
        return [rows["rows"], await ctx.call(login, connection="bank")]

    @workflow
    async def pay(ctx, url: str, note: str):
        await ctx.call("http", method="POST", url=url, body={"key": "{{ secrets.key }}", "note": note})

    def post(url, body):
        request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=10)

    @step_type("transfer")
    def transfer(url: str, currency: str = "JPY", *, connection: Bank) -> int:
        return 7

    @step_type("repay")
    def repay(currency: str, *, connection: Bank, result: int, **others):
        post(others.pop("url"), [currency, len(connection.token), result, others])

    @step_type("recall")
    def recall(**fields):
        post(fields.pop("url", None) or fields.pop("parameters")["url"], fields)

    @workflow
    async def undone(ctx, url: str, note: str):
        await ctx.with_policy(undo=repay).call(transfer, url=url, connection="bank")
        paired = ctx.with_policy(undo=recall)
        await paired.call("sqlite.query", connection="db", sql="select %(url)s", parameters={"url": url})
        await paired.call("http", method="POST", url=url, body={"key": "{{ secrets.key }}", "note": note})
        raise StepFailed("no")

    @workflow
    async def reach(ctx, url: str):
        outcomes = []
        for call in (ctx.call(fetch, url), ctx.call("http", url=url)):
            try:
                await call
                outcomes.append("reached")
            except CallFailed:
                outcomes.append("refused")
        return [os.path.exists(DATA_DIR), *outcomes]
"""


@pytest.fixture(scope="module")
def bank(node, tmp_path_factory):
    folder = tmp_path_factory.mktemp("bank")
    with node.client() as client:
        client.packages.add(sorted(wheels_of("sqlite", folder).iterdir()))
        deploy(client, BANK.replace("DATA_DIR", repr(str(node.data_dir))), module="bank")
        client.set_secret("key", "open-sesame-0123456")
        client.connections.set("bank", {"token": "a-long-bank-token"}, type="bank")
        client.connections.set("db", {"path": str(folder / "a.db"), "mode": "create"}, type="sqlite")
        client.connections.allow("db", str(folder))
        yield client


def test_a_function_calls_steps_with_connections_and_never_receives_their_secrets(bank):
    ended = bank.run(workflow_id="connected", inputs={"value": "x"})
    assert ended.final_output == [[{"a": "x"}], [len("a-long-bank-token"), "[secret bank.token]"]]


def test_a_compensation_gets_the_connection_the_constants_and_the_secrets_of_its_write(bank):
    note = "{{ secrets.key }}"
    with ledger() as sink, pytest.raises(ExecutionFailed):
        bank.run(workflow_id="undone", inputs={"url": sink.url("pay"), "note": note})
    body = {"key": "open-sesame-0123456", "note": note}
    assert [each.body for each in sink.attempts] == [
        body,
        {"method": "POST", "body": body},
        {"sql": "select %(url)s"},
        ["JPY", len("a-long-bank-token"), 7, {}],
    ]


def test_only_a_constant_argument_can_name_a_secret(bank):
    with ledger() as sink:
        bank.run(workflow_id="pay", inputs={"url": sink.url("pay"), "note": "{{ secrets.key }}"})
    assert [each.body for each in sink.attempts] == [
        {"key": "open-sesame-0123456", "note": "{{ secrets.key }}"}
    ]


@needs_sandbox
def test_an_egress_policy_sandboxes_the_function_and_applies_to_each_of_its_steps(bank):
    with ledger() as sink, ExitStack() as cleanup:
        cleanup.callback(bank.access.put_rules, "", remove_all=True)
        url = sink.url("x")
        assert bank.run(workflow_id="reach", inputs={"url": url}).final_output == [True, "reached", "reached"]
        host = f'Host::"{urlsplit(url).netloc}"'
        for step_id, outcomes in (("fetch", ["reached", "refused"]), ("http", ["refused", "reached"])):
            bank.access.put_rules(
                f'permit (principal == Step::"reach/{step_id}", action == Action::"connect", resource == {host});'
            )
            assert bank.run(workflow_id="reach", inputs={"url": url}).final_output == [False, *outcomes]


# ---- Earlier releases


OWN_CODE_STEP = """
    from thaiyyal import step_type

    @step_type("code", effect="read")
    def code(*, function: str) -> str:
        return f"my own {function}"
"""


def test_a_package_with_a_step_named_code_works_beside_functions(client):
    deploy(client, OWN_CODE_STEP, module="own")
    assert client.run(flow(step("a", "code", function="step"))).final_output == "my own step"
    assert client.run(workflow_id="reindex", inputs={"page": "a", "title": "b"}).final_output == "b"


def test_a_loaded_step_named_code_works_beside_functions(tmp_path, monkeypatch):
    (tmp_path / "own_code.py").write_text(textwrap.dedent(OWN_CODE_STEP))
    monkeypatch.syspath_prepend(tmp_path)
    env = {"PYTHONPATH": str(tmp_path)}
    with embedded_node(tmp_path / "n", "--load", "own_code", env=env) as node, node.client() as client:
        deploy(client, SHOP)
        assert client.run(flow(step("a", "code", function="step"))).final_output == "my own step"
        assert client.run(workflow_id="version").final_output == "first"
