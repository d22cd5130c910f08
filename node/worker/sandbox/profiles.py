"""Decides which tasks need a sandbox, and which of them may share a runner."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from node.authorization.step_evaluator import StepPermissions, StepPolicyEvaluator, StepPrincipal
from node.worker.broker.access_broker import AccessBroker
from node.worker.messages import PackageSetup, ToSandboxSetup
from node.worker.scheduling.dispatch import Dispatch
from node.worker.settings import WorkerSettings


class SandboxPolicy(NamedTuple):
    """The tenant-wide inputs from which the sandbox profiles of its tasks are computed."""

    evaluator: StepPolicyEvaluator
    by_name: bool  # A secret store grants access by workload identity.


class SandboxWorkload(NamedTuple):
    """The properties of a task from which its sandbox profile is computed."""

    tenant: str
    workflow: str
    python_steps: tuple[str, ...]
    http_step: str
    client: str
    package: PackageSetup | None = None
    is_io: bool = False


class SandboxProfile(NamedTuple):
    """The permissions and credentials of one sandboxed runner.

    Tasks in one process can impersonate each other and read each other's data, so they share a runner only if their
    profiles are equal.
    """

    rights: StepPermissions
    client: str  # the connection name of its `http` step, as written
    package: PackageSetup | None = None
    is_io: bool = False  # as in `RunnerSlot`

    def setup_message(self, settings: WorkerSettings) -> ToSandboxSetup:
        """Return the runner's setup message, which has only the credentials that its tasks use."""
        is_dynamic = "{{" in self.client  # The connection is chosen at run time.
        clients = {
            name: each for name, each in settings.http_clients.items() if is_dynamic or name == self.client
        }
        return ToSandboxSetup(self.rights.ports, clients)


def sandbox_policy_for(access_broker: AccessBroker, tenant: str) -> SandboxPolicy | None:
    """Return the tenant's sandbox policy, or None if its steps need no sandbox."""
    evaluator = access_broker.policy_evaluator(tenant)
    return (
        SandboxPolicy(evaluator, access_broker.has_links(tenant))
        if evaluator is not None and evaluator.requires_sandbox
        else None
    )


def workload_of(dispatch: Dispatch) -> SandboxWorkload:
    """Return the workload of a task that has Python steps."""
    session = dispatch.access_session
    assert session is not None
    kind = session.kind
    return SandboxWorkload(
        session.tenant,
        session.workflow,
        kind.python_steps,
        kind.http_step,
        kind.http_client,
        dispatch.package,
        dispatch.is_io,
    )


@lru_cache(maxsize=4096)
def sandbox_profile_for(policy: SandboxPolicy, workload: SandboxWorkload) -> SandboxProfile:
    """Return the profile for a workload. Cached, because every task needs it."""
    tenant, workflow, steps, http_step, client, package, is_io = workload
    names = [StepPrincipal(tenant, workflow, step) for step in ((*steps, http_step) if http_step else steps)]
    return SandboxProfile(
        policy.evaluator.permissions_for(names, by_name=policy.by_name), client, package, is_io
    )
