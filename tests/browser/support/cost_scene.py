"""A node with several days of usage by two tenants. It is started once per day, with its clock set back."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

from tests.support.nodes.node_process import NodeProcess, node
from tests.waiting import eventually
from thaiyyal.client import Start, SyncClient

Json = dict[str, Any]
OPTIONS = (
    "--slots", "2", "--load", "tests.browser.cost_steps", "--labels", "class=standard", "--resources", "gpu=1",
)  # fmt: skip
PRICES: Json = {
    "currency": "EUR",
    "nodes": [{"labels": {}, "per_hour": "90"}],  # high, because the node runs only minutes a day
    "meters": [{"name": "llm_tokens", "price": "3", "per": 1_000_000}, {"name": "sms", "price": "0.075"}],
}
DAILY: dict[str, dict[str, dict[str, float]]] = {
    "default": {"summarise": {"llm_tokens": 3_100_001}, "checkout": {"sms": 71, "stamps": 12}},
    "shop": {"recommend": {"llm_tokens": 2_333_333}, "remind": {"sms": 33}},
}
"""The metered usage of each tenant's workflows on a typical day. `stamps` has no price."""
TEAMS = {"summarise": "research", "recommend": "research", "checkout": "sales"}
_EARLIER = "import time\nnow = time.time\ntime.time = lambda: now() - {days} * 86400\n"


def metered_workflow(bought: Mapping[str, float], **policy: Any) -> Json:
    """Return a workflow with the single step `buy`."""
    step = {"id": "buy", "type": "buy", "data": {"bought": bought}, "policy": policy}
    return {"language": 2, "nodes": [step], "edges": []}


@contextmanager
def node_with_cost_history(folder: Path, *, days_before: int) -> Iterator[NodeProcess]:
    """Yield a node that has past usage, runs with today's date, and has no price list."""
    for back in range(days_before, 0, -1):
        calendar = folder / f"back-{back}"
        calendar.mkdir()
        (calendar / "sitecustomize.py").write_text(_EARLIER.format(days=back))
        path = os.pathsep.join(filter(None, (str(calendar), os.environ.get("PYTHONPATH"))))
        with node(folder / "node", *OPTIONS, env={"PYTHONPATH": path}) as earlier:
            _work(earlier, back)
    with node(folder / "node", *OPTIONS) as running:
        _work(running, 0)
        yield running


def token_of(served: NodeProcess, tenant: str, role: str) -> str:
    """Create a token for the tenant and role."""
    asked = {"name": role, "role": role, "tenant": tenant}
    return str(served.request("POST", "/v1/access/tokens", asked)["text"])


def _work(served: NodeProcess, back: int) -> None:
    eventually(lambda: served.request("GET", "/v1/cost"), what="it counts")
    for tenant, workflows in DAILY.items():
        with SyncClient(served.address, token=token_of(served, tenant, "author")) as client:
            for name, bought in workflows.items():
                more = 1 + (back * len(name) * 7 % 11 - 5) / 12
                client.register_workflow(
                    metered_workflow({meter: round(amount * more) for meter, amount in bought.items()}),
                    workflow_id=name,
                )
                tags = {"team": TEAMS[name]} if name in TEAMS else {}
                client.wait(client.start(workflow_id=name, tags=tags).id)


def run_oversized_workflow(served: NodeProcess) -> None:
    """Run `thumbnail`, which reserves more than it needs, until analytics recommends a smaller size."""
    with served.client() as client:
        asks = metered_workflow({}, resources={"cpu": 0.5, "memory": "1GiB"})
        client.register_workflow(asks, workflow_id="thumbnail")
        client.batch([Start(workflow_id="thumbnail") for _ in range(100)])
    eventually(
        lambda: served.request("GET", "/v1/cost/sizes?workflow=thumbnail")["steps"][0]["line"],
        timeout_s=240,
        what="advice",
        every_s=0.5,
    )


def create_tight_budget(served: NodeProcess, id: str) -> Json:
    """Create a budget that is forecast to run out halfway between now and the end of the month."""
    path = f"/v1/cost/budgets/{id}"
    found = served.request("PUT", path, {"amount": "999999"})
    amount = (Decimal(found["spent"]) + Decimal(found["forecast"]["at_end"])) / 2
    budget: Json = served.request("PUT", path, {"amount": f"{amount:.2f}", "warn": 0.5})
    return budget
