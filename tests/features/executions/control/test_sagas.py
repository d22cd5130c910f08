"""Sagas and restarts as an operator sees them: through the API, the client and the CLI of a node, and in local runs."""

import json
import re
import shlex
from dataclasses import replace
from urllib.request import Request, urlopen

import pytest

from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.rigs.saga_rig import step, workflow
from tests.support.servers.ledger import Behaviour, ledger
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError, ApprovalRequired

NETWORK = ("--allow-http", "--allow-localhost")
COUNT_DOWN = workflow(
    [
        step("more", "condition", condition="inputs.n > 0"),
        step("again", "restart", inputs={"n": "{{ inputs.n - 1 }}"}),
        step("done", "expression", expression='"lift-off"'),
    ],
    "more:true again",
    "more:false done",
)


class Shop:
    """A service whose endpoints respond with the status in `statuses`, or with 200."""

    def __init__(self, sink):
        self.sink, self.statuses = sink, {}
        sink.behave = lambda attempt: Behaviour(status=self.statuses.get(attempt.name, 200))

    def post(self, id, **policy):
        policy = {"retry": {"max_attempts": 1}, **policy}
        body = {"got": "{{ input }}" if id == "refund" else None}
        return step(id, "http", policy, method="POST", url=self.sink.url(id), body=body)

    def order(self, *more, paths=("reserve pay ship",)):
        nodes = [self.post("reserve", undo="release"), self.post("pay", undo="refund")]
        nodes += [*map(self.post, ("ship", "release", "refund", "close")), *more]
        return workflow(nodes, *paths, **{"finally": "close"})

    @property
    def calls(self):
        return [attempt.name for attempt in self.sink.attempts]


@pytest.fixture
def shop():
    with ledger() as sink:
        yield Shop(sink)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with embedded_node(tmp_path_factory.mktemp("sagas") / "data", *NETWORK) as node:
        yield node


@pytest.fixture
def client(node):
    with node.client() as client:
        yield client


def reaching(client, id, compensation):
    eventually(lambda: client.get(id).cleanup.compensation == compensation, what=f"cleanup {compensation}")
    return client.get(id)


def refusal(call, *arguments, **options):
    with pytest.raises(ApiError) as refused:
        call(*arguments, **options)
    return refused.value


