"""Tests drills and drains on five nodes in three regions, under a load of writes that are never retried.

Each node has its own host. The tests share one cluster and run in order.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.rigs.regions_rig import Node, Rig, regions
from tests.support.servers.ledger import Behaviour, Ledger, ledger
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.api.regions import Drill
from thaiyyal.client import ClientError

pytestmark = [pytest.mark.timeout(400), pytest.mark.xdist_group("drills")]

STEPS = ("--slots", "2", "--load", "tests.process.cluster_steps")
NAMES = (f"pay-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def rig(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rig]:
    with regions(tmp_path_factory.mktemp("drills"), step_options=STEPS) as made:
        yield made
        for node in made.nodes.all:
            assert "Traceback" not in node.log_path.read_text(), node.log_end(60)


@pytest.fixture(scope="module")
def sink(rig: Rig) -> Iterator[Ledger]:
    with ledger(host=rig.network.address(rig.network.client)) as made:
        yield made


def payment(url: str, *, seconds: float = 0.3, **policy: Any) -> dict[str, Any]:
    """Return a workflow whose step writes first and then waits, so an interruption leaves the write in doubt."""
    data = {"url": url, "n": "{{ inputs.n }}", "seconds": seconds}
    step = {
        "id": "pay",
        "type": "pays_first",
        "data": data,
        "policy": {"retry": {"max_attempts": 1}, **policy},
    }
    return {"language": 2, "inputs": {"n": {"type": "number"}}, "nodes": [step]}


@contextlib.contextmanager
def paying(
    rig: Rig, sink: Ledger, at: Node, *, where: tuple[str, ...] = ("eu-west", "us-east")
) -> Iterator[None]:
    """Start payments continuously, with and without a required region. On exit, assert that each was made once."""
    name, ids, enough = next(NAMES), dict[int, str](), threading.Event()
    kinds = [payment(sink.url(name)), *(payment(sink.url(name), region=region) for region in where)]

    def pay(first: int) -> None:
        with rig.client(at, attempts_max=60) as client:
            for n in itertools.count(first, 2):
                workflow = kinds[n % len(kinds)]
                ids[n] = client.start(workflow, inputs={"n": n}, idempotency_key=f"{name}/{n}").id
                if enough.wait(0.3):
                    return

    payers = [threading.Thread(target=pay, args=(first,)) for first in range(2)]
    for payer in payers:
        payer.start()
    try:
        eventually(lambda: len(sink.of(name)) >= 3, what="payments flow")
        yield
        assert all(payer.is_alive() for payer in payers), "a start has failed for good"
    finally:
        enough.set()
        for payer in payers:
            payer.join()
    with rig.client(rig.leader(), attempts_max=20) as client:
        ended = [client.wait(id, timeout_s=60) for id in ids.values()]
    assert [(each.id, each.error) for each in ended if each.status != "completed"] == []
    assert sorted(attempt.body["n"] for attempt in sink.of(name)) == sorted(ids)


def member_states(rig: Rig) -> dict[str, tuple[str, str]]:
    members = rig.leader().ask("GET", "/v1/cluster/members")["members"]
    return {member["id"]: (member["vote"], member["status"]) for member in members}


def wait_for_drill(rig: Rig, at: Node, is_so: Callable[[Drill], object]) -> Drill:
    """Wait until the latest drill satisfies `is_so`, and return it."""
    found: list[Drill] = []
    with rig.client(at) as client:

        def look() -> bool:
            with contextlib.suppress(ClientError):
                found[:] = client.regions.view().drills[:1]
            return bool(found and is_so(found[0]))

        try:
            eventually(look, what="the drill moves on")
        finally:
            print(found and (found[0].phase, found[0].outcome, found[0].detail))
    return found[0]


def start_drill(rig: Rig, region: str, for_s: float) -> None:
    with rig.client(rig.leader(), attempts_max=20) as client:
        client.regions.drill(region, for_s=for_s)


def lead_from(rig: Rig, node: Node) -> None:
    """Heal the cluster and make `node` the leader."""
    rig.heal()

    def leads() -> bool:
        with contextlib.suppress(OSError):
            rig.leader().ask("POST", "/v1/cluster/leadership", {"to": node.id})
        return rig.leader() is node and all(status == "up" for _, status in member_states(rig).values())

    eventually(leads, what="the leader moves")


def test_a_drill_of_the_leader_region_reports_its_pause_and_recovers_without_in_doubt_writes(
    rig: Rig, sink: Ledger
) -> None:
    before, leader, other = member_states(rig), rig.leader(), rig.node("us-east")
    assert leader.region == "eu-west"
    with paying(rig, sink, other):
        done = rig.command(other, "cluster", "regions", "drill", "eu-west", "--for", "10s", "--yes", "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    drill = json.loads(done.stdout)
    print(drill["detail"])
    assert (drill["outcome"], drill["took_over_region"], drill["not_as_before"]) == (
        "completed",
        "us-east",
        [],
    )
    assert drill["pause_s"] > 0
    assert f"{drill['pause_s']:.1f} s" in drill["detail"]
    assert rig.leader() is leader
    assert member_states(rig) == before
    for node in rig.nodes.in_region("eu-west"):
        said = node.log_path.read_text()
        assert said.count('"drill.silent"') == 1
        assert "recover --single" not in said
    lost = [line for line in other.log_path.read_text().splitlines() if '"links.down"' in line]
    assert any(leader.id in line and re.search(r"\d s\b", json.loads(line)["reason"]) for line in lost), (
        "it was found out by a timeout"
    )
    assert not [line for line in lost if "drill" in json.loads(line)["reason"]]


@pytest.mark.slow
@pytest.mark.parametrize("region", ["us-east", "ap-south"])
def test_the_drill_of_another_region_has_no_pause(rig: Rig, sink: Ledger, region: str) -> None:
    before, leader = member_states(rig), rig.leader()
    with paying(rig, sink, leader):
        start_drill(rig, region, 10)
        drill = wait_for_drill(rig, leader, lambda drill: drill.has_ended)
    assert (drill.outcome, drill.pause_s, drill.took_over, drill.not_as_before) == ("completed", 0, "", ())
    assert member_states(rig) == before


@pytest.mark.slow
def test_a_drill_retries_reads_silences_restarted_and_new_nodes_and_can_be_ended_manually(
    rig: Rig, sink: Ledger
) -> None:
    leader, restarted, silent = rig.leader(), rig.node("us-east", 0), rig.node("us-east", 1)
    step = {"id": "read", "type": "who", "data": {"seconds": 6}, "policy": {"prefer": ["us-east"]}}
    with rig.client(leader, attempts_max=20) as client, paying(rig, sink, leader):
        reading = client.start({"language": 2, "nodes": [step]}).id
        start_drill(rig, "us-east", 600)
        assert wait_for_drill(rig, leader, lambda drill: drill.tasks_repeated).tasks_repeated == 1
        assert client.wait(reading, timeout_s=60).status == "completed"
        with pytest.raises(ClientError, check=transcribed()):
            client.regions.drill("ap-south", for_s=10)
        with pytest.raises(OSError, match="503"):
            silent.ask("POST", "/v1/executions", {"workflow": {"language": 2, "nodes": [step]}}, timeout_s=30)
        for asked in (leader, silent):
            checked = rig.command(asked, "doctor")
            print(checked.stdout)
            assert "drill" in checked.stdout
            assert "recover" not in checked.stdout
        restarted.kill()
        restarted.launch()
        with contextlib.suppress(Exception), pytest.MonkeyPatch.context() as patch:
            patch.setattr(Node, "wait_ready", lambda node: None)  # It may go silent before it is ready.
            joined = rig.join("us-east", "--role", "worker")
        for node in (restarted, joined):
            wanted = 1 if node is joined else silent.log_path.read_text().count('"drill.silent"') + 1
            eventually(
                lambda node=node, wanted=wanted: node.log_path.read_text().count('"drill.silent"') == wanted,
                what="it is told too",
            )
        client.regions.end_drill("us-east")
        drill = wait_for_drill(rig, leader, lambda drill: drill.has_ended)
    assert (drill.outcome, drill.not_as_before) == ("stopped", ())
    rig.heal()


@pytest.mark.slow
@pytest.mark.parametrize("killed", ["the witness", "the leader that took over"])
def test_a_drill_ends_early_without_a_quorum_when_a_voter_elsewhere_is_killed(rig: Rig, killed: str) -> None:
    lead_from(rig, rig.node("eu-west"))
    start_drill(rig, "eu-west", 600)
    wait_for_drill(rig, rig.node("us-east"), lambda drill: drill.took_over)
    victim = rig.node("ap-south") if killed == "the witness" else rig.leader(outside="eu-west")
    victim.kill()
    drill = wait_for_drill(rig, rig.node("eu-west"), lambda drill: drill.has_ended)
    assert drill.outcome == "ended_early"
    assert victim.id in drill.reason
    with rig.client(rig.leader(), attempts_max=20) as client, pytest.raises(ClientError) as refused:
        client.regions.drill("eu-west", for_s=10)
    assert str(refused.value).replace(victim.id, "<victim>") == transcribed(2, 5, 3, "<victim>")


@pytest.mark.slow
@pytest.mark.parametrize(("region", "outcome"), [("us-east", "called_off"), ("eu-west", "completed")])
def test_a_drill_ends_even_if_the_leader_is_killed_during_preparation(
    rig: Rig, sink: Ledger, region: str, outcome: str
) -> None:
    leader, name = rig.node("eu-west"), next(NAMES)
    lead_from(rig, leader)
    sink.behave = lambda attempt: Behaviour(delay_s=8.0 if attempt.name == name else 0.0)
    with rig.client(leader) as client:
        client.start(payment(sink.url(name), region="us-east"), inputs={"n": 1})
    eventually(lambda: sink.of(name), what="the write runs")
    start_drill(rig, region, 10)
    assert wait_for_drill(rig, leader, lambda drill: "step pay of" in drill.detail).phase == "preparing"
    leader.kill()
    drill = wait_for_drill(rig, rig.node("us-east"), lambda drill: drill.has_ended)
    assert drill.outcome == outcome
    assert leader.id in drill.detail
    assert len(sink.of(name)) == 1


@pytest.mark.slow
def test_a_drained_region_gives_up_the_leader_and_its_tasks_and_keeps_its_votes(
    rig: Rig, sink: Ledger
) -> None:
    lead_from(rig, rig.node("eu-west"))
    voters, other, name = rig.leader().ask("GET", "/v1/cluster")["voters"], rig.node("us-east"), next(NAMES)
    with rig.client(other, attempts_max=20) as client, paying(rig, sink, other, where=("us-east",)):
        client.regions.drain("eu-west")
        waiting = client.start(payment(sink.url(name), region="eu-west"), inputs={"n": 1}).id
        eventually(lambda: client.regions.drain("eu-west").drained, what="it is drained")
        assert rig.leader().region == "us-east"
        eventually(lambda: client.regions.drain("eu-west").steps_waiting == 1, what="one waits")
        with pytest.raises(ClientError, check=transcribed()):
            client.regions.drain("us-east")
        assert other.ask("GET", "/v1/cluster")["voters"] == voters
        assert not sink.of(name)
        client.regions.undrain("eu-west")
        assert client.wait(waiting, timeout_s=60).status == "completed"
