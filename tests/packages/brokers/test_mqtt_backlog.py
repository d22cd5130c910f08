"""A real node receives every message from Mosquitto, with the default settings of both, or reports a possible loss."""

from __future__ import annotations

import pytest

from cli.main import main
from tests.packages.brokers.test_rabbitmq_backlog import wait_for
from tests.packages.nodes import nodes_with
from tests.packages.servers.mqtt import MISSING, Mosquitto
from tests.support.nodes.cluster_load import kill, restart
from tests.waiting import eventually

pytestmark = [
    pytest.mark.shard("triggers"),
    pytest.mark.needs("mosquitto"),
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
    pytest.mark.timeout(400),
]

SLOW = {"language": 2, "nodes": [{"id": "work", "type": "delay", "data": {"duration": "100ms"}}]}
TRIGGER = {
    "workflow": "reading",
    "when": {"mqtt.messages": {"connection": "plant", "topic": "sensors/level"}},
    "inputs": {"n": "{{ schedule.event.value }}"},
}


def test_a_backlog_is_queued_and_an_overflow_during_an_outage_stays_in_the_status(tmp_path, capsys):
    def send(numbers):
        server.send("sensors/level", [b"%d" % each for each in numbers])

    def command(*words):
        with pytest.raises(SystemExit):
            main([*words, "--node", cluster.leader().address])
        return "".join(capsys.readouterr())

    with Mosquitto() as server, nodes_with(tmp_path, "mqtt", voters=1) as cluster:
        with cluster.client() as client:
            client.connections.set("plant", server.plain(), type="mqtt")
            client.register_workflow(SLOW, workflow_id="reading")
            client.schedules.put("readings", TRIGGER)
            wait_for(client, "readings", state="reading")
            send(range(4000))
            wait_for(client, "readings", messages=4000, state="reading", warnings=())
            assert client.schedules.get("readings").waiting > 1000

        name = cluster.leader().data_dir.name
        kill(cluster, name)
        send(range(4000, 5500))
        restart(cluster, name)
        with cluster.client() as client:
            eventually(lambda: client.schedules.get("readings").trigger.possible_loss)
        kill(cluster, name)
        restart(cluster, name)
        with cluster.client() as client:
            wait_for(client, "readings", state="reading")
            eventually(lambda: client.schedules.get("readings").trigger.messages >= 4900)
            for words in (["doctor"], ["schedules", "list"], ["schedules", "show", "readings"]):
                assert "may have lost messages" in command(*words)
            command("schedules", "clear-loss", "readings")
            wait_for(client, "readings", warnings=(), possible_loss=None)
