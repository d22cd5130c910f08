"""Tests a package trigger on real nodes. The trigger reads lines from files, and each file is a partition."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cli.main import main
from tests.support.nodes.cluster_load import restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.support.samples.wheels import make_wheel
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.errors import ApiError
from thaiyyal.host.wire import message_values_max

pytestmark = pytest.mark.timeout(300)

LINES = '''
import asyncio, json, os
from thaiyyal.contract.triggers import Event, Progress, trigger

async def files(*, folder: str):
    return os.listdir(folder)

@trigger("lines.added", partitions=files)
async def added(*, folder: str, pace_s: float = 0.0, partition: str, position: str | None):
    """Each line of each file."""
    with open(f"{folder}/{partition}", "rb") as file:
        at = int(position or 0)
        while True:
            file.seek(at)
            lines = file.read().split(b"\\n")[:-1]
            for number, line in enumerate(lines, 1):
                at += len(line) + 1
                yield Event(json.loads(line), position=str(at), behind=len(lines) - number)
                await asyncio.sleep(pace_s)
            yield Progress(behind=0)
            await asyncio.sleep(0.1)
'''
ORDER = flow(
    step("a", "expression", expression="inputs.n"), inputs={"n": {"type": "number", "required": True}}
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("triggers")
    options = (*node_options(directory), "--encrypt-payloads")
    with running_cluster(directory, voters=3, options=options) as formed:
        formed.add("w0", options=("--labels", "near=broker"))
        formed.wait_formed(voters=3, up=4)
        with formed.client() as client:
            client.packages.add([make_wheel(directory, "lines", LINES)])
            client.register_workflow(ORDER, workflow_id="order")
        yield formed


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with cluster.client() as opened:
        yield opened


def lines(folder: Path, *messages: Any, file: str = "0", **fields: Any) -> dict[str, Any]:
    """Write the messages to a file, and return a `when` that reads them, preferably on the worker."""
    folder.mkdir(exist_ok=True)
    (folder / file).write_text("".join(json.dumps(each) + "\n" for each in messages), "utf-8")
    return {"lines.added": {"folder": str(folder), **fields}, "node_labels": {"prefer:near": "broker"}}


def ended(client: Any, name: str, count: int) -> list[Any]:
    """Wait until `count` runs have finished, and return the trigger's log, oldest first."""

    def look() -> list[Any]:
        log = client.schedules.log(name, limit=500)[0]
        assert sum(each.status is not None for each in log) >= count, client.schedules.get(name).trigger
        return list(reversed(log))

    return eventually(look, what="runs", every_s=0.2)


@pytest.mark.smoke
def test_from_a_dry_run_to_a_corrected_message_by_the_command_line(
    cluster, client, tmp_path, capsys, monkeypatch
):
    monkeypatch.setenv("COLUMNS", "200")

    def command(*arguments: str) -> str:
        with pytest.raises(SystemExit):
            main([*arguments, "--node", cluster.nodes["v1"].address])
        return "".join(capsys.readouterr())

    file = tmp_path / "orders.json"
    definition = {"workflow": "order", "when": lines(tmp_path / "in", {"n": 1}, {"number": 2}, {"n": 3})}
    file.write_text(json.dumps(definition), "utf-8")
    assert command("schedules", "set", "orders", str(file), "--dry-run") == transcribed("n")
    assert command("schedules", "set", "orders", str(file)).splitlines()[0] == transcribed("lines.added")
    log = ended(client, "orders", 3)
    assert [each.what for each in log] == ["started", "refused", "started"]
    refused = log[1].execution_id
    shown = command("schedules", "show", "orders").splitlines()
    counts, partition = (line for line in shown if "lines==" in line or cluster.ids["w0"] in line)
    assert (counts, partition) == (transcribed(3, 1), transcribed(cluster.ids["w0"], 32))
    assert re.search(r"\b1 \w+", counts)[0] in command("schedules", "list"), "the number of refused messages"
    assert f"--delivery {refused}" in command("schedules", "log", "orders")
    assert "schedule_event" in command("executions", "show", refused)
    assert command("schedules", "next", "orders") == transcribed()

    with pytest.raises(ApiError, check=transcribed()):
        client.fork(refused, "a")
    assert client.wait(client.fork(refused, "a", inputs={"n": 7}).id).final_output == 7
    definition["inputs"] = {"n": "{{ schedule.event.n ?? schedule.event.number }}"}
    client.schedules.put("orders", definition)
    assert client.wait(client.schedules.run("orders", delivery=refused).id).final_output == 2
    assert command("schedules", "seek", "orders", "earliest") == transcribed("earliest")
    assert [each.status for each in ended(client, "orders", 7)[3:]] == ["completed"] * 4
    with pytest.raises(ApiError, match="orders"):
        client.packages.remove(client.schedules.get("orders").trigger.package)

    definition["when"]["lines.added"]["folder"] += "-gone"
    with pytest.raises(ApiError, check=transcribed("lines.added", "No such file")):
        client.schedules.dry_run("orders", definition)
    file.write_text(json.dumps(definition), "utf-8")
    assert "--positions keep" in command("schedules", "set", "orders", str(file))
    said = command("schedules", "set", "orders", str(file), "--positions", "forget")
    if "\nreading\n" in said:  # A trigger whose process is slow to start counts as reading until it fails.
        eventually(lambda: client.schedules.get("orders").trigger.state == "failing", what="the failure")
        said = command("schedules", "show", "orders")
    assert "No such file" in said
    findings = json.loads(command("doctor", "--json"))["findings"]
    assert [each["text"] for each in findings if "orders" in each["text"]] == [transcribed()]
    client.schedules.delete("orders")


