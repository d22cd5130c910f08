"""Which tasks need a wall, and which of them may share a runner."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from node.authorization.step_evaluator import StepPermissions, StepPolicyEvaluator, StepPrincipal
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.messages import ToSandboxSetup
from node.worker.settings import WorkerSettings


class SandboxPolicy(NamedTuple):
    """All that the cells of a tenant's tasks depend on."""

    evaluator: StepPolicyEvaluator
    by_name: bool  # a store decides by the names of its steps


class SandboxWorkload(NamedTuple):
    """All of a task that its cell depends on."""

    tenant: str
    workflow: str
    python_steps: tuple[str, ...]
    http_step: str
    client: str


class SandboxProfile(NamedTuple):
    """What one walled runner is for. What runs in one process can pass for each other, and read what the others were
    given: so tasks share it only if all of this is the same."""

    rights: StepPermissions
    client: str  # the named one of its `http` step, as it is written

    def setup_message(self, settings: WorkerSettings) -> ToSandboxSetup:
        """What its runner is told: no credentials but those that its tasks use."""
        is_dynamic = "{{" in self.client  # only the running step knows which
        clients = {
            name: each for name, each in settings.http_clients.items() if is_dynamic or name == self.client
        }
        return ToSandboxSetup(self.rights.ports, clients)


def sandbox_policy_for(access_broker: AccessBroker, tenant: str) -> SandboxPolicy | None:
    """None: its steps need no walls."""
    evaluator = access_broker.policy_evaluator(tenant)
    return (
        SandboxPolicy(evaluator, access_broker.has_links(tenant))
        if evaluator is not None and evaluator.requires_sandbox
        else None
    )


def workload_of(session: AccessSession) -> SandboxWorkload:
    """Of a task with Python steps."""
    kind = session.kind
    return SandboxWorkload(
        session.tenant, session.workflow, kind.python_steps, kind.http_step, kind.http_client
    )


@lru_cache(maxsize=4096)
def sandbox_profile_for(policy: SandboxPolicy, workload: SandboxWorkload) -> SandboxProfile:
    """The same object for a while: it is asked for each task."""
    tenant, workflow, steps, http_step, client = workload
    names = [StepPrincipal(tenant, workflow, step) for step in ((*steps, http_step) if http_step else steps)]
    return SandboxProfile(policy.evaluator.permissions_for(names, by_name=policy.by_name), client)
