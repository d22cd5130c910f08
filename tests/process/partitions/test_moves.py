"""A tenant moves between partitions under load, also while leaders fail, and no work is lost or repeated."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.partitions import create_partition, move_tenant, partition_view, request
from tests.waiting import eventually

DELAY_S = 1.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """The voters run no steps, so killing one interrupts no write."""
    directory = tmp_path_factory.mktemp("moves")
    options, env = ("--load", "tests.process.partitions.gated_moves"), {"MOVE_GATES": str(directory)}
    with running_cluster(directory, voters=3, options=(*options, "--queues", "unused"), env=env) as cluster:
        cluster.add("w0", options=("--slots", "8", "--queues", "default"))
        cluster.wait_formed(voters=3, up=4)
        for name in ("eu", "us"):
            create_partition(cluster.nodes["w0"], name, voters=3)
        yield cluster


class Load:
    """Starts executions that write, wait and write again, and checks them afterwards."""

    def __init__(self, cluster, tenant):
        self.node, self.tenant, self.ledger = cluster.nodes["w0"], tenant, cluster.directory / f"{tenant}.txt"
        self.ids = {}
        self._numbers = itertools.count()

    def call(self, method, path, body=None):
        return request(self.node, method, path, body, tenant=self.tenant, timeout_s=90)

    def post(self, key):
        def write(id, seconds):
            data = {"path": str(self.ledger), "line": f"{key}/{id}", "seconds": seconds}
            return {"id": id, "type": "append", "data": data}

        nap = {"id": "nap", "type": "delay", "data": {"duration": f"{DELAY_S}s"}}
        edges = [{"source": "first", "target": "nap"}, {"source": "nap", "target": "last"}]
        workflow = {"language": 2, "nodes": [write("first", 0), nap, write("last", 0.4)], "edges": edges}
        return self.call("POST", "/v1/executions", {"workflow": workflow, "idempotency_key": key})

    def start(self, *, may_retry=False):
        key = f"k{next(self._numbers)}"
        status, view = self.post(key)
        while may_retry and status == 503:
            status, view = self.post(key)
        assert status in (200, 201, 202), view
        self.ids[key] = view["id"]

    @contextlib.contextmanager
    def running(self, *, may_retry=False):
        def work():
            while not stop.wait(0.2):
                self.start(may_retry=may_retry)

        stop, before = threading.Event(), len(self.ids)
        with ThreadPoolExecutor(1) as threads:
            result = threads.submit(work)
            try:
                eventually(lambda: result.done() or len(self.ids) > before + 7, timeout_s=60, what="load")
                yield
            finally:
                stop.set()
            result.result()

    def check(self, *, may_be_in_doubt=False):
        """A write can be in doubt if the leader of a working tenant has died just before dispatching it."""
        completed = []
        for key, id in self.ids.items():
            view = self.call("GET", f"/v1/executions/{id}?wait_s=60")[1]
            assert self.post(key)[1]["id"] == id
            if not (may_be_in_doubt and (view.get("error") or {}).get("code") == "outcome_unknown"):
                assert view.get("status") == "completed", view
                completed.append(key)
        lines = [line.split() for line in self.ledger.read_text().splitlines()]
        times = {name: float(at) for name, at in lines}
        assert len(times) == len(lines), "no write runs twice"
        assert {name.partition("/")[0] for name in times} <= self.ids.keys()
        assert min(times[f"{key}/last"] - times[f"{key}/first"] for key in completed) >= DELAY_S


@contextlib.contextmanager
def created(cluster, name):
    """Close a gate of gated_moves.py, or cause one of its faults, for the duration of the block."""
    path = cluster.directory / name
    path.with_suffix(".reached").unlink(missing_ok=True)
    path.touch()
    try:
        yield path
    finally:
        path.unlink(missing_ok=True)


def wait_for_gate(path):
    eventually(path.with_suffix(".reached").exists, timeout_s=90, what=f"the gate {path.name}")


@contextlib.contextmanager
def held_move(cluster, tenant, to, gate):
    """Start a move, and hold it at a gate for the duration of the block."""
    with created(cluster, gate) as path:
        status, view = request(cluster.nodes["w0"], "POST", f"/v1/tenants/{tenant}/move", {"to": to})
        assert status == 202, view
        wait_for_gate(path)
        yield


def status_of(cluster, tenant):
    return request(cluster.nodes["w0"], "GET", f"/v1/tenants/{tenant}")[1]


def ended(cluster, tenant):
    eventually(lambda: status_of(cluster, tenant).get("move", {}).get("ended_at"), timeout_s=120, every_s=0.2)
    view = status_of(cluster, tenant)
    return view["partition"], view["move"]["phase"]


def wait_healthy(cluster):
    for name in ("default", "eu", "us"):
        eventually(
            lambda name=name: partition_view(cluster.nodes["w0"], name).get("voters_live") == 3,
            timeout_s=90,
            every_s=0.2,
        )


def audited(cluster, partition, tenant):
    records = request(cluster.nodes["w0"], "GET", f"/v1/audit?partition={partition}&target={tenant}")[1]
    return {each["action"] for each in records.get("records", ())}


def test_a_tenant_moves_there_and_back_under_load_and_no_request_fails(cluster):
    node, load = cluster.nodes["w0"], Load(cluster, "shop")
    with load.running():
        views = [move_tenant(node, "shop", to) for to in ("eu", "us", "default")]
    load.check()
    assert [(each["epoch"], each["move"]["phase"]) for each in views] == [(n, "completed") for n in (1, 2, 3)]
    assert all(each["move"]["copied_bytes"] and each["move"]["pause_ms"] is not None for each in views)
    assert request(node, "GET", "/v1/tenants")[1]["tenants"] == []
    assert {"openTenant", "closeTenant", "releaseTenant", "purgeTenant"} <= audited(cluster, "eu", "shop")
    assert {"moveTenant", "recordMove"} <= audited(cluster, "default", "shop")


def test_the_graphql_list_of_tenants_resumes_after_each_cursor(cluster):
    node, names = cluster.nodes["w0"], ["page-a", "page-b", "page-c"]
    query = "query ($after: String) { tenants(first: 2, after: $after) { edges { cursor node { tenant } } } }"

    def page(after):
        _, body = request(node, "POST", "/v1/graphql", {"query": query, "variables": {"after": after}})
        return body["data"]["tenants"]["edges"]

    for name in names:
        move_tenant(node, name, "eu")
    first = page(None)
    pages = [first, *(page(edge["cursor"]) for edge in first)]
    for name in names:
        move_tenant(node, name, "default")
    assert [[edge["node"]["tenant"] for edge in each] for each in pages] == [names[:2], names[1:], names[2:]]


def test_a_running_move_excludes_other_changes_and_can_be_abandoned(cluster):
    node, load = cluster.nodes["w0"], Load(cluster, "store")
    assert request(node, "POST", "/v1/tenants/store/move", {"to": "nowhere"})[0] == 404
    assert request(node, "POST", "/v1/tenants/default/move", {"to": "eu"})[0] == 409
    assert request(node, "POST", "/v1/tenants/store/move", {"to": "default"})[0] == 200
    assert request(node, "DELETE", "/v1/tenants/store/move")[0] == 409
    with load.running():
        with held_move(cluster, "store", "eu", "copied"):
            [listed] = request(node, "GET", "/v1/tenants")[1]["tenants"]
            assert (listed["tenant"], listed["move"]["phase"]) == ("store", "copying")
            assert request(node, "POST", "/v1/tenants/store/move", {"to": "eu"})[0] == 202
            assert request(node, "POST", "/v1/tenants/store/move", {"to": "us"})[0] == 409
            assert request(node, "POST", "/v1/tenants/store/recover")[0] == 409
            assert request(node, "DELETE", "/v1/cluster/partitions/eu")[0] == 409
            assert request(node, "DELETE", "/v1/tenants/store/move")[1]["move"]["phase"] == "abandoning"
        assert ended(cluster, "store") == ("default", "abandoned")
        move_tenant(node, "store", "eu")
    load.check()


@pytest.mark.parametrize("victim", ["eu", "us"])
def test_a_move_from_eu_to_us_survives_the_death_of_a_leader_in_each_phase(cluster, victim):
    node, tenant = cluster.nodes["w0"], f"survivor-{victim}"
    move_tenant(node, tenant, "eu")
    load, gates = Load(cluster, tenant), ("copied", "closed", "opened", "released", "delivered")
    with load.running(may_retry=True), contextlib.ExitStack() as stack:
        paths = [stack.enter_context(created(cluster, gate)) for gate in gates]
        assert request(node, "POST", f"/v1/tenants/{tenant}/move", {"to": "us"})[0] == 202
        for path in paths:
            wait_for_gate(path)
            leader_id = eventually(lambda: partition_view(node, victim).get("leader_id"), timeout_s=60)
            leader = cluster.nodes[cluster.name_of(leader_id)]
            leader.kill()
            path.unlink()
            leader.start()
            wait_healthy(cluster)
        assert ended(cluster, tenant) == ("us", "completed")
    load.check(may_be_in_doubt=True)


def test_a_move_continues_while_default_has_no_quorum(cluster):
    node, load = cluster.nodes["w0"], Load(cluster, "alone")
    move_tenant(node, "alone", "eu")
    with load.running():
        with contextlib.ExitStack() as outage:
            with held_move(cluster, "alone", "us", "begun"):
                outage.enter_context(created(cluster, "no-quorum"))
                eventually(lambda: not request(node, "GET", "/v1/status")[1].get("ready"), timeout_s=60)
                purged = outage.enter_context(created(cluster, "purged"))
            wait_for_gate(purged)
            for each in cluster.alive():
                assert request(each, "GET", f"/v1/executions/{load.ids['k0']}", tenant="alone")[0] == 200
        assert ended(cluster, "alone") == ("us", "completed")
    load.check()
    wait_healthy(cluster)


def test_a_move_is_abandoned_if_the_disk_of_the_target_fills_up(cluster):
    node, load = cluster.nodes["w0"], Load(cluster, "large")
    move_tenant(node, "neighbour", "us")

    def has_space():
        """Request a move that is always refused. The target's disk is checked first."""
        request(node, "PUT", "/v1/kv/key", {"value": 1}, tenant="neighbour")  # A flush measures the disk.
        return request(node, "POST", "/v1/tenants/default/move", {"to": "us"})[1]["detail"].count("disk") == 0

    with load.running():
        with contextlib.ExitStack() as full:
            with held_move(cluster, "large", "us", "begun"):
                full.enter_context(created(cluster, "full"))
                eventually(lambda: not has_space(), timeout_s=60, every_s=0.2)
            assert ended(cluster, "large") == ("default", "abandoned")
            assert "disk" in status_of(cluster, "large")["move"]["error"]
            eventually(lambda: "purgeTenant" in audited(cluster, "us", "large"), timeout_s=60, every_s=0.2)
        eventually(has_space, timeout_s=60, every_s=0.2)
        move_tenant(node, "large", "us")
    load.check()


