"""Runs the workflows in examples/ on a real node with the example services, and checks their results."""

from __future__ import annotations

import json
import re
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from examples.services import Services
from tests.support.nodes.node_process import node
from thaiyyal.client import Execution, SyncClient

pytestmark = pytest.mark.smoke

EXAMPLES = Path(__file__).parents[3] / "examples"
NAMES = sorted(path.stem for path in EXAMPLES.glob("*.json") if path.stem != "clients")

SHORT: Mapping[str, Mapping[str, Any]] = {  # Shorter waits than in the demos.
    "incident": {"answer_within": "100ms"},
    "onboarding": {"remind_after": "100ms", "escalate_after": "100ms"},
    "subscription": {"ask_again_after": "100ms"},
}
SIGNALS = {  # Buffered until a step waits for them.
    "incident": ("taken", "ann@example.com"),
    "onboarding": ("approval:head", {"approved": True}),
    "quality_gate": ("approval:steward", {"approved": True}),
}


@pytest.fixture(scope="module")
def services() -> Iterator[Services]:
    with Services(0) as running:
        thread = threading.Thread(target=running.serve_forever, args=(0.05,))
        thread.start()
        yield running
        running.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def client(services: Services, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncClient]:
    folder = tmp_path_factory.mktemp("examples")
    (folder / "clients.json").write_text(services.clients())
    options = ["--slots", "2", "--allow-http", "--allow-localhost", "--load", "examples.thumbnails"]
    options += ["--load", "examples.digest", "--http-clients", str(folder / "clients.json")]
    with node(folder / "data", *options) as process, process.client() as connected:
        connected.register_workflow((EXAMPLES / "etl.json").read_text())  # report.json runs it
        yield connected


@pytest.fixture(scope="module")
def started(client: SyncClient) -> dict[str, str]:
    """Start all examples at once, because they spend most of their time waiting."""
    return {name: start(client, name, signals=(SIGNALS[name],) if name in SIGNALS else ()) for name in NAMES}


def start(client: SyncClient, name: str, *, signals: Any = (), **inputs: Any) -> str:
    """Start an example with `inputs` overriding its own, and return the execution ID."""
    given = json.loads((EXAMPLES / "inputs" / f"{name}.json").read_text()) | SHORT.get(name, {}) | inputs
    execution = client.start((EXAMPLES / f"{name}.json").read_text(), inputs=given)
    for signal, payload in signals:
        client.signal(execution.id, signal, payload)
    return execution.id


def end(client: SyncClient, execution_id: str) -> Execution:
    return client.wait(execution_id, timeout_s=30)


def request_bodies(services: Services, path: str, word: str) -> list[Any]:
    """Return the bodies of the requests to `path` whose key or body contains `word`."""
    return [call.body for call in services.calls if call.path == path and word in f"{call.key} {call.body}"]


@pytest.mark.parametrize("name", [name for name in NAMES if name != "webhooks"])
def test_an_example_gives_what_is_expected(client: SyncClient, started: dict[str, str], name: str) -> None:
    execution = end(client, started[name])
    assert execution.error is None
    assert execution.final_output == json.loads((EXAMPLES / "expected" / f"{name}.json").read_text())


def test_a_failed_webhook_is_delivered_once_its_receiver_is_back(
    client: SyncClient, services: Services, started: dict[str, str]
) -> None:
    for event in client.events(started["webhooks"]):
        if event.type == "step_dead_lettered":
            break
    (letter,), _ = client.dead_letters.list(workflow="webhooks")
    assert (letter.path, letter.error["code"]) == ((2,), "http_status")
    services.gone.clear()
    client.dead_letters.redrive(letter.id)
    execution = end(client, started["webhooks"])
    assert execution.final_output == json.loads((EXAMPLES / "expected" / "webhooks.json").read_text())
    taken = Counter(call.path for call in services.calls if "subscribers" in call.path and call.status == 200)
    assert taken == {f"subscribers/{name}": 1 for name in ("billing", "search", "old-crm")}


def test_an_order_that_cannot_be_shipped_is_refunded_once(client: SyncClient, services: Services) -> None:
    inputs = {"order": "B-7", "items": ["rice", "truffles"]}
    ended = [end(client, id) for id in [start(client, "payment", **inputs) for _ in range(2)]]
    assert [execution.error and execution.error.code for execution in ended] == ["out_of_stock"] * 2
    refunds = {call.key for call in services.calls if call.path == "payments/refunds"}
    assert refunds == {"refund B-7"}


