"""Tests partitions on 3, 2 and 1 nodes in three distant regions: placement, residency, failover, drains and drills.

The tests share one cluster, and run in order.
"""

import asyncio
import http.client
import json
import os
import socket
from collections import Counter
from types import SimpleNamespace
from urllib.parse import urlsplit

import aiohttp
import pytest

from node.identity.master_keys import new_key_text
from tests.support.nodes.partitions import request
from tests.support.rigs.regions_rig import regions
from tests.waiting import eventually
from thaiyyal.client import SyncClient

MARKER = "marker_7f3a9c"
CONTROL = "control_51be02"
"""A value of a tenant without residency, which shows that the search of disks and frames works."""


def workflow(type, **data):
    return {"language": 2, "nodes": [{"id": "s", "type": type, "data": data}], "edges": []}


@pytest.fixture(scope="module")
def rig(tmp_path_factory):
    key = tmp_path_factory.mktemp("key") / "master.key"
    key.touch(0o600)
    key.write_text(new_key_text(os.urandom(32)))
    steps = ("--slots", "1", "--load", "tests.process.partitions.residency_steps")
    home_after = ("--home-after", "5")  # Every node needs it, because only the leader's value applies.
    with regions(
        tmp_path_factory.mktemp("regions"),
        round_trips_ms=(80.0, 80.0, 80.0),
        witness=False,
        options=(*home_after, "--master-key-file", str(key)),
        step_options=steps,
    ) as rig:
        rig.join("eu-west", *home_after)
        eventually(lambda: rig.nodes.view()["members_up"] == 6, timeout_s=30)
        for body in (
            {"name": "eu", "within": ["eu-west"]},
            {"name": "us", "home": "us-east", "survive": "region"},
        ):
            assert call(rig, "POST", "/v1/cluster/partitions", body)[0] == 201
        wait_for_voters(rig, "eu", {"eu-west": 3})
        wait_for_voters(rig, "us", {"us-east": 2, "eu-west": 2, "ap-south": 1})
        yield rig


def call(rig, method, path, body=None, *, node=None, **options):
    address = SimpleNamespace(address=(node or rig.node("eu-west")).api)
    return request(address, method, path, body, headers={"Authorization": f"Bearer {rig.token}"}, **options)


def voters(rig, partition):
    members = call(rig, "GET", "/v1/cluster/members", partition=partition)[1].get("members", ())
    return [each for each in members if each["vote"] in ("leader", "voter") and each["status"] == "up"]


def wait_for_voters(rig, partition, wanted):
    eventually(
        lambda: Counter(v["region"] for v in voters(rig, partition)) == wanted, timeout_s=90, every_s=0.3
    )


def leader_region(rig, partition):
    return next((each["region"] for each in voters(rig, partition) if each["vote"] == "leader"), None)


def move(rig, tenant, to):
    call(rig, "POST", f"/v1/tenants/{tenant}/move", {"to": to})

    def has_moved():
        view = call(rig, "GET", f"/v1/tenants/{tenant}")[1]
        return view["partition"] == to and view["move"]["ended_at"]

    eventually(has_moved, timeout_s=60, every_s=0.2)


def client(rig, node, tenant):
    return SyncClient(node.api, token=rig.token, tenant=tenant)


def outside(rig):
    return [node for node in rig.nodes.all if node.region != "eu-west"]


def files_with(node, text):
    files = [*node.directory.rglob("*"), node.log_path, node.tasks_path.with_suffix(".frames")]
    return [path for path in files if path.is_file() and text.encode() in path.read_bytes()]


def first_response(rig, node, path):
    """Send only the head of a request that waits for `100 Continue`, and return the status line and the problem."""
    url = urlsplit(node.api)
    with socket.create_connection((url.hostname, url.port), timeout=30) as connection:
        connection.sendall(
            f"POST {path} HTTP/1.1\r\nHost: {url.netloc}\r\nAuthorization: Bearer {rig.token}\r\n"
            "X-Thaiyyal-Tenant: shop\r\nContent-Type: application/json\r\nContent-Length: 10\r\n"
            "Expect: 100-continue\r\n\r\n".encode()
        )
        assert connection.recv(12, socket.MSG_PEEK) != b"HTTP/1.1 100"
        response = http.client.HTTPResponse(connection)
        response.begin()
        return response.status, json.loads(response.read())


def test_a_partition_is_refused_if_its_region_has_too_few_nodes(rig):
    assert call(rig, "POST", "/v1/cluster/partitions", {"name": "x", "home": "us-east"})[0] == 409
    assert call(rig, "POST", "/v1/cluster/partitions", {"name": "x", "within": ["eu-wets"]})[0] == 400
    move(rig, "shop", "eu")
    move(rig, "bank", "us")


@pytest.mark.parametrize("path", ["/v1/executions", "/v1/graphql", "/v1/hooks/shop/orders/key"])
def test_a_node_elsewhere_refuses_before_the_body_and_names_the_region(rig, path):
    status, problem = first_response(rig, rig.node("us-east"), path)
    assert (status, problem["code"], problem["elsewhere"]["region"]) == (421, "outside_region", "eu-west")
    assert set(problem["elsewhere"]["addresses"]) == {node.api for node in rig.nodes.in_region("eu-west")}


def test_a_websocket_elsewhere_is_closed_before_its_first_operation(rig):
    async def close_code():
        url, login = rig.node("us-east").api + "/v1/graphql", f"Bearer {rig.token}"
        async with (
            aiohttp.ClientSession() as session,
            session.ws_connect(url, protocols=["graphql-transport-ws"]) as websocket,
        ):
            payload = {"Authorization": login, "X-Thaiyyal-Tenant": "shop"}
            await websocket.send_json({"type": "connection_init", "payload": payload})
            return (await websocket.receive()).data

    assert asyncio.run(close_code()) == 4421