def test_a_tenant_is_recovered_at_the_source_and_the_returning_target_runs_nothing(cluster):
    node, load = cluster.nodes["w0"], Load(cluster, "lost")
    create_partition(node, "doomed", voters=3)
    leader = cluster.name_of(partition_view(node, "default")["leader_id"])
    others = [each for name, each in cluster.nodes.items() if name not in (leader, "w0")]
    logs = [next(each.data_dir.glob("partitions/doomed.*/raft")) for each in others]

    def lose_target():
        for each, log in zip(others, logs, strict=True):
            each.kill()
            log.rename(log.with_name("lost"))
            each.start()
            cluster.wait_formed(voters=3, up=4)

    with load.running(may_retry=True):
        with held_move(cluster, "lost", "doomed", "opened"):
            assert status_of(cluster, "lost")["move"]["phase"] == "paused"
            lose_target()
            assert request(node, "POST", "/v1/tenants/other/move", {"to": "doomed"})[0] == 409
            assert request(node, "POST", "/v1/tenants/lost/recover")[0] == 200
        assert ended(cluster, "lost") == ("default", "recovered")
    for log in logs:
        log.with_name("lost").rename(log)
    eventually(
        lambda: (
            partition_view(node, "doomed").get("executions_without_next_step") is not None
            and partition_view(node, "doomed").get("executions_live") == 0
        ),
        timeout_s=120,
        every_s=0.5,
        what="the target has deleted its copy",
    )
    load.check()
    assert "discardTenant" in audited(cluster, "doomed", "lost")
    assert request(node, "DELETE", "/v1/cluster/partitions/doomed")[0] == 204


def test_a_new_partition_accepts_a_tenant_only_once_it_has_its_voters(cluster):
    node = cluster.nodes["w0"]
    node.request("POST", "/v1/cluster/partitions", {"name": "new"})
    eventually(
        lambda: request(node, "POST", "/v1/tenants/early/move", {"to": "new"})[0] != 409,
        timeout_s=90,
        every_s=0.2,
    )
    assert partition_view(node, "new")["voters"] == 3
    assert ended(cluster, "early") == ("new", "completed")