def test_an_order_that_is_not_paid_is_not_shipped(client: SyncClient, services: Services) -> None:
    execution = end(client, start(client, "payment", order="C-8", card="declined"))
    assert execution.final_output == {"order": "C-8", "status": "declined"}
    assert not request_bodies(services, "warehouse/parcels", "C-8")


def test_a_manager_who_decides_in_time_is_not_reminded(client: SyncClient, services: Services) -> None:
    no = {"approved": False, "comment": "not in my team"}
    id = start(client, "onboarding", remind_after="1h", signals=[("approval:manager", no)])
    assert end(client, id).final_output == {"status": "declined", "why": "not in my team"}
    assert len(request_bodies(services, "mail/messages", id)) == 1


@pytest.mark.parametrize("decides", ["manager", "reminded_manager", "head"])
@pytest.mark.parametrize("approved", [True, False])
def test_onboarding_returns_the_decision_and_reason_of_the_approver(
    client: SyncClient, decides: str, approved: bool
) -> None:
    late = {"manager": [], "reminded_manager": ["remind_after"], "head": ["remind_after", "escalate_after"]}
    times = {"remind_after": "1h", "escalate_after": "1h"} | dict.fromkeys(late[decides], "10ms")
    id = start(client, "onboarding", **times)
    for event in client.events(id):
        if event.type == "step_waiting" and event.step == decides:
            break
    decision = {"approved": approved, "comment": f"{decides} says so"}
    client.signal(id, "approval:head" if decides == "head" else "approval:manager", decision)
    expected = json.loads((EXAMPLES / "expected" / "onboarding.json").read_text())
    declined = {"status": "declined", "why": f"{decides} says so"}
    assert end(client, id).final_output == (expected if approved else declined)


def test_a_late_manager_is_reminded_and_then_passed_over(
    client: SyncClient, services: Services, started: dict[str, str]
) -> None:
    end(client, started["onboarding"])
    to = [mail["to"] for mail in request_bodies(services, "mail/messages", started["onboarding"])]
    assert to == ["bo@example.com", "bo@example.com", "ann@example.com"]


def test_a_subscription_is_renewed_with_the_card_that_the_customer_gives(client: SyncClient) -> None:
    id = start(client, "subscription", customer="di", ask_again_after="1h", signals=[("new_card", "visa")])
    assert end(client, id).final_output == {"status": "renewed", "asked": 2}


def test_a_transfer_is_made_at_most_once(
    client: SyncClient, services: Services, started: dict[str, str]
) -> None:
    end(client, started["payouts"])
    assert end(client, start(client, "payouts")).error is None  # the same batch, by mistake
    made = Counter(call.key for call in services.calls if call.path == "bank/transfers")
    # One request per run. The bank deduplicates by key.
    assert made == {
        "2026-12/0": 2,
        "2026-12/1": 2,
        "2026-12/2": 2,
    }


def test_an_unacknowledged_alarm_notifies_everyone_on_call(client: SyncClient, services: Services) -> None:
    id = start(client, "incident")
    error = end(client, id).error
    assert error is not None
    assert error.code == "nobody_answers"
    to = [mail["to"] for mail in request_bodies(services, "mail/messages", id)]
    assert to == ["ann@example.com", "bo@example.com"]


def test_the_weekly_report_counts_finished_executions_and_escapes_names(
    client: SyncClient, services: Services
) -> None:
    failing = {"language": 2, "workflow_id": "<b>R&D", "nodes": [{"id": "no", "type": "fail"}]}
    for _ in range(2):
        end(client, client.start(failing).id)
    id = start(client, "weekly_report", days=1)
    assert end(client, id).error is None
    [mail] = request_bodies(services, "mail/messages", id)
    assert re.search(r"<tr><td>&lt;b&gt;R&amp;D[^<]*</td><td>2</td><td>2</td>", mail["html"]), mail["html"]
    assert "<b>" not in mail["html"]


def test_a_digest_reports_its_token_usage(client: SyncClient, started: dict[str, str]) -> None:
    assert client.get(end(client, started["digest"]).id, steps=True).raw["usage"]["meters"] == {
        "llm_tokens": 47
    }


@pytest.mark.parametrize("name", NAMES)
def test_the_readme_says_how_to_run_it(name: str) -> None:
    assert (
        f"thaiyyal-node run examples/{name}.json -i @examples/inputs/{name}.json"
        in (EXAMPLES / "README.md").read_text()
    )
