"""Tests the responses and errors of /v1/cluster, including interrupted backups."""

from __future__ import annotations

import json
from typing import Any
from unittest.mock import AsyncMock

import aiohttp
import jsonschema
import pytest
from msgspec.structs import replace

from node.errors import Unavailable
from node.identity.sites import Site
from tests.support.nodes.api_cluster import leader as leader
from tests.support.nodes.api_cluster import members_of, override_member, serve_member, settled
from tests.support.nodes.api_cluster import rig as rig
from tests.support.nodes.api_server import Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.cluster_rig import Rig
from tests.waiting import until

pytestmark = pytest.mark.shard("membership")


async def call(served: Served, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    async with served.http.request(method, path, json=body) as response:
        content = await response.read()
        return response.status, json.loads(content) if content else None


async def test_the_cluster_status_includes_the_clock_of_the_responding_node(
    leader: Served,
) -> None:
    status, answer = await call(leader, "GET", "/v1/cluster")
    assert status == 200
    assert (answer["leader_id"], answer["losses_survived"], answer["members"]) == ("n1", 1, 4)
    assert answer["answered_by"] == "n1"
    assert answer["time"].startswith("20")


async def test_members_come_leader_first_and_workers_last(leader: Served) -> None:
    await call(leader, "POST", "/v1/cluster/leadership", {"to": "n3"})
    override_member(leader, "n3", joined_at=1_800_000_000.0)
    _, answer = await call(leader, "GET", "/v1/cluster/members")
    assert [member["id"] for member in answer["members"]] == ["n3", "n1", "n2", "w4aa"]
    assert answer["members"][0]["joined_at"] == "2027-01-15T08:00:00.000Z"


async def test_a_drain_can_be_started_and_cancelled(leader: Served) -> None:
    for body, draining in ((None, True), ({"on": False}, False), ({"on": True}, True), ({}, True)):
        status, answer = await call(leader, "POST", "/v1/cluster/members/n2/drain", body)
        assert (status, answer["draining"]) == (202, draining)
    status, answer = await call(leader, "POST", "/v1/cluster/members/n2.test%3A7411/drain")
    assert (status, answer["id"]) == (202, "n2")


async def test_a_drain_may_have_a_deadline_of_up_to_a_day(leader: Served) -> None:
    status, answer = await call(leader, "POST", "/v1/cluster/members/n2/drain", {"within_s": 25})
    assert (status, answer["draining"], answer["gone_by"][-1]) == (202, True, "Z")
    for body in ({"within_s": -1}, {"within_s": 86_401}, {"within_s": 5, "on": False}):
        status, problem = await call(leader, "POST", "/v1/cluster/members/n2/drain", body)
        assert (status, "within_s" in str(problem)) == (400, True)


async def test_a_node_can_be_paused_and_resumed(leader: Served) -> None:
    body = {"by": "ann", "reason": "look"}
    status, answer = await call(leader, "POST", "/v1/cluster/members/n2/pause", body)
    assert (status, answer["paused"], answer["paused_by"], answer["paused_reason"]) == (
        202,
        True,
        "anonymous",  # The node records the authenticated caller, not the claimed name.
        "look",
    )
    assert answer["claimed_by"] == "ann"
    assert answer["paused_since"].endswith("Z")
    status, answer = await call(leader, "POST", "/v1/cluster/members/n2/pause", {"on": False})
    assert (status, answer["paused"], answer["paused_since"]) == (202, False, None)


async def test_an_ambiguous_prefix_and_an_unknown_name_are_rejected(leader: Served) -> None:
    status, answer = await call(leader, "POST", "/v1/cluster/members/n/drain")
    assert (status, answer["code"]) == (400, "request_invalid")
    status, answer = await call(leader, "POST", "/v1/cluster/members/x/drain")
    assert (status, answer["code"]) == (404, "not_found")
    assert "/v1/cluster/members" in answer["what_to_do"]
    status, answer = await call(leader, "DELETE", "/v1/cluster/tokens/x")
    assert (status, answer["code"]) == (404, "not_found")
    assert "/v1/cluster/tokens" in answer["what_to_do"]
    status, answer = await call(leader, "POST", f"/v1/cluster/members/{'x' * 301}/drain")
    assert (status, answer["code"]) == (400, "invalid_value")
    assert leader.admin.calls.count("drain") == 2


async def test_a_live_node_is_removed_by_force_only(leader: Served) -> None:
    status, answer = await call(leader, "DELETE", "/v1/cluster/members/w4")
    assert (status, answer["code"]) == (409, "conflict")
    assert answer["what_to_do"] == "", "the detail says it"
    status, answer = await call(leader, "DELETE", "/v1/cluster/members/w4?force=maybe")
    assert (status, answer["code"]) == (400, "invalid_query")
    assert (await call(leader, "DELETE", "/v1/cluster/members/w4?force=1"))[0] == 204
    assert "w4aa" not in members_of(leader)


@pytest.mark.parametrize("how", ["force", "revoke"])
async def test_the_removal_of_a_voter_needs_consent(leader: Served, how: str) -> None:
    status, answer = await call(leader, "DELETE", f"/v1/cluster/members/n2?{how}=1")
    assert (status, answer["code"], "n2" in members_of(leader)) == (409, "consent_required", True)
    assert (await call(leader, "DELETE", f"/v1/cluster/members/n2?{how}=1&reduce_fault_tolerance=1"))[
        0
    ] == 204


async def test_a_node_is_revoked_and_keys_are_replaced(leader: Served) -> None:
    assert (await call(leader, "DELETE", "/v1/cluster/members/w4?revoke=1"))[0] == 204
    assert (leader.admin.calls, "w4aa" in members_of(leader)) == (["revoke"], False)
    leader.admin.replace_trust = AsyncMock(return_value="n3 lacks the new CA")
    async with leader.http.post("/v1/cluster/trust", json={"replace": "ca"}) as response:
        assert (response.status, await response.json()) == (202, {"trust": "n3 lacks the new CA"})
    async with leader.http.post("/v1/cluster/trust", json={"replace": "everything"}) as response:
        assert response.status == 400
    leader.admin.replace_trust.assert_awaited_once_with("ca", finish=False)


async def test_leave_applies_to_the_node_that_receives_the_request(tenant: Tenant, rig: Rig) -> None:
    async with serve_member(tenant, rig, "n2") as second:
        status, answer = await call(second, "POST", "/v1/cluster/leave")
        assert (status, answer["code"]) == (409, "consent_required")
        status, answer = await call(
            second, "POST", "/v1/cluster/leave", {answer["problems"][0]["path"]: True}
        )
    assert (status, answer) == (202, {"leaving": "n2"})
    assert await until(lambda: [name for name, node in rig.nodes.items() if node.left]) == ["n2"]


async def test_leadership_moves_to_the_named_voter_or_to_any_other(leader: Served) -> None:
    assert await call(leader, "POST", "/v1/cluster/leadership", {"to": "n3"}) == (200, {"leader_id": "n3"})
    await settled(leader)
    status, answer = await call(leader, "POST", "/v1/cluster/leadership")
    assert (status, answer) in ((200, {"leader_id": "n1"}), (200, {"leader_id": "n2"}))
    status, answer = await call(leader, "POST", "/v1/cluster/leadership", {"to": "w4aa"})
    assert (status, answer["code"]) == (409, "conflict")


async def test_leadership_stays_if_the_header_names_an_unknown_partition(leader: Served) -> None:
    async with leader.http.post("/v1/cluster/leadership", headers={"X-Thaiyyal-Partition": "eu"}) as response:
        assert response.status == 404


async def test_a_tokens_text_is_shown_once(served: Served) -> None:
    status, made = await call(
        served, "POST", "/v1/cluster/tokens", {"role": "worker", "ttl_s": 60, "uses": 3, "note": "rack 4"}
    )
    assert status == 201
    assert made["text"].startswith("tnj1-")
    _, listed = await call(served, "GET", "/v1/cluster/tokens")
    assert listed["tokens"] == [{name: made[name] for name in made if name != "text"}]
    assert (made["role"], made["uses_left"], made["note"]) == ("worker", 3, "rack 4")
    assert (await call(served, "DELETE", f"/v1/cluster/tokens/{made['id']}"))[0] == 204
    assert (await call(served, "DELETE", f"/v1/cluster/tokens/{made['id']}"))[0] == 404
    assert (await call(served, "GET", "/v1/cluster/tokens"))[1] == {"tokens": []}


@pytest.mark.parametrize(
    ("path", "body", "code"),
    [
        ("/v1/cluster/tokens", {"role": "boss"}, "invalid_value"),
        ("/v1/cluster/tokens", {"ttl_s": 0.5}, "invalid_value"),
        ("/v1/cluster/tokens", {"ttl_s": 367 * 86400}, "invalid_value"),
        ("/v1/cluster/tokens", {"uses": 0}, "invalid_value"),
        ("/v1/cluster/tokens", {"uses": 100_001}, "invalid_value"),
        ("/v1/cluster/tokens", {"note": "x" * 201}, "invalid_value"),
        ("/v1/cluster/tokens", {"rôle": "any"}, "unknown_field"),
        ("/v1/cluster/leadership", {"to": ""}, "invalid_value"),
        ("/v1/cluster/leadership", {"to": 3}, "wrong_type"),
        ("/v1/cluster/members/n1/drain", {"on": "yes"}, "wrong_type"),
    ],
)
async def test_invalid_bodies_are_rejected_before_any_admin_call(
    served: Served, path: str, body: Any, code: str
) -> None:
    status, answer = await call(served, "POST", path, body)
    assert (status, answer["code"]) == (400, code)
    assert served.admin.calls == []


async def test_another_origins_page_cannot_make_a_token(served: Served) -> None:
    headers = {"Origin": "http://evil.example"}
    async with served.http.post("/v1/cluster/tokens", json={}, headers=headers) as response:
        assert response.status == 403
    assert served.admin.calls == []


async def test_without_a_leader_every_route_is_503_with_retry_after(served: Served) -> None:
    served.admin.fail_with = Unavailable("the cluster has had no leader for 10 s")
    for method, path in (
        ("GET", "/v1/cluster"),
        ("GET", "/v1/cluster/members"),
        ("POST", "/v1/cluster/tokens"),
        ("GET", "/v1/cluster/backup"),
    ):
        async with served.http.request(method, path) as response:
            assert (response.status, response.headers["Retry-After"]) == (503, "1")
            assert (await response.json(content_type=None))["code"] == "unavailable"


# --- backup -----------------------------------------------------------------------------------------------


async def test_a_backup_is_streamed_whole(served: Served) -> None:
    served.admin.backup_parts = [b"head", b"", b"body" * 1000, b"tail"]
    async with served.http.get("/v1/cluster/backup") as response:
        assert response.content_type == "application/octet-stream"
        assert await response.read() == b"head" + b"body" * 1000 + b"tail"
    assert await until(lambda: served.admin.backups_closed) == 1


async def test_a_backup_that_fails_half_way_is_cut_off_and_never_looks_whole(served: Served) -> None:
    served.admin.backup_parts = [b"head", Unavailable("the leader has gone")]
    async with served.http.get("/v1/cluster/backup") as response:
        assert response.status == 200
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()
    assert await until(lambda: served.admin.backups_closed) == 1


async def test_a_backup_that_cannot_start_returns_an_error(served: Served) -> None:
    served.admin.backup_parts = [Unavailable("no leader")]
    status, answer = await call(served, "GET", "/v1/cluster/backup")
    assert (status, answer["code"]) == (503, "unavailable")


async def test_head_of_a_backup_reads_nothing(served: Served) -> None:
    async with served.http.head("/v1/cluster/backup") as response:
        assert response.status == 200
    assert served.admin.calls == []


async def test_backups_over_the_limit_are_rejected_until_one_ends(tenant: Tenant) -> None:
    async with serve(tenant) as served:
        served.admin.backup_parts = [b"x" * 1_000_000] * 40  # more than the network buffers hold
        slow = await served.http.get("/v1/cluster/backup")
        status, answer = await call(served, "GET", "/v1/cluster/backup")
        assert (status, answer["limit"]) == (429, "backups_max")
        slow.close()
        await until(lambda: served.admin.backups_closed)
        served.admin.backup_parts = [Unavailable("no leader")]
        assert (await call(served, "GET", "/v1/cluster/backup"))[0] == 503
        served.admin.backup_parts = [b"all"]
        async with served.http.get("/v1/cluster/backup") as response:
            assert await response.read() == b"all"


# --- OpenAPI document ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("method", "template", "path"),
    [
        ("get", "/v1/cluster", "/v1/cluster"),
        ("get", "/v1/cluster/members", "/v1/cluster/members"),
        ("post", "/v1/cluster/members/{id}/drain", "/v1/cluster/members/w4aa/drain"),
        ("post", "/v1/cluster/members/{id}/pause", "/v1/cluster/members/w4aa/pause"),
        ("delete", "/v1/cluster/members/{id}", "/v1/cluster/members/n1"),
        ("post", "/v1/cluster/leave", "/v1/cluster/leave"),
        ("post", "/v1/cluster/leadership", "/v1/cluster/leadership"),
        ("post", "/v1/cluster/tokens", "/v1/cluster/tokens"),
        ("get", "/v1/cluster/tokens", "/v1/cluster/tokens"),
    ],
)
async def test_responses_match_their_schemas(leader: Served, method: str, template: str, path: str) -> None:
    witness = replace(
        members_of(leader)["w4aa"], labels=Site("eu", True, "us").labels()
    )  # It has every field.
    leader.admin.drain = leader.admin.pause = AsyncMock(return_value=witness)
    override_member(leader, "w4aa", labels=witness.labels)
    await call(leader, "POST", "/v1/cluster/tokens")
    document = (await call(leader, "GET", "/v1/openapi.json"))[1]
    async with leader.http.request(method, path) as response:
        described = document["paths"][template][method]["responses"][str(response.status)]
        schema = described["content"][response.content_type]["schema"]
        content = json.loads(await response.read())
    resolved = {**schema, "components": document["components"]}
    jsonschema.validate(content, resolved)
    if response.status < 400:
        known = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]["properties"]
        assert set(content) == set(known)