def test_a_node_that_has_no_directory_yet_does_not_read_the_body(rig):
    node = rig.node("ap-south")
    node.kill()
    (node.data_dir / "partitions" / "directory").unlink()
    node.launch()

    def status():
        try:
            return first_response(rig, node, "/v1/hooks/shop/orders/key")[0]
        except ConnectionError:
            return None

    assert eventually(status, timeout_s=60, every_s=0.01) in (421, 503)
    rig.heal()


def test_no_value_of_the_tenant_reaches_another_region(rig, monkeypatch):
    far = rig.node("us-east")
    with client(rig, far, "shop") as shop, client(rig, far, "bank") as bank:
        bank.run(workflow("repeats", text=CONTROL))
        for _ in range(6):  # enough to use every worker
            done = shop.run(workflow("repeats", text=MARKER, times=100_000), inputs={"order": MARKER})
            assert done.status == "completed"
        assert list(shop.events(done.id))
        eventually(lambda: MARKER in repr(shop.logs(done.id)), timeout_s=30)
        shop.kv.put("key", MARKER)
    tenant = {"tenant": "shop"}
    assert call(rig, "PUT", f"/v1/secrets/{MARKER}", {"value": MARKER}, **tenant)[0] < 300
    definition = {"id": "orders", "workflow": workflow("repeats", text=MARKER)}
    assert call(rig, "POST", "/v1/workflows", definition, **tenant)[0] < 300
    url = call(rig, "PUT", "/v1/webhooks/orders", {"workflow": "orders"}, **tenant)[1]["url"]
    assert url.startswith(rig.node("eu-west").api)
    assert request(SimpleNamespace(address=url), "POST", "", {"order": MARKER})[0] == 202
    # Refused calls are audited, and their paths have the tenant's data.
    assert call(rig, "PUT", f"/v1/kv/{MARKER}", {"value": MARKER}, node=far, **tenant)[0] == 421
    for node in (far, rig.node("eu-west")):
        stranger = {"Authorization": "Bearer tna1-wrong"}
        address = SimpleNamespace(address=node.api)
        assert request(address, "GET", f"/v1/kv/{MARKER}", headers=stranger, **tenant)[0] == 401
    monkeypatch.setenv("THAIYYAL_TENANT", "shop")
    assert rig.command(far, "kv", "set", "by-cli", MARKER).returncode == 0
    assert call(rig, "GET", "/v1/kv/by-cli", **tenant)[0] == 200
    eventually(lambda: files_with(far, "unauthenticated"), timeout_s=30, every_s=0.5)
    assert {path.suffix == ".frames" for path in files_with(rig.node("ap-south"), CONTROL)} == {True, False}
    assert all(files_with(node, MARKER) for node in rig.nodes.in_region("eu-west"))
    for node in outside(rig):
        assert not files_with(node, MARKER)
        assert not list(node.data_dir.glob("partitions/eu.*"))


def test_a_region_drain_moves_the_leaders_and_must_not_stop_a_partition(rig):
    status, problem = call(rig, "POST", "/v1/regions/eu-west/drain")
    assert (status, "partition eu" in problem["detail"]) == (409, True)
    eventually(lambda: leader_region(rig, "us") == "us-east", timeout_s=60, every_s=0.3)
    eventually(
        lambda: call(rig, "POST", "/v1/regions/us-east/drain")[1]["drained"], timeout_s=60, every_s=0.3
    )
    assert leader_region(rig, "us") != "us-east"
    call(rig, "POST", "/v1/regions/us-east/drain", {"on": False})
    eventually(lambda: leader_region(rig, "us") == "us-east", timeout_s=60, every_s=0.3)


def test_a_drill_waits_for_a_write_of_the_partition_that_the_region_leads(rig, tmp_path):
    def drill():
        return call(rig, "GET", "/v1/regions")[1]["drills"][0]

    with client(rig, rig.node("eu-west"), "bank") as bank:
        paying = bank.start(workflow("pays", seconds=3, file=str(tmp_path / "paid")))
        eventually((tmp_path / "paid").exists, timeout_s=30)
        assert call(rig, "POST", "/v1/regions/us-east/drill", {"for_s": 60})[0] == 202
        eventually(lambda: drill()["phase"] == "silent", timeout_s=60, every_s=0.3)
        assert bank.wait(paying.id, timeout_s=30).status == "completed"
        assert bank.run(workflow("pays", seconds=0, file=str(tmp_path / "again"))).status == "completed"
    assert leader_region(rig, "us") != "us-east"
    call(rig, "DELETE", "/v1/regions/us-east/drill")
    eventually(lambda: drill()["phase"] == "ended", timeout_s=60, every_s=0.3)
    assert drill()["outcome"] == "stopped"


def test_the_partition_fails_over_without_losing_work_and_returns_home(rig):
    eventually(lambda: leader_region(rig, "us") == "us-east", timeout_s=60, every_s=0.3)
    with client(rig, rig.node("us-east"), "bank") as bank:
        ids = [bank.start(workflow("repeats", text="x")).id for _ in range(5)]
    rig.lose("us-east")
    with client(rig, rig.node("eu-west"), "bank") as bank:
        assert {bank.wait(id, timeout_s=60).status for id in ids} == {"completed"}
    rig.heal()
    eventually(lambda: leader_region(rig, "us") == "us-east", timeout_s=60, every_s=0.3)


def test_the_tenant_works_on_every_node_while_its_region_is_cut_off(rig):
    rig.cut("eu-west")
    for node in rig.nodes.in_region("eu-west"):
        with client(rig, node, "shop") as shop:
            assert shop.run(workflow("repeats", text="x")).status == "completed"
    rig.heal()
