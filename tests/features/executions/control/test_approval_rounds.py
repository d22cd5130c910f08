"""The CLI, signed links and `validate` protect the rounds of an approval in a loop."""

from __future__ import annotations

import json
import shlex
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest

from node.features.debugging.replay.requests.services import ReplaySignedLinks
from node.language import codec
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.values.signed_links import LinkClaims, link_signer_for
from tests.scenario.language_v2.test_execution import edges, node
from tests.support.nodes.embedded_node import Tenant
from tests.waiting import eventually
from thaiyyal import ApiError

YES = '{"approved": true}'


def refunds(**approval: Any) -> dict[str, Any]:
    """Return a loop over three refunds. The step `outside` and each iteration create a link to the approval."""
    link = "link('approval:boss')"
    steps = [
        node("outside", "expression", expression=link),
        node("loop", "for_each", items=[10, 9000, 20], max_concurrency=1),
        node("boss", "approval", **approval),
        node("inside", "expression", expression=link),
    ]
    return {"language": 2, "nodes": steps, "edges": edges("outside>loop", "loop.item>inside", "inside>boss")}


def reason_at(tenant: Tenant, id: str, index: int) -> Any:
    """Wait until this round of the approval waits, and return its entry in `why`."""

    def reason() -> Any:
        reasons = tenant.request("GET", f"/v1/executions/{id}/why")["reasons"]
        return next((each for each in reasons if (each["code"], each["path"]) == ("signal", [index])), None)

    return eventually(reason, what="the round waits")


def test_a_repeated_command_does_not_approve_the_next_item(tenant: Tenant) -> None:
    with tenant.client() as client:
        id = client.start(refunds()).id
        reason_at(tenant, id, 0)
        without_path = ("executions", "signal", id, "approval:boss", "--payload", YES)
        assert tenant.cli(*without_path).returncode == 0
        suggested = shlex.split(reason_at(tenant, id, 1)["to_change"])[1:]
        assert tenant.cli(*without_path).returncode != 0
        assert tenant.cli("approvals", "approve", f"{id}/boss").returncode != 0
        assert tenant.cli(*suggested).returncode == 0
        reason_at(tenant, id, 2)
        assert tenant.cli(*suggested).returncode != 0
        assert client.approvals.details(f"{id}/boss@2").status == "waiting"


def post(tenant: Tenant, link: str, **decision: Any) -> int:
    body, headers = json.dumps(decision).encode(), {"Content-Type": "application/json"}
    try:
        with urlopen(Request(tenant.address + urlsplit(link).path, body, headers), timeout=30) as response:
            return int(response.status)
    except HTTPError as error:
        with error:
            return error.code


def test_identical_requests_to_the_links_of_two_iterations_both_count(tenant: Tenant) -> None:
    steps = [
        node("loop", "for_each", items=[1, 2], max_concurrency=1),
        node("inside", "expression", expression="link('paid')"),
        node("wait", "wait_signal", name="paid"),
    ]
    with tenant.client() as client:
        id = client.start(
            {"language": 2, "nodes": steps, "edges": edges("loop.item>inside", "inside>wait")}
        ).id
        for index in range(2):
            reason_at(tenant, id, index)
            link = str(client.at(id, path=[index], step="inside").step_values.result)
            assert [post(tenant, link, status="paid") for _ in range(2)] == [200, 200]
        assert client.wait(id, timeout_s=20).status == "completed"


def test_a_link_to_a_plain_approval_decides_only_its_own_item(tenant: Tenant) -> None:
    with tenant.client() as client:
        id = client.start(refunds()).id

        def link(index: int) -> str:
            reason_at(tenant, id, index)
            return str(client.at(id, path=[index], step="inside").step_values.result)

        first = link(0)
        assert post(tenant, first, approved=True) == 200
        second = link(1)
        assert post(tenant, first, approved=True, comment="again") == 410
        assert post(tenant, client.get(id).node_results["outside"], approved=True) == 403
        assert post(tenant, second, approved=True) == 200
        reason_at(tenant, id, 2)


@pytest.mark.parametrize("more", [{}, {"require_path": False}, {"require_path": True}])
def test_a_repeated_request_does_not_approve_the_next_item(tenant: Tenant, more: dict[str, bool]) -> None:
    with tenant.client() as client:
        id = client.start(refunds()).id
        url, body = f"/v1/executions/{id}/signals/approval:boss", {"payload": {"approved": True}, **more}
        reason_at(tenant, id, 0)
        tenant.request("POST", url, body)
        reason_at(tenant, id, 1)
        with pytest.raises(HTTPError) as over_http:
            tenant.request("POST", url, body)
        assert over_http.value.code == 409
        with pytest.raises(ApiError) as refused:
            client.signal(id, "approval:boss", {"approved": True})
        assert refused.value.code == "path_required"
        assert client.approvals.details(f"{id}/boss@1").status == "waiting"


@pytest.mark.parametrize("bound", [LinkClaims(), LinkClaims(round=("boss", (1,)))], ids=["0.22.0", "current"])
def test_a_replay_returns_the_recorded_link_of_a_round(bound: LinkClaims) -> None:
    recorded = link_signer_for(b"key", "https://flows.example.org", "e1").url("approval:boss", bound)
    plan = compile_plan(load(refunds()))
    step = next(each.index for each in plan.steps if each.id == "inside")
    assert (
        ReplaySignedLinks("e1", lambda: [codec.encode(recorded)]).of(plan, step, (1,))("approval:boss")
        == recorded
    )
