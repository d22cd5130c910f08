"""Tests the CLI commands for policies, change requests and approvals on three voters and a worker."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.features.masking import mask_numbers
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.servers.oidc_issuer import Issuer, running_issuer
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

RULES = """\
@id("support") permit (principal in Group::"support",
  action in [Action::"executions:read", Action::"executions:operate"], resource == Workflow::"refund");
@id("payouts") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout");
@id("bank") @agree("1 of finance") @urgent("30m")
forbid (principal, action == Action::"workflows:write", resource == Secret::"BANK");
"""
GROUPS = {"ada": "admins", "art": "authors", "amy": "authors", "fay": "finance"}
"""The group of each user. All other users are operators."""


class Result(NamedTuple):
    status: int
    out: str
    err: str


class Office:
    """Runs CLI commands as named users. An empty name means the user that runs the nodes."""

    def __init__(self, cluster: Cluster, issuer: Issuer, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self._issuer = issuer

    @contextmanager
    def begun(self, who: str, line: str, at: str = "w0", stdin: str = "") -> Iterator[subprocess.Popen[str]]:
        """Start a command, and kill it when the block exits."""
        env = {**os.environ, "COLUMNS": "200", "THAIYYAL_NODE": self.cluster.nodes[at].address}
        if who:
            env["THAIYYAL_API_TOKEN"] = self._issuer.token(who, GROUPS.get(who, "operators"))
        given = self.directory / "stdin"
        given.write_text(stdin)
        command = [str(Path(sys.executable).with_name("thaiyyal-node")), *line.split()]
        pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with (
            given.open() as source,
            subprocess.Popen(
                command, cwd=self.directory, env=env, stdin=source, text=True, **pipes
            ) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def types(self, who: str, line: str, at: str = "w0", stdin: str = "") -> Result:
        """Run a command to completion."""
        with self.begun(who, line, at, stdin) as process:
            return ended(process)

    def write_payout(self, expression: str) -> None:
        """Write a workflow with this expression to `payout.json`."""
        step = {"id": "fee", "type": "expression", "data": {"expression": expression}}
        (self.directory / "payout.json").write_text(json.dumps({"language": 2, "nodes": [step]}))


def ended(process: subprocess.Popen[str]) -> Result:
    out, err = process.communicate(timeout=60)
    assert "Traceback" not in err
    return Result(process.returncode, out, err)


def request_in(text: str) -> str:
    found = re.search(r"rq-\d+", text)
    assert found is not None, text
    return found[0]


def pending_request_id(process: subprocess.Popen[str]) -> str:
    """Return the ID of the change request that a running command is waiting for."""
    assert process.stderr is not None
    return request_in(process.stderr.readline())


@pytest.fixture(scope="module")
def office(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Office]:
    directory = tmp_path_factory.mktemp("office")
    with running_issuer() as issuer:
        options = issuer.options("admins=admin", "authors=author", "finance=viewer", "operators=operator")
        key = directory / "master.key"
        key.touch(0o600)
        key.write_text(run_cli("cluster", "encryption", "create-key").stdout)
        options += ("--master-key-file", str(key))
        with running_cluster(directory / "nodes", voters=3, workers=1, options=options) as cluster:
            office = Office(cluster, issuer, directory)
            office.write_payout("1")
            # The set-up uses a voter, because the worker would cache the state without rules for 5 s.
            assert office.types("art", "workflows register payout.json", "v0").status == 0
            (directory / "shop.cedar").write_text(RULES)
            assert office.types("ada", "access rules set shop.cedar", "v0").status == 0
            worker, why = cluster.nodes["w0"], "/v1/access/why?permission=workflows:write&workflow=payout"
            eventually(lambda: worker.request("GET", why)["answer"] == "held", timeout_s=15, what="the rules")
            yield office


@pytest.mark.parametrize("at", ["v0", "v1", "v2", "w0"])
def test_every_node_plans_stores_shows_and_explains_policies(office: Office, at: str) -> None:
    text = f"// put at {at}\n{RULES}"
    (office.directory / "shop.cedar").write_text(text)
    status, _, err = office.types("ada", "access rules plan shop.cedar", at)
    assert (status, mask_numbers(err)) == (0, transcribed())
    status, out, err = office.types("ada", "access rules set shop.cedar", at)
    assert (status, err, out.splitlines()[1]) == (
        0,
        transcribed(3),
        "payouts\tforbid\t1 of finance",
    )
    assert office.types("ada", "access rules show", at).out == text
    assert office.types("ada", "access why art workflows:write payout --role author", at).out == (
        transcribed("payouts", "1 of finance", "author", "default")
    )


def test_a_command_waits_until_its_change_request_is_approved(office: Office) -> None:
    office.write_payout("2")
    with office.begun("art", "workflows register payout.json --wait") as waiting:
        request = pending_request_id(waiting)
        assert re.search(
            rf"{request}\tart\b.*\bpayout\b.*\b1\b", office.types("fay", "approvals list", "v1").out
        )
        assert office.types("fay", f"approvals approve {request}", "v2").err.replace(
            request, "<request>"
        ) == transcribed("<request>")
        assert ended(waiting)[:2] == (0, "payout version 2\n")


def test_an_interrupted_wait_prints_how_to_resume_it(office: Office) -> None:
    office.write_payout("3")
    with office.begun("art", "workflows register payout.json --wait") as waiting:
        request = pending_request_id(waiting)
        waiting.send_signal(signal.SIGINT)
        status, _, err = ended(waiting)
    assert (status, f"thaiyyal-node approvals wait {request}\n" in err) == (130, True), err
    assert office.types("art", f"approvals withdraw {request}").status == 0


def test_an_urgent_change_is_a_warning_until_it_is_approved(office: Office) -> None:
    office.write_payout("4")
    status, out, err = office.types("amy", "workflows register payout.json --urgent INC-812")
    assert (status, out.startswith("payout version ")) == (0, True), err
    request = request_in(err)
    findings = json.loads(office.types("", "doctor --json", "v0").out)["findings"]
    [missing] = [each for each in findings if each["check"] == "agreements"]
    assert (missing["verdict"], request in missing["text"], "INC-812" in missing["text"]) == (
        "warn",
        True,
        True,
    )
    assert office.types("fay", f"approvals approve {request}").status == 0
    assert request not in office.types("", "doctor", "v0").out


def test_a_secret_is_sent_again_after_approval(office: Office) -> None:
    status, _, err = office.types("art", "secrets set BANK", stdin="first-value")
    assert (status, err.replace(request_in(err), "<request>")) == (7, transcribed())
    request = request_in(err)
    shown = office.types("fay", f"approvals show {request}").out
    assert ("PUT /v1/secrets/BANK\n" in shown, "first-value" in shown) == (True, False)
    status, _, again = office.types("fay", f"approvals approve {request}")
    assert (status, again.replace(request, "<request>")) == (0, transcribed("<request>", "jwt:art"))
    assert office.types("art", f"approvals wait {request}")[::2] == (0, again)
    assert office.cluster.leader().request("GET", "/v1/secrets")["secrets"] == []
    assert office.types("art", "secrets set BANK", "v1", stdin="first-value").status == 0
    with office.begun("art", "secrets set BANK --wait", stdin="second-value") as waiting:
        assert office.types("fay", f"approvals approve {pending_request_id(waiting)}").status == 0
        assert ended(waiting)[::2] == (0, transcribed("{{ secrets.BANK }}"))
    status, _, err = office.types("amy", "secrets set BANK --urgent INC-813", stdin="third-value")
    assert (status, re.sub(r"rq-\d+", "<request>", err)) == (0, transcribed("1 of finance", "secrets.BANK"))


def test_an_approval_is_decided_by_two_of_its_approvers(office: Office) -> None:
    step = {"id": "boss", "type": "approval", "data": {"approvers": ["ann", "bob", "cy"], "needed": 2}}
    with office.cluster.client() as client:
        id = client.start({"language": 2, "nodes": [step]}).id
        eventually(lambda: client.get(id).status == "waiting", what="the approval")
        assert office.types("ann", "approvals list").out.startswith(f"{id}/boss\t")
        agree = f"approvals approve {id}/boss"
        assert office.types("eve", agree).status == 4
        assert office.types("ann", agree, "v0").err == transcribed()
        assert office.types("ann", agree, "v1").status == 4
        assert client.get(id).status == "waiting"
        assert office.types("bob", agree, "v2")[::2] == (0, f"{id}/boss: approved\n")
        assert client.wait(id, timeout_s=20).status == "completed"
