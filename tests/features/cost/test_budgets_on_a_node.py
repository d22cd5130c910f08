"""Tests the budget routes and commands on real nodes. Each test has its own tenant, and a page costs 0.40."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
from urllib.error import HTTPError

import pytest

from cli.common.read_options import open_client
from cli.doctor.cluster_checks import examine, gather
from tests.features.analytics.test_slo_and_saved_query_api import Person, workflow
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.rigs.approvals_rig import approvals_node, request_as
from tests.transcripts import transcribed
from tests.waiting import eventually, until

pytestmark = pytest.mark.timeout(240)

BUDGETS = "/v1/cost/budgets"
LOAD = "--load", "tests.features.cost.metering_steps"
PRICES = {"currency": "EUR", "meters": [{"name": "pages", "price": "0.40"}]}
BUY = {"id": "buy", "type": "t.buy", "data": {"bought": {"pages": 1}}}
BUYS = {"language": 2, "nodes": [BUY]}
WAITS_AND_BUYS = {
    "language": 2,
    "nodes": [{"id": "go", "type": "wait_signal", "data": {"name": "go"}}, BUY],
    "edges": [{"source": "go", "target": "buy"}],
}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with embedded_node(tmp_path_factory.mktemp("budgets") / "n", *LOAD) as running:
        for tenant in ("early", "far", "bad", "delete"):
            running.request("POST", "/v1/access/tokens", {"name": "ann", "role": "viewer", "tenant": tenant})
        unpriced = running.request("PUT", f"{BUDGETS}/early:day", {"amount": "1"})
        assert (unpriced["state"], unpriced["spent"], unpriced["currency"]) == ("unpriced", None, None)
        running.request("PUT", "/v1/cost/prices", PRICES)
        yield running


def refused(served, *request):
    with pytest.raises(HTTPError) as raised:
        served.request(*request)
    with raised.value as answer:
        return answer.code, json.loads(answer.read()), answer.headers


def cost(served, line, status=0):
    done = run_cli("cost", *line.split(), node=served)
    assert done.returncode == status, done.stderr
    return done.stdout + done.stderr


def test_the_commands_manage_budgets_and_raising_one_releases_executions(served):
    ann = Person(served, "shop")
    ann.register(order=BUYS, tell=workflow("inputs.text"))
    ann.do("POST", "/v1/executions", {"workflow_id": "order", "wait_s": 20})
    said = cost(served, "budgets set shop --month 0.40 --warn 80% --notify tell --except-priority 9")
    assert said.splitlines()[0] == transcribed("shop:month")
    held = ann.do("POST", "/v1/executions", {"workflow_id": "order"})["id"]
    why = ann.do("GET", f"/v1/executions/{held}/why")["text"]
    assert re.sub(r" \d.*", "", why) == transcribed("shop:month")  # The rest depends on today's date.
    [line] = [each for each in cost(served, "budgets").splitlines() if each.startswith("shop:")]
    assert line == transcribed("shop:month", "0.40", "EUR", 100, "hold", 1)

    def told():
        id = ann.do("GET", f"{BUDGETS}/shop:month")["notices"][0]["execution_id"]
        return id and ann.do("GET", f"/v1/executions/{id}").get("final_output")

    assert eventually(told, what="its notice") == transcribed("0.4", "0.40 EUR")
    [raised] = json.loads(cost(served, "budgets set shop --month 5 --except-priority none --json"))
    assert [raised[name] for name in ("state", "warn", "notify", "except_priority")] == [
        "free",
        0.8,
        "tell",
        None,
    ]
    assert ann.do("GET", f"/v1/executions/{held}?wait_s=20")["status"] == "completed"
    served.request("PUT", f"{BUDGETS}/shop:day", {"amount": "9"})
    assert "--period" in cost(served, "budgets delete shop", 2)
    assert cost(served, "budgets delete shop --period day") == transcribed("shop:day")
    assert [each["id"] for each in ann.do("GET", BUDGETS)["items"]] == ["shop:month"]
    served.request("PUT", f"{BUDGETS}/delete:day", {"amount": "9"})
    for line in (
        "budgets list delete --json",
        "budgets delete delete --json",
    ):  # The tenant is named like a verb.
        found = json.loads(run_cli("cost", *line.split(), node=served).stdout)
        assert [each["id"] for each in found] == ["delete:day"]
    assert refused(served, "GET", f"{BUDGETS}/delete:day")[0] == 404


def test_a_budget_for_an_unknown_tenant_is_refused_with_the_nearest_name(served, monkeypatch):
    ann = Person(served, "lab")
    ann.do("POST", "/v1/executions", {"workflow": workflow("1"), "wait_s": 20})
    assert cost(served, "budgets lba") == transcribed("lba")
    for typo, meant in ("lba", "'lab'"), ("defualt", "'default'"):
        status, problem, _ = refused(served, "PUT", f"{BUDGETS}/{typo}:month", {"amount": "10"})
        assert (status, meant in problem["detail"]) == (400, True)
    done = run_cli("cost", "budgets", "set", "zzz", "--month", "10", node=served)
    assert done.returncode
    assert done.stderr == transcribed("zzz")
    assert served.request("GET", f"{BUDGETS}?tenant=lba")["items"] == []
    cost(served, "budgets set lab --month 10")
    ann.do("POST", "/v1/executions", {"workflow": BUYS, "wait_s": 20})
    assert cost(served, "report --tenant lab").startswith("lab\t(no id)\t0.400\t")
    monkeypatch.setenv("THAIYYAL_TENANT", "lab")
    assert [line.split()[0] for line in cost(served, "budgets").splitlines()] == ["lab:month"]


def test_a_workflow_to_notify_is_looked_for_in_the_budgets_tenant(served):
    assert refused(served, "PUT", f"{BUDGETS}/far:day", {"amount": "1", "notify": "x"})[1][
        "detail"
    ] == transcribed("notify", "far")


def test_the_run_command_reports_that_a_budget_blocks_the_execution(served):
    served.request("POST", "/v1/workflows", {"id": "dear", "workflow": BUYS})
    served.request("POST", "/v1/executions", {"workflow_id": "dear", "wait_s": 20})
    served.request("PUT", f"{BUDGETS}/default:day:dear", {"amount": "0.1"})
    command = [sys.executable, "-m", "cli.main", "run", "--id", "dear", "--node", served.address]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as running:
        told = next(line for line in running.stderr if "default:day:dear" in line)
        served.request("DELETE", f"{BUDGETS}/default:day:dear")
        assert running.wait(30) == 0
    assert re.sub(r" \d.*", "", told) == transcribed()  # The rest depends on the time of day.


@pytest.mark.slow
async def test_the_command_and_doctor_name_a_budget_that_blocks_a_template_test_run(
    served, monkeypatch, capsys
):
    monkeypatch.setattr("cli.ui.wait_notices.DELAY_S", 0.0)
    monkeypatch.setenv("THAIYYAL_TENANT", "thrifty")
    async with open_client([served.address]) as client:
        await client.run(BUYS)
        await asyncio.to_thread(served.request, "PUT", f"{BUDGETS}/thrifty:day", {"amount": "0.1"})
        template_run = asyncio.create_task(client.templates.test("payment"))
        await until(lambda: "thrifty:day" in capsys.readouterr().err)
        findings = examine(await gather([served.address]))
        assert [(each.check, each.verdict) for each in findings if "thrifty:day" in each.text] == [
            ("starts", "warn")
        ]
        [blocker] = [each for each in (await client.blockers())["blockers"] if each["tenant"] == "thrifty"]
        assert (blocker["code"], blocker["waiting"]) == ("budget", 1)
        await asyncio.to_thread(served.request, "DELETE", f"{BUDGETS}/thrifty:day")
        assert (await template_run)["passed"]


def test_a_rejection_is_a_429_with_the_limit_and_retry_after(served):
    served.request("POST", "/v1/workflows", {"id": "order", "workflow": BUYS})
    served.request("POST", "/v1/executions", {"workflow_id": "order", "wait_s": 20})
    served.request("PUT", f"{BUDGETS}/default:month:order", {"amount": "0.1", "then": "refuse"})
    status, problem, headers = refused(served, "POST", "/v1/executions", {"workflow_id": "order"})
    assert (status, problem["limit"], "default:month:order" in problem["detail"]) == (429, "budget", True)
    assert problem["what_to_do"] == transcribed()
    assert int(headers["Retry-After"]) == max(1, round(problem["retry_after_s"]))
    assert served.request("POST", "/v1/executions", {"workflow": BUYS, "wait_s": 20})["status"] == "completed"
    assert served.request("GET", f"{BUDGETS}/default:month:order")["spent"] == "0.400000000"


def test_a_tenant_sees_its_own_budgets_as_policies_allow_and_cannot_lift_them(served):
    admin, stranger = Person(served, "walls", "admin"), Person(served, "others", "admin")
    admin.register(order=BUYS, wages=BUYS)
    ids = ["walls:day", "walls:day:order", "walls:day:wages"]
    for id in ids:
        served.request("PUT", f"{BUDGETS}/{id}", {"amount": "1"})
    first = admin.do("GET", f"{BUDGETS}?limit=2")
    rest = admin.do("GET", f"{BUDGETS}?limit=2&cursor={first['cursor']}")
    assert ([each["id"] for each in first["items"] + rest["items"]], rest["cursor"]) == (ids, None)
    assert admin.refused("PUT", f"{BUDGETS}/walls:day", {"amount": "1000"}).startswith("403")
    assert admin.refused("DELETE", f"{BUDGETS}/walls:day").startswith("403")
    assert stranger.do("GET", BUDGETS)["items"] == []
    assert stranger.refused("GET", f"{BUDGETS}/walls:day") == transcribed("404")
    for query in ("all_tenants=true", "tenant=walls"):
        assert stranger.refused("GET", f"{BUDGETS}?{query}").startswith("403")
    admin.do(
        "PUT", "/v1/access/rules", {"text": 'forbid (principal, action, resource == Workflow::"wages");'}
    )
    assert [each["id"] for each in admin.do("GET", BUDGETS)["items"]] == ["walls:day:order"]
    assert len(served.request("GET", f"{BUDGETS}?tenant=walls")["items"]) == 3


@pytest.mark.parametrize(
    ("id", "body", "said"),
    [
        *[
            ("bad:day", {"amount": each}, "400 amount")
            for each in ("0", "-1", "1e3", "NaN", "1" * 10, 5, None)
        ],
        ("bad:day", {"warn": 0.5}, "400 amount"),
        ("bad:day", {"amount": "1", "warn": 80}, "400 warn"),
        ("bad:day", {"amount": "1", "notify": "nobody"}, "404"),
        ("bad:day:typo", {"amount": "1"}, "404"),
        *[(id, {"amount": "1"}, "400 id") for id in ("bad", "bad:week", "bad:day:", ":day", "*:day")],
    ],
)
def test_bad_input_is_refused_and_named(served, id, body, said):
    status, problem, _ = refused(served, "PUT", f"{BUDGETS}/{id}", body)
    assert f"{status} {problem['detail']}".startswith(said)
    assert problem["detail"] == transcribed()


async def test_an_approver_sees_what_a_change_replaces(tmp_path):
    path = f"{BUDGETS}/default:day"
    rule = '@id("two") @agree("1 of role:admin") forbid (principal, action == Action::"cluster:admin", resource);'
    async with approvals_node(tmp_path) as it:
        assert (await request_as(it, "ada admins-everywhere", "PUT", path, {"amount": "1", "warn": 0.5}))[
            0
        ] == 200
        assert (await request_as(it, "ada admins-everywhere", "PUT", "/v1/cluster/rules", {"text": rule}))[
            0
        ] == 200
        status, held = await request_as(it, "ada admins-everywhere", "PUT", path, {"amount": "2"})
        assert status == 202, held
        request = f"/v1/decisions/{held['request']}"
        assert (await request_as(it, "bob admins-everywhere", "GET", request))[1]["before"] == {"amount": "1"}
        assert (await request_as(it, "bob admins-everywhere", "POST", f"{request}/agree"))[1][
            "status"
        ] == "done"
        _, budget = await request_as(it, "ada admins-everywhere", "GET", path)
        assert (budget["amount"], budget["warn"]) == ("2", 0.5)


@pytest.mark.slow
def test_a_budget_blocks_and_releases_executions_across_a_leader_change(tmp_path):
    with running_cluster(tmp_path, options=("--slots", "1", *LOAD)) as cluster:
        first = cluster.leader()
        first.request("PUT", "/v1/cost/prices", PRICES)
        for id, each in {"order": BUYS, "slow": WAITS_AND_BUYS, "tell": workflow("inputs.text")}.items():
            first.request("POST", "/v1/workflows", {"id": id, "workflow": each})
        cost(first, "budgets set default --month 1.00 --notify tell --then hold")

        def start(via, id, **more):
            return via.request("POST", "/v1/executions", {"workflow_id": id, **more})["id"]

        def statuses(via, ids, wait_s=0):
            return [via.request("GET", f"/v1/executions/{id}?wait_s={wait_s}")["status"] for id in ids]

        in_progress = start(first, "slow")
        for _ in range(3):
            start(first, "order", wait_s=20)
        eventually(
            lambda: first.request("GET", f"{BUDGETS}/default:month")["state"] == "used_up", what="the verdict"
        )
        held = [start(first, "order") for _ in range(3)]
        first.kill()
        second = cluster.leader()
        held.append(start(second, "order"))
        second.request("POST", f"/v1/executions/{in_progress}/signals/go", {})
        assert statuses(second, [in_progress], 25) == ["completed"]
        assert statuses(second, held, 3) == ["queued"] * 4
        [follower] = [each for each in cluster.alive() if each is not second]
        assert "default:month  free" in cost(follower, "budgets set default --month 10")
        assert statuses(second, held, 25) == ["completed"] * 4
        assert second.request("GET", f"{BUDGETS}/default:month")["spent"] == "3.200000000"
        told = second.request("GET", "/v1/executions?workflow=tell")["executions"]
        assert [each["status"] for each in told] == ["completed"]