def follow_advice(node, text, *options):
    """Run the first command in the text."""
    words = shlex.split(re.search(r"thaiyyal-node ([^`,\n]+)", text)[1])
    done = node.cli(*words, *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def has_metric(node, line):
    with urlopen(Request(f"{node.address}/metrics", headers=node.headers)) as response:
        return re.search(rf"^{re.escape(line)}(\.0)?$", response.read().decode(), re.MULTILINE)


def blockers(client):
    return {each["code"] for each in client.blockers()["blockers"]}


@pytest.mark.parametrize("took_effect", [True, False])
def test_a_blocked_cleanup_continues_after_the_command_that_why_gives(node, client, shop, took_effect):
    shop.statuses["pay"] = 504
    id = client.start(shop.order()).id
    assert [each.step for each in reaching(client, id, "blocked").cleanup.in_doubt] == ["pay"]
    why = client.why(id)
    assert [(each["step"], each["code"]) for each in why["reasons"]] == [("pay", "in_doubt")]
    assert [(each["step"], each["retry_key"]) for each in why["writes"]] == [("pay", None)]
    assert "cleanup_blocked" in blockers(client)
    eventually(lambda: has_metric(node, 'thaiyyal_cleanups_waiting{reason="blocked"} 1'), what="the metric")
    assert node.cli("why", id).returncode == node.cli("executions", "show", id).returncode == 0
    yes, no = why["to_change"].replace("JSON", "7").split(", or ")
    follow_advice(node, yes if took_effect else no)
    assert client.wait(id).cleanup.compensation == "completed"
    assert shop.calls == ["reserve", "pay", *["refund"] * took_effect, "release", "close"]
    assert [each.body["got"]["result"] for each in shop.sink.of("refund")] == [7] * took_effect
    assert node.cli("executions", "history", id).returncode == 0


def test_resolve_needs_an_explicit_finding_about_a_blocking_write(node, client, shop):
    shop.statuses["pay"] = 504
    id = client.start(shop.order()).id
    reaching(client, id, "blocked")
    for options in ([], ["--took-effect", "--no-effect"], ["--no-effect", "--value", "1"]):
        assert node.cli("executions", "resolve", id, "pay", *options).returncode == 2
    assert refusal(client.resolve, id, "pay", took_effect=False, result=1).code == "invalid_value"
    assert refusal(client.resolve, id, "ship", took_effect=True).status == 409
    assert refusal(client.resolve, id, "nothing", took_effect=True).status == 404
    big = "x" * 600_000
    client.resolve(id, "pay", took_effect=True, result=big, reason="seen on the statement")
    client.wait(id)
    assert shop.sink.of("refund")[0].body["got"]["result"] == big
    assert refusal(client.resolve, id, "pay", took_effect=True).status == 409
    eventually(
        lambda: "took effect: pay" in str(client.audit.list(action="resolveWrite")), what="the audit record"
    )


def test_a_rule_for_interventions_requires_a_second_person_to_resolve_a_write(node, shop):
    tenant = node.new_tenant()
    rule = """@id("interventions") @agree("1 of role:admin")
        forbid (principal, action == Action::"executions:operate", resource) when { context.intervention }
        unless { principal in Role::"admin" };"""
    token = node.request(
        "POST", "/v1/access/tokens", {"name": "otto", "role": "operator", "tenant": tenant.name}
    )["text"]
    tenant.request("PUT", "/v1/access/rules", {"text": rule})
    shop.statuses["pay"] = 504
    with tenant.client() as admin, replace(tenant, token=token).client() as operator:
        id = admin.start(shop.order()).id
        reaching(admin, id, "blocked")
        with pytest.raises(ApprovalRequired) as pending:
            operator.resolve(id, "pay", took_effect=True, result=7)
        assert admin.get(id).cleanup.compensation == "blocked"
        admin.approvals.approve(pending.value.request)
        assert admin.wait(id).cleanup.compensated == 2


def test_a_failed_compensation_is_visible_before_and_after_its_purge(node, client, shop):
    shop.statuses |= {"ship": 400, "refund": 400}
    id = client.start(shop.order()).id
    [failure] = reaching(client, id, "failed").cleanup.failures
    assert failure.step == "pay"
    assert client.why(id)["to_change"] == f"thaiyyal-node dead-letters redrive {failure.dead_letter}"
    assert client.dead_letters.get(failure.dead_letter).if_purged == transcribed()
    assert "cleanup_failed" in blockers(client)
    eventually(lambda: has_metric(node, 'thaiyyal_cleanups_waiting{reason="failed"} 1'), what="the metric")
    assert node.cli("why", id).returncode == node.cli("executions", "show", id).returncode == 0
    client.dead_letters.purge(failure.dead_letter)
    cleanup = client.wait(id).cleanup
    assert (cleanup.compensation, cleanup.failures[0].dead_letter) == ("failed", None)
    assert shop.calls[-2:] == ["release", "close"]
    assert has_metric(node, "thaiyyal_cleanups_given_up_total 1")
    assert "given up" in node.cli("why", id).stdout


def test_a_compensated_execution_is_started_again_instead_of_retried(node, client, shop):
    shop.statuses["ship"] = 400
    id = client.wait(client.start(shop.order(), inputs={"n": 1}).id).id
    error = refusal(client.retry, id)
    assert (error.status, error.code) == (409, "compensated")
    why = client.why(id)
    assert (why["writes"], why["to_change"] in error.detail) == ([], True)
    shop.statuses.clear()
    again = follow_advice(node, node.cli("executions", "retry", id).stderr, "--yes").split()[
        0
    ]  # It repeats `close`.
    assert client.wait(again).status == "completed"
    assert client.get(again, inputs=True).inputs == {"n": 1}
    assert shop.calls[-4:] == ["reserve", "pay", "ship", "close"]


def test_retry_says_that_a_manual_compensation_needs_a_fork(node, client, shop):
    shop.statuses["pay"] = 402
    nodes = [*map(shop.post, ("hold", "pay", "undo")), step("f", "fail", code="unpaid")]
    id = client.wait(client.start(workflow(nodes, "hold pay:error undo f")).id).id
    assert [each["code"] for each in client.why(id)["reasons"]] == ["fails_again"]
    assert f"executions fork {id} hold" in node.cli("executions", "retry", id).stderr


def test_terminate_says_what_it_skipped(node, client, shop):
    wait = step("go", "wait_signal", name="go")
    id = client.start(shop.order(wait, paths=["reserve pay go ship"])).id
    eventually(lambda: client.get(id).cleanup.remaining == 2, what="two compensations")
    assert "pay, reserve" in node.cli("executions", "terminate", id).stderr
    assert "pay, reserve" in client.why(id)["text"]
    assert shop.calls == ["reserve", "pay"]


def test_handlers_get_signals_and_approvals_and_other_signals_are_refused(client, shop):
    nodes = [
        shop.post("reserve", undo="returned"),
        step("returned", "wait_signal", name="returned"),
        step("go", "wait_signal", name="go"),
        shop.post("ship", undo="recalled"),
        step("recalled", "wait_signal", name="recalled"),
        step("boss", "approval"),
    ]
    id = client.start(workflow(nodes, "reserve go ship", **{"finally": "boss"})).id
    eventually(lambda: client.get(id).status == "waiting", what="the wait")
    client.cancel(id)
    assert [refusal(client.signal, id, name).code for name in ("go", "recalled")] == ["not_waiting"] * 2
    client.signal(id, "returned")
    eventually(
        lambda: any(
            each["code"] == "signal" and each["step"] == "boss" for each in client.why(id)["reasons"]
        ),
        what="the approval",
    )
    assert refusal(client.signal, id, "returned").code == "not_waiting"
    client.signal(id, "approval:boss", {"approved": True})
    assert client.wait(id).cleanup.finally_status == "completed"


def test_waiting_follows_restarts_and_operations_name_the_successor(node, client, tmp_path):
    id = client.start(COUNT_DOWN, inputs={"n": 2}).id
    last, first = client.wait(id), client.get(id)
    assert (last.final_output, first.id) == ("lift-off", id)
    assert client.get(first.restarted_as).restarted_as == last.id
    assert last.restarted_from == first.restarted_as
    assert client.run(COUNT_DOWN, inputs={"n": 2}).final_output == "lift-off"
    (tmp_path / "w.json").write_text(json.dumps(COUNT_DOWN))
    for command in (
        ["run", str(tmp_path / "w.json"), "-i", "n=2"],
        ["executions", "watch", id],
        ["executions", "show", id, "--wait", "30"],
    ):
        assert "lift-off" in node.cli(*command).stdout
    for call in (
        client.cancel,
        client.pause,
        client.retry,
        client.terminate,
        lambda id: client.signal(id, "go"),
    ):
        assert first.restarted_as in refusal(call, id).detail
    assert client.why(id)["to_change"] == f"thaiyyal-node why {first.restarted_as}"


def test_a_signal_that_arrives_while_a_restart_waits_reaches_the_successor(client, shop):
    shop.sink.behave = lambda _: Behaviour(hangs=True)
    nodes = [
        step("first", "condition", condition="inputs.n == 1"),
        shop.post("pay"),
        step("next", "wait_signal", name="next"),
        step("again", "restart", inputs={"n": 2}),
        step("go", "wait_signal", name="go"),
    ]
    id = client.start(
        workflow(nodes, "first:true pay", "first:true next again", "first:false go"), inputs={"n": 1}
    ).id
    eventually(lambda: shop.calls, what="the write")
    client.signal(id, "next")
    eventually(lambda: client.get(id).cleanup, what="the restart to wait")
    assert "restart" in client.why(id)["text"]
    client.signal(id, "go", "hello")
    shop.sink.answer_all()
    assert "hello" in json.dumps(client.wait(id).node_results["go"])


def test_a_completed_child_is_compensated_after_its_retention_has_ended(shop, tmp_path):
    big = "x" * 600_000
    child = workflow(
        [
            shop.post("reserve", undo="release"),
            step(
                "release",
                "http",
                method="POST",
                url=shop.sink.url("release"),
                body={"size": "{{ length(inputs.big) }}"},
            ),
        ]
    )
    nodes = [
        step("call", "sub_workflow", workflow_id="child", inputs={"big": '{{ inputs.big + "y" }}'}),
        step("go", "wait_signal", name="go"),
    ]
    with (
        embedded_node(tmp_path / "data", *NETWORK, "--limit", "history_keep_max=1") as node,
        node.client() as client,
    ):
        client.register_workflow(child | {"workflow_id": "child"})
        id = client.start(workflow(nodes, "call go"), inputs={"big": big}).id
        eventually(lambda: client.get(id).cleanup, what="the completed child")
        other = client.run(COUNT_DOWN, inputs={"n": 0}).id
        client.run(COUNT_DOWN, inputs={"n": 3})
        eventually(lambda: other not in [each.id for each in client.list().executions], what="retention")
        node.stop()
        node.start()
        [row] = COMPENSABLE_CHILDREN.of(node.parts.voter.coordinator.state).values()
        assert row.payloads
        assert node.cli("executions", "cancel", id).returncode == 0
        with node.client() as after_restart:
            assert after_restart.wait(id).cleanup.compensation == "completed"
        assert shop.sink.of("release")[0].body == {"size": len(big) + 1}


def run_locally(tmp_path, definition, *options):
    (tmp_path / "w.json").write_text(json.dumps(definition))
    return json.loads(
        run_cli("run", str(tmp_path / "w.json"), "--local", "--json", *NETWORK, *options).stdout
    )


@pytest.mark.parametrize(
    ("statuses", "status", "calls"),
    [
        ({}, "completed", "reserve pay ship close"),
        ({"ship": 400}, "failed", "reserve pay ship refund release close"),
        ({"ship": 400, "refund": 400}, "terminated", "reserve pay ship refund"),
        ({"close": 400}, "terminated", "reserve pay ship close"),
        ({"pay": 504}, "terminated", "reserve pay"),
    ],
)
def test_a_local_saga_ends_even_if_it_needs_a_person(shop, tmp_path, statuses, status, calls):
    shop.statuses |= statuses
    assert (run_locally(tmp_path, shop.order())["status"], shop.calls) == (status, calls.split())


def test_a_local_dead_letter_fails_its_step(shop, tmp_path):
    shop.statuses["pay"] = 400
    assert (
        run_locally(tmp_path, workflow([shop.post("pay", on_exhausted="dead_letter")]))["status"] == "failed"
    )


def test_a_local_run_has_restarts_races_and_deadlines(shop, tmp_path):
    assert run_locally(tmp_path, COUNT_DOWN, "-i", "n=3")["final_output"] == "lift-off"
    waits = [step("slow", "delay", duration="1h"), step("fast", "delay", duration="10ms")]
    raced = run_locally(tmp_path, workflow([*waits, step("first", "race")], "slow first", "fast first"))
    assert raced["final_output"]["winner"] == "fast"
    nodes = [shop.post("reserve", undo="release"), shop.post("release"), waits[0]]
    late = run_locally(tmp_path, workflow(nodes, "reserve slow", deadline="1s"))
    assert (late["error"]["code"], shop.calls) == ("timeout", ["reserve", "release"])
