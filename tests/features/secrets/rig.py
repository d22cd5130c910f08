"""The calls that tests of linked secrets make to a node."""

from __future__ import annotations

import time
from typing import Any

from tests.support.nodes.node_process import NodeProcess
from tests.support.rigs.access_broker_rig import one_step
from tests.waiting import eventually

STEPS = "tests.features.secrets.steps"


def link(served: NodeProcess, name: str, place: str) -> None:
    served.request("PUT", f"/v1/secrets/{name}/link", {"place": place})


LIMIT_S = 5
"""The time limits of a `hurried` step. They include the start of its runner, which can take seconds under load."""


def hurried(step_type: str, **data: Any) -> dict[str, Any]:
    """Return a one-step workflow whose time limits are shorter than the wait for a secret store."""
    workflow = one_step("read", step_type, **data)
    workflow["nodes"][0]["policy"] |= {"timeout_s": LIMIT_S, "heartbeat_s": LIMIT_S}
    return workflow


def outlast_limits() -> None:
    """Wait until the limits of every `hurried` step that has started would have expired."""
    time.sleep(LIMIT_S + 1)


def start(served: NodeProcess, workflow_id: str, workflow: dict[str, Any] | None = None) -> str:
    if workflow is not None:
        served.request("POST", "/v1/workflows", {"id": workflow_id, "workflow": workflow})
    return str(served.request("POST", "/v1/executions", {"workflow_id": workflow_id})["id"])


def ended(served: NodeProcess, id: str) -> Any:
    def look() -> Any:
        found = served.request("GET", f"/v1/executions/{id}")
        return found if found["finished_at"] else None

    return eventually(look, what=f"the end of {id}")


def waits(served: NodeProcess, id: str, words: str) -> Any:
    """Wait until `why` reports a wait for a secret store that mentions `words`, and return that reason."""

    def look() -> Any:
        why = served.request("GET", f"/v1/executions/{id}/why")
        [reason] = why["reasons"] or [why]
        assert (reason.get("code"), words in reason["text"]) == ("secret_store", True), why
        return reason

    return eventually(look, what="a wait for the store")
