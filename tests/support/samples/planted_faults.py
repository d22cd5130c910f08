"""Runs five workflows of examples/ on a real node with the example services, each with one wrong value.

| name | workflow | symptom | cause |
| --- | --- | --- | --- |
| loop | etl | `convert[2]` is worth -90 euros | the third row of the table that `extract` reads |
| retry | payment | a paid order is declined | `charge` gets 503, and then "payed" on its second attempt |
| signal | incident | the alert is taken by an@example.com | the signal `taken` |
| child | report | `shop[1]` has sales of 4562 euros | the table that the child of `sales[1]` reads |
| edited | payouts | `transfer[1]` pays 800 instead of 80 | the edited input of its dead letter |
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from examples.services import Services
from tests.support.nodes.node_process import ROOT, NodeProcess, node
from thaiyyal.client import Execution, SyncClient

_HEAD: Final = "id,item,amount,currency\n"
_TABLES: Final = {
    "sales-paris.csv": _HEAD + "1,rice,45,EUR\n2,tea,12,EUR\n3,soap,-90,EUR\n4,oil,30,EUR\n",
    "sales-rome.csv": _HEAD + "1,rice,4550,EUR\n2,tea,12,EUR\n",
}
_TRANSFERS: Final = [
    {"to": "ann", "amount": 120},
    {"to": "closed account", "amount": 80},
    {"to": "cy", "amount": 95},
]
SIGNALLED: Final = "an@example.com"
EDITED: Final = {"to": "bo", "amount": 800}


@dataclass(frozen=True)
class Fault:
    """One planted wrong value, and how to find it.

    `inputs` override those of the example. The condition `shows` first becomes true when `step` completes in the
    iteration `path`. At that point, `expression` evaluates to `value`.
    """

    workflow: str
    inputs: Mapping[str, Any]
    shows: str
    step: str
    path: tuple[int, ...]
    expression: str
    value: Any


FAULTS: Final = {
    "loop": Fault(
        "etl",
        {"file": "sales-paris.csv"},
        "node.convert.euros < 0",
        "convert",
        (2,),
        "node.convert.euros",
        -90,
    ),
    "retry": Fault(
        "payment", {}, "node.charge.status != 'paid'", "charge", (), "node.charge.status", "payed"
    ),
    "signal": Fault(
        "incident",
        {"answer_within": "1h"},
        f"node.woken.taken_by == '{SIGNALLED}'",
        "woken",
        (0,),
        "node.woken.taken_by",
        SIGNALLED,
    ),
    "child": Fault(
        "report",
        {"shops": ["berlin", "rome"]},
        "node.shop.euros > 1000",
        "shop",
        (1,),
        "node.shop.euros",
        4562,
    ),
    "edited": Fault(
        "payouts", {"transfers": _TRANSFERS}, "node.paid.amount > 500", "paid", (1,), "node.paid.amount", 800
    ),
}


class FaultyServices(Services):
    """The example services with the wrong values planted. Requests are recorded in `calls`.

    Only the very first charge gets status 503. Later runs get the final response on their first attempt.
    """

    def __init__(self) -> None:
        super().__init__(0)
        self.files |= _TABLES

    def _act(
        self, method: str, path: str, query: dict[str, list[str]], key: str, body: Any
    ) -> tuple[int, Any]:
        if path == "payments/charges":
            if not any(call.path == path for call in self.calls):
                return 503, {"error": "busy"}
            return 201, {"status": "payed", "id": "charge-1"}
        status, answer = super()._act(method, path, query, key, body)
        if path == "bank/transfers" and status == 201:
            return status, answer | {"amount": body["amount"]}
        return status, answer


@dataclass(frozen=True)
class PlantedFaults:
    """A node with the five completed executions. `ids` has the same keys as `FAULTS`."""

    node: NodeProcess
    client: SyncClient
    services: FaultyServices
    ids: Mapping[str, str]


@contextmanager
def planted(folder: Path, *options: str) -> Iterator[PlantedFaults]:
    """Start a private node in `folder`, and run the five executions on it."""
    with (
        running_services(folder) as (services, needed),
        node(folder / "data", *needed, *options) as process,
        process.client() as client,
    ):
        yield PlantedFaults(process, client, services, plant_faults(client))


@contextmanager
def running_services(folder: Path) -> Iterator[tuple[FaultyServices, list[str]]]:
    """Run the services, and yield them with the options that a node needs to reach them."""
    with FaultyServices() as services:
        thread = threading.Thread(target=services.serve_forever, args=(0.05,))
        thread.start()
        clients = folder / "clients.json"
        clients.write_text(services.clients())
        try:
            yield (
                services,
                ["--slots", "2", "--allow-http", "--allow-localhost", "--http-clients", str(clients)],
            )
        finally:
            services.shutdown()
            thread.join()


def plant_faults(client: SyncClient) -> dict[str, str]:
    """Register the workflows, run the five executions to completion, and return their ids."""
    for fault in FAULTS.values():
        client.register_workflow(definition(fault.workflow))
    ids = {}
    for name, fault in FAULTS.items():
        inputs = json.loads((ROOT / "examples" / "inputs" / f"{fault.workflow}.json").read_text())
        ids[name] = client.start(workflow_id=fault.workflow, inputs=inputs | dict(fault.inputs)).id
    for execution_id in ids.values():
        assert drive_to_completion(client, execution_id).status == "completed"
    return ids


def drive_to_completion(client: SyncClient, execution_id: str) -> Execution:
    """Wait for a planted execution or its fork to end, sending its signal and redriving its dead letter as needed."""
    while not (execution := client.get(execution_id, steps=True, wait_s=0.05)).is_terminal:
        if any(step.type == "wait_signal" and step.status == "waiting" for step in execution.steps or ()):
            client.signal(execution_id, "taken", SIGNALLED, key="taken")
        for letter in client.dead_letters.list(execution=execution_id)[0]:
            client.dead_letters.redrive(letter.id, input=EDITED)
    return execution


def definition(workflow: str) -> dict[str, Any]:
    """Return a workflow of examples/, adapted for these tests.

    `payment` retries without waiting a second. In `payouts`, a rejected transfer becomes a dead letter whose input is
    the request body, and a paid transfer reports its amount.
    """
    found: dict[str, Any] = json.loads((ROOT / "examples" / f"{workflow}.json").read_text())
    steps = {step["id"]: step for step in found["nodes"]}
    if workflow == "payment":
        steps["charge"]["policy"]["retry"]["initial_interval_s"] = 0.05
    if workflow == "payouts":
        del found["policy"], steps["transfer"]["data"]["headers"]
        steps["transfer"]["data"]["body"] = "{{ input }}"
        steps["transfer"]["policy"]["on_exhausted"] = "dead_letter"
        steps["paid"]["data"]["values"]["amount"] = "{{ input.amount }}"
        steps["summary"]["data"]["expression"] = "{paid: sum(input.results.map(t => t.amount))}"
        found["nodes"].remove(steps["in_doubt"])
        found["edges"] = [edge for edge in found["edges"] if edge["target"] != "in_doubt"]
    return found
