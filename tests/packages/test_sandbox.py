"""Tests that triggers and steps reach their servers from inside the sandbox."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial

import pytest

from tests.features.integrations.connections.rig import key_file
from tests.packages.servers import kafka, mqtt, rabbitmq
from tests.packages.test_kills import Source, queue, schedule, table, topic, wait_for
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes.node_process import node
from tests.support.rigs.access_broker_rig import one_step, put_rules, run
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.postgres import POSTGRES
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("triggers"), pytest.mark.needs("kafka"), needs_sandbox]


@contextmanager
def subscription():
    with mqtt.Mosquitto() as server:

        def send(numbers):
            server.send("orders", [b"%d" % each for each in numbers], retain=True)

        yield Source(server, server.plain(), "mqtt.messages", {"topic": "orders"}, send)


SOURCES = {
    "postgres": (table, not POSTGRES, "execute", {"sql": "insert into orders (value) values (1)"}),
    "mqtt": (subscription, mqtt.MISSING, "publish", {"topic": "orders", "value": 1}),
    "kafka": (topic, kafka.MISSING, "publish", {"topic": "orders", "value": 1}),
    "rabbitmq": (partial(queue, "classic"), rabbitmq.MISSING, "publish", {"key": "orders", "value": 1}),
}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("walls")
    with node(folder / "data", "--slots", "1", *key_file(folder / "key")) as running:
        yield running


@pytest.mark.parametrize("name", SOURCES)
def test_a_trigger_reads_what_a_step_writes_as_long_as_the_rules_permit_it(served, tmp_path, name):
    running, missing, step, data = SOURCES[name]
    if missing:
        pytest.skip(f"no server for {name}")
    with running() as source, served.client() as client:
        place = f"127.0.0.1:{source.server.port}"
        rule = f'permit (principal, action == Action::"connect", resource == Host::"{place}");'
        put_rules(served, rule)
        client.packages.add(sorted(wheels_of(name, tmp_path).iterdir()))
        client.connections.set(name, source.connection, type=name)
        refused = client.connections.test(name)
        assert refused.nodes[0].allow == place, f"No rule opens a private address: {refused}"
        client.connections.allow(name, place)
        assert (tested := client.connections.test(name)).ok, tested
        source.send(range(1))
        schedule(client, name, source)
        wait_for(client, name, 1)
        writing = one_step("a", f"{name}.{step}", connection=name, **data)
        assert not run(served, f"to-{name}", writing).get("error")
        wait_for(client, name, 2)
        put_rules(served, rule.replace("principal", f'principal in Workflow::"to-{name}"'))

        def refusal():
            trigger = client.schedules.get(name).trigger
            assert trigger.last_error["code"] == "address_refused", str(trigger)
            assert f"{name}/{source.trigger}" in trigger.last_error["message"], str(trigger)
            return trigger.last_error["message"]

        assert eventually(refusal, what="the refusal of the trigger") == transcribed(place)
        client.schedules.pause(name)


def test_jq_runs_its_subprocess_in_the_sandbox(served, tmp_path):
    put_rules(served, 'permit (principal, action == Action::"connect", resource == Host::"127.0.0.1:1");')
    with served.client() as client:
        client.packages.add(sorted(wheels_of("jq", tmp_path).iterdir()))
    assert run(served, "jq", one_step("a", "jq.run", program="[1, 2] | add"))["final_output"] == 3
