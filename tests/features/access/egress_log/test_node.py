"""Tests the egress log on a real node, from the runner's uses and denials to the API and CLI."""

from __future__ import annotations

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from cli.main import commands
from tests.features.masking import mask_user
from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import SyncClient

pytestmark = pytest.mark.shard("workers")

STEPS = "tests.features.access.egress_log.steps"
OPTIONS = ("--slots", "1", "--allow-http", "--allow-localhost")
SECRET = "S3cret-of-the-shop"


class Greeter(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"hello")

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def ports():
    servers = [ThreadingHTTPServer(("127.0.0.1", 0), Greeter) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    yield [server.server_port for server in servers]
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with access_broker_node(tmp_path_factory.mktemp("reach"), STEPS, *OPTIONS) as node:
        node.request("PUT", "/v1/secrets/shop", {"value": SECRET})
        yield node


@pytest.fixture
def served(running):
    put_rules(running, "")
    return running


def say(node, *words: str) -> str:
    """Run a command, and return its stdout and stderr together."""
    return CliRunner().invoke(commands, [*words, "--node", node.address], env={"COLUMNS": "250"}).output


def reach(node, workflow: str):
    return node.request("GET", f"/v1/access/reach?workflow={workflow}")


def things(node, workflow: str) -> list[tuple[str, str, str, bool]]:
    return [
        (use["step"], use["action"], use["thing"], use["refused"]) for use in reach(node, workflow)["uses"]
    ]


def refused(node, execution) -> list[str]:
    return [each["text"] for each in node.request("GET", f"/v1/executions/{execution['id']}/why")["refused"]]


def refund(ports):
    workflow = one_step('pay "out"', "fetch", url=f"http://localhost:{ports[0]}/SECRET", secret="shop")
    tell = {"url": f"http://127.0.0.1:{ports[1]}/", "headers": {"X-Key": "{{ secrets.shop }}"}}
    workflow["nodes"].append({"id": "tell", "type": "http", "data": tell})
    return workflow | {"edges": [{"source": 'pay "out"', "target": "tell"}]}


@needs_sandbox
def test_the_same_run_passes_in_the_sandbox_under_the_suggested_policies(served, ports, tmp_path):
    assert run(served, "refund", refund(ports))["status"] == "completed"
    assert things(served, "refund") == [
        ("tell", "connect", f"127.0.0.1:{ports[1]}", False),
        ('pay "out"', "connect", f"localhost:{ports[0]}", False),
        ('pay "out"', "secret", "shop", False),
        ("tell", "secret", "shop", False),
    ]
    rules = tmp_path / "shop.cedar"
    rules.write_text(
        CliRunner().invoke(commands, ["access", "egress-log", "refund", "--node", served.address]).stdout
    )
    plan = say(served, "access", "rules", "plan", str(rules))
    assert plan.splitlines()[1:] == [transcribed("connect", 1)]
    assert "refund/" not in plan
    assert say(served, "access", "rules", "set", str(rules)) == transcribed(4)
    again = run(served, "refund")
    assert (again["status"], refused(served, again)) == ("completed", [])
    assert [use["count"] for use in reach(served, "refund")["uses"]] == [2] * 4


def test_a_plan_says_what_a_rule_would_cut_off(served, ports):
    run(served, "planned", refund(ports))
    text = f'permit (principal, action == Action::"connect", resource == Host::"localhost:{ports[0]}");'
    plan = served.request("POST", "/v1/access/reach:plan", {"text": text})
    assert [
        (each["step"], each["thing"], each["after"])
        for each in plan["changes"]
        if each["workflow"] == "planned"
    ] == [("tell", f"127.0.0.1:{ports[1]}", "no")]
    assert plan["behind_walls"] == {"before": False, "after": True}


@pytest.mark.parametrize(
    "how", ["in a pool", "on a loop of its own", "by a lookup alone", "by an address", "async"]
)
def test_without_a_sandbox_a_host_is_logged_by_name_however_a_step_connects(served, ports, how):
    name = how.replace(" ", "_")
    step = (
        one_step("s", "await_knock", port=ports[0])
        if how == "async"
        else one_step("s", "knock", port=ports[0], how=how)
    )
    assert run(served, name, step)["status"] == "completed"
    assert things(served, name) == [("s", "connect", f"localhost:{ports[0]}", False)]


def test_a_step_that_connects_to_itself_needs_no_rule(served):
    assert run(served, "itself", one_step("s", "knock", port=0, how="at itself"))["status"] == "completed"
    assert things(served, "itself") == []


def test_a_denial_that_the_step_caught_is_reported_everywhere_with_its_policy(served):
    put_rules(
        served, '@id("not yours") forbid (principal, action == Action::"secret", resource == Secret::"shop");'
    )
    found = run(served, "payroll", one_step("peek", "try_secret", names=["shop", "bank"]))
    assert found["final_output"] == "went on"
    texts = refused(served, found)
    rule = (
        'permit (principal == Step::"payroll/peek", action == Action::"secret", resource == Secret::"bank");'
    )
    # The line that the step logged to imitate a refusal is not among them.
    assert texts == [transcribed("payroll/peek", "shop", "not yours"), transcribed("payroll/peek", "bank")]
    why, doctor = say(served, "why", found["id"]), say(served, "doctor", "--json")
    assert re.search(rf"{re.escape(texts[1])}\n.*{re.escape(rule)}\n", why)
    [finding] = [each for each in json.loads(doctor)["findings"] if each["check"] == "refused steps"]
    assert all(text in finding["text"] for text in texts)
    assert texts[0] in say(served, "logs", found["id"])
    assert f"\n// {rule}\n" in reach(served, "payroll")["text"]
    with urlopen(f"{served.address}/metrics") as metrics:
        assert 'thaiyyal_step_refusals_total{action="secret"} 2' in metrics.read().decode()

    def audited():
        records = served.request("GET", "/v1/audit?action=secret")["records"]
        return [(each["who"], each["target"], each["outcome"]) for each in records]

    eventually(audited, what="the audit log has it")
    assert ("step:payroll/peek", "shop", "step_refused") in audited()
    put_rules(served, rule)
    assert [use["now"] for use in reach(served, "payroll")["uses"]] == ["yes", "no"]


def test_a_run_that_fails_says_what_its_steps_were_refused(served, tmp_path):
    put_rules(served, 'forbid (principal, action == Action::"secret", resource == Secret::"bank");')
    workflow = one_step("peek", "try_secret", names=["bank"])
    workflow["nodes"].append({"id": "s", "type": "fetch", "data": {"url": "no url", "secret": "shop"}})
    file = tmp_path / "w.json"
    file.write_text(json.dumps(workflow | {"edges": [{"source": "peek", "target": "s"}]}))
    said = say(served, "run", str(file))
    assert said == transcribed("inline/peek", "bank", "shop")
    assert f"thaiyyal-node why {said.split()[0]}" in said


def test_a_rule_without_an_id_is_called_by_its_number_once(served):
    put_rules(
        served,
        'permit (principal, action == Action::"secret", resource);\n'
        'forbid (principal, action == Action::"workflows:write", resource) unless { context.signers.contains("a") };',
    )
    assert say(served, "access", "why", "w/s", "secret", "shop") == transcribed(1)
    assert say(served, "access", "why", "workflows:write", "inline") == transcribed(2)
    assert mask_user(say(served, "run", "examples/etl.json")) == transcribed("default", 2)


def test_a_mistake_in_access_why_is_explained_in_terms_of_the_input(served):
    assert say(served, "access", "why", "w/s", "connect", "db") == transcribed("db", "HOST:PORT")
    assert say(served, "access", "why", "w", "connect", "db:1") == transcribed("WORKFLOW/STEP_ID")


@needs_sandbox
def test_the_sandbox_reports_a_host_port_and_folder_without_a_policy_as_denied(served, ports):
    put_rules(
        served, f'permit (principal, action == Action::"connect", resource == Host::"localhost:{ports[0]}");'
    )
    for step, target in [
        (one_step("s", "fetch", url="https://other.example/"), "other.example:443"),
        (one_step("s", "await_knock", port=ports[1]), f"localhost:{ports[1]}"),
        (one_step("s", "save", path="/usr/out/a.txt"), "/usr/out"),
        (
            one_step("s", "fetch", url="http://SECRET.example/", secret="shop"),
            "[secret shop].example:80",
        ),
    ]:
        assert refused(served, run(served, "walled", step)) == [transcribed("walled/s", target)]
    assert SECRET.lower() not in (json.dumps(reach(served, "walled")) + served.log_text()).lower()
    assert refused(served, run(served, "walled", one_step("s", "save", path="/tmp/not/made.txt"))) == []


def test_a_caller_who_cannot_read_a_workflow_sees_none_of_its_entries(served, ports):
    for name in ("open", "closed"):
        run(served, name, one_step("s", "await_knock", port=ports[0]))
    put_rules(
        served,
        'forbid (principal is Token, action == Action::"executions:read", resource == Workflow::"closed");',
    )
    with served.client() as admin:
        tokens = [admin.access.create_token("v", tenant=tenant).text for tenant in ("default", "other")]
    with SyncClient(served.address, token=tokens[0]) as viewer:
        found = viewer.access.egress_log()
        assert "open" in {use["workflow"] for use in found["uses"]}
        assert "closed" not in json.dumps([found, viewer.access.egress_log("closed")])
    with SyncClient(served.address, token=tokens[1]) as stranger:
        assert stranger.access.egress_log()["uses"] == []


def test_entries_survive_a_restart_and_are_encrypted_if_values_are(tmp_path):
    name = "told_to_nobody"
    with access_broker_node(tmp_path, STEPS, *OPTIONS, "--encrypt-payloads") as node:
        put_rules(node, 'forbid (principal, action == Action::"secret", resource);')
        workflow = one_step("peek", "try_secret")
        workflow["nodes"].append(
            {"id": "given", "type": "set", "data": {"values": {"name": "{{ inputs.name }}"}}}
        )
        workflow["edges"] = [{"source": "given", "target": "peek"}]
        node.request("POST", "/v1/workflows", {"id": "sealed", "workflow": workflow})
        found = node.request(
            "POST", "/v1/executions", {"workflow_id": "sealed", "inputs": {"name": name}, "wait_s": 25}
        )
        node.stop()
        assert [
            file for file in tmp_path.rglob("*") if file.is_file() and name.encode() in file.read_bytes()
        ] == []
        node.start()
        assert things(node, "sealed") == [("peek", "secret", name, True)]
        assert name in refused(node, found)[0]


@pytest.mark.slow
def test_entries_from_a_worker_survive_the_loss_of_the_leader(tmp_path, ports):
    with running_cluster(tmp_path, workers=1, options=("--load", STEPS, *OPTIONS)) as cluster:
        leader, worker = cluster.leader(), cluster.nodes["w0"]
        with cluster.client() as client:
            for name, member in cluster.members().items():
                if name != "w0":
                    client.cluster.pause(member["id"])
        put_rules(leader, 'forbid (principal, action == Action::"secret", resource == Secret::"bank");')
        run(leader, "far", one_step("s", "await_knock", port=ports[0]))
        found = run(leader, "far", one_step("s", "try_secret", names=["bank"]))
        eventually(lambda: len(things(leader, "far")) == 2 and refused(leader, found), what="it is told")
        leader.kill()
        eventually(cluster.leader, what="another one leads")
        assert things(worker, "far") == [
            ("s", "connect", f"localhost:{ports[0]}", False),
            ("s", "secret", "bank", True),
        ]
        assert len(refused(worker, found)) == 1