def test_large_and_classified_messages_stay_encrypted_and_masked_even_when_rejected(
    cluster, client, tmp_path
):
    admin, secret = Person(cluster.nodes["v2"]), "ada-lovelace-1815"
    inputs = {"who": {"type": "string", "class": "personal"}, "n": {"type": "number"}}
    policy = {"concurrency": {"max": 5, "key": "inputs.n"}}
    steps = step("a", "expression", expression="inputs.n")
    admin.register("marked", flow(steps, inputs=inputs, subject="inputs.who", policy=policy))
    messages = [
        {"who": secret, "n": 1, "more": secret * 100_000},
        {"who": secret, "n": "two", "more": ""},
        {"who": {"no subject": secret}, "n": 3, "more": ""},
        {secret: secret * 10_000},
        {"who": secret, "n": 5, "more": {"$payload": "0" * 64}},
    ]
    given = {name: f"{{{{ schedule.event.{name} }}}}" for name in ("who", "n", "more")}
    definition = {"workflow": "marked", "when": lines(tmp_path, *messages), "inputs": given}
    assert secret not in repr(client.schedules.dry_run("marked", definition, count=5))
    client.schedules.put("marked", definition)
    log = ended(client, "marked", 5)
    assert [each.status for each in log] == ["completed", "failed", "failed", "failed", "completed"]
    viewer = admin.with_role("viewer")
    for line in log[1:4]:
        seen = viewer.get(f"/v1/executions/{line.execution_id}?inputs=1")
        assert "schedule_event" in seen["inputs"]
        assert secret not in json.dumps(seen)
    for path, body in (("dry-run", {}), ("begin", {"at": "earliest"})):
        with pytest.raises(Refused, match="403"):
            viewer.post(f"/v1/schedules/marked/{path}", **body)
    client.schedules.delete("marked")
    for file in cluster.directory.rglob("*"):
        assert not file.is_file() or secret.encode() not in file.read_bytes(), file


def test_a_message_with_too_many_values_is_rejected_and_stored_as_text_and_the_next_runs(client, tmp_path):
    wide = {"n": 1, "more": [0] * message_values_max}
    client.schedules.put("wide", {"workflow": "order", "when": lines(tmp_path, wide, {"n": 2})})
    refused, following = ended(client, "wide", 2)
    assert (refused.what, following.status) == ("refused", "completed")
    assert client.get(refused.execution_id).error.message == transcribed()
    inputs = {"n": "{{ length(schedule.event) }}"}
    client.schedules.put("wide", {"workflow": "order", "when": lines(tmp_path), "inputs": inputs})
    again = client.wait(client.schedules.run("wide", delivery=refused.execution_id).id)
    assert again.final_output == len(json.dumps(wide, separators=(",", ":")))
    client.schedules.delete("wide")


def test_messages_are_shared_between_the_versions_of_a_release(client, tmp_path):
    client.register_workflow(ORDER, workflow_id="shared")
    client.register_workflow(flow(step("a", "expression", expression="-1")), workflow_id="shared", stage=True)
    client.releases.release("shared@2", steps=[50], every_s=3600)
    when = lines(tmp_path, *[{"n": 1}] * 40)
    client.schedules.put("shared", {"workflow": "shared", "when": when, "concurrency": {"max": 40}})
    assert {client.get(each.execution_id).final_output for each in ended(client, "shared", 40)} == {1, -1}
    client.schedules.delete("shared")


def test_a_stopping_node_stops_its_triggers_before_their_hosts(cluster, client, tmp_path):
    client.schedules.put("stops", {"workflow": "order", "when": lines(tmp_path, {"n": 1})})
    ended(client, "stops", 1)
    worker = cluster.nodes["w0"]
    before = worker.log_text().count("triggers.failing")
    worker.stop()
    assert worker.log_text().count("triggers.failing") == before
    client.schedules.delete("stops")
    restart(cluster, "w0")
    cluster.wait_formed(voters=3, up=4)


def test_each_message_starts_once_while_its_consumer_is_paused_and_the_leader_is_killed(
    cluster, client, tmp_path
):
    def taken(count: int) -> None:
        eventually(lambda: client.schedules.get("many").trigger.messages >= count, what="messages")

    for file in (0, 1):
        when = lines(tmp_path, *[{"n": n} for n in range(file, 400, 2)], file=str(file), pace_s=0.01)
    client.schedules.put("many", {"workflow": "order", "when": when, "concurrency": {"max": 50}})
    taken(20)
    cluster.pause(cluster.nodes["w0"])
    taken(200)
    cluster.resume(cluster.nodes["w0"])
    cluster.leader().kill()
    log = ended(client, "many", 400)
    assert Counter(client.get(each.execution_id).final_output for each in log) == Counter(range(400))
