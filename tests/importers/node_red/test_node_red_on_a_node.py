"""Imports a flow with the CLI and runs it on a real node, with MQTT input and output and a webhook."""

from __future__ import annotations

import json
from urllib.request import Request, urlopen

import pytest

from tests.importers.node_red.node_red_flows import function, inject, node, rule
from tests.packages.servers.mqtt import MISSING, Mosquitto
from tests.packages.test_readme_examples import user  # noqa: F401 - a fixture
from tests.waiting import eventually

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(bool(MISSING), reason=MISSING),
    pytest.mark.timeout(600),
]

FLOW = [
    {"id": "tab", "type": "tab", "label": "Tank"},
    {"id": "hall", "type": "mqtt-broker", "name": "hall", "broker": "127.0.0.1"},
    inject("fill", "parts", [2, 3]) | {"name": "fill", "repeat": "86400"},
    node("parts", "split", "send"),
    node("send", "mqtt out", topic="tank/level", broker="hall", qos="1"),
    node("level", "mqtt in", "add", topic="tank/level", broker="hall", datatype="json", name="level"),
    function("add", "flow.set('sum', (flow.get('sum') ?? 0) + msg.payload)"),
    node("ask", "http in", "say", url="/sum", method="post", name="sum"),
    node("say", "change", "answer", rules=[rule("payload", "$flowContext('sum') & payload.unit", "jsonata")]),
    node("answer", "http response"),
]


def test_one_workflow_sums_the_messages_of_another_and_a_webhook_returns_the_sum(user, tmp_path):  # noqa: F811
    (tmp_path / "flow.json").write_text(json.dumps(FLOW))
    user.command(f"workflows import {tmp_path}/flow.json --output {tmp_path}")
    for package in ("javascript", "jsonata", "mqtt"):
        user.add(package)
    with Mosquitto() as broker:
        user.connect("hall", "mqtt", broker.secured())
        for id in ("tank-fill", "tank-level", "tank-sum"):
            user.command(f"workflows register {tmp_path}/{id}.json")
            user.command(f"schedules set {id} {tmp_path}/{id}.schedule.json")
        eventually(lambda: "reading" in repr(user.client.schedules.get("tank-level")), what="the trigger")
        user.client.run(json.loads((tmp_path / "tank-fill.json").read_text()))
        hook = user.node.address + user.client.schedules.get("tank-sum").webhook_url

        def said():
            with urlopen(Request(hook, b'{"unit": " l"}', {"Content-Type": "application/json"})) as answer:
                return answer.read()

        eventually(lambda: said() == b"5 l", what="the sum")
        user.client.schedules.delete("tank-level")
