"""The leader queries and mutations that several features share: executions, workflows, signals, approvals."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from node.api.shared.updates import UpdateView, get_update, send_update
from node.authorization.caller import current_caller
from node.authorization.permissions import Permission
from node.authorization.tenants import own_tenant
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.engine import (
    ExecutionEvent,
    ExecutionSummary,
    ExecutionView,
    RegistrationOptions,
    WorkflowView,
)
from node.coordinator.leader.operations.approvals import ApprovalRequestView, read_approval_request
from node.coordinator.leader.operations.signals import StepLocation
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.errors import NotFound
from node.schema.pages import Page
from node.values.fields import BigValue, Plain
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class GetTenantHome(Query[TenantHome | None], frozen=True):
    """Returns a partition's own record of a tenant. While the tenant is paused, it waits up to a second."""

    method = "engine.tenant_home"
    allowed_callers = "any node"
    name: str

    async def execute(self, leader: Coordinator) -> TenantHome | None:
        with suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                while (home := leader.state.tenant_homes.get(self.name)) and home.phase in (
                    "closed",
                    "incoming",
                ):
                    await leader.next_applied().wait()
        return leader.state.tenant_homes.get(self.name)


class ListExecutions(Query[Page[ExecutionSummary]], frozen=True, kw_only=True):
    """Lists executions, newest first.

    `text` matches part of the id, workflow, business key, tags or error, ignoring case. `since` and `until` bound the
    creation time. A page can be short or empty and still have a cursor.
    """

    method = "engine.list"
    allowed_callers = "any node"
    allows_local_read = True
    status: str | None = None
    workflow: str | None = None
    tag: tuple[str, str] | None = None
    limit: int = 50
    cursor: str | None = None
    text: str | None = None
    since: float | None = None
    until: float | None = None
    business_key: str = ""

    async def execute(self, leader: Coordinator) -> Page[ExecutionSummary]:
        return await leader.executions.page(
            status=self.status,
            workflow=self.workflow,
            tag=self.tag,
            text=self.text,
            since=self.since,
            until=self.until,
            limit=self.limit,
            cursor=self.cursor,
            business_keys=leader.starts.options.stored_forms(own_tenant(), self.business_key)
            if self.business_key
            else (),
        )


class ListPermissions(Query[list[Permission]], frozen=True):
    """Lists the permissions that policies and grants give the caller on any resource of its tenant."""

    method = "engine.permitted"
    allowed_callers = "any node"
    allows_local_read = True

    async def execute(self, leader: Coordinator) -> list[Permission]:
        caller = current_caller()
        return leader.authorizer.permitted(caller) if caller is not None else []


class GetWorkflow(Query[WorkflowView], frozen=True):
    """Fetches a registered workflow, or raises `NotFound`."""

    method = "engine.workflow"
    allowed_callers = "any node"
    allows_local_read = True
    workflow_id: str
    version: VersionPin = None

    async def execute(self, leader: Coordinator) -> WorkflowView:
        return leader.workflows.get(self.workflow_id, self.version)


class ListWorkflows(Query[tuple[list[WorkflowView], str | None]], frozen=True):
    """Lists the current version of each workflow by id, with the cursor for the next page."""

    method = "engine.workflows"
    allowed_callers = "any node"
    allows_local_read = True
    limit: int = 100
    cursor: str | None = None

    async def execute(self, leader: Coordinator) -> tuple[list[WorkflowView], str | None]:
        return leader.workflows.page(limit=self.limit, cursor=self.cursor)


class RegisterWorkflowMutation(Mutation[WorkflowView], frozen=True, tag=3):
    """Registers a workflow. An equivalent definition does not create a new version.

    Raises `Conflict` if `if_version` or `if_hash` does not match. The registration command describes both.
    """

    allowed_callers = "any node"
    workflow_id: str
    payload: Plain
    name: str = ""
    description: str = ""
    if_version: int | None = None
    if_hash: str | None = None
    options: RegistrationOptions | None = msgspec.field(default=None, name="wishes")
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> WorkflowView:
        return await leader.workflows.register(
            workflow_id=self.workflow_id,
            payload=self.payload,
            name=self.name,
            description=self.description,
            if_version=self.if_version,
            if_hash=self.if_hash,
            options=self.options,
            key=self.key,
        )


class DeleteWorkflowMutation(Mutation[None], frozen=True, tag=4):
    """Deletes a workflow, or raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    workflow_id: str
    force: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.workflows.delete(self.workflow_id, force=self.force)
        except NotFound:
            if not in_doubt:
                raise


class GetApproval(Query[ApprovalRequestView], frozen=True):
    """Fetches an open or closed approval. Raises `NotFound`, also if the step has not started waiting."""

    method = "engine.question"
    allowed_callers = "any node"
    execution_id: str
    step: str
    path: tuple[int, ...] = ()

    async def execute(self, leader: Coordinator) -> ApprovalRequestView:
        return await read_approval_request(leader, self.execution_id, self.step, self.path)


class SendSignal(Mutation[ExecutionView], frozen=True, tag=2):
    """Sends a value to the step that waits for the signal `name`, now or later. See `SignalHandler.send`."""

    allowed_callers = "any node"
    execution_id: str
    name: str
    payload: BigValue
    key: OnceKey = ""

    @property
    def at(self) -> StepLocation | None:
        """The target step and loop path. None means any step that waits for the signal."""
        return None

    @property
    def request_digest(self) -> str:
        """The digest that detects a reused idempotency key. "" accepts any repetition of the key."""
        return ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        return await leader.signals.send(
            self.execution_id, self.name, self.payload, key=self.key, digest=self.request_digest, at=self.at
        )


class SendSignalToStep(SendSignal, frozen=True, tag=8):
    """Sends a signal to one step and loop path, which must be waiting for it now.

    With an empty `step`, it is the same as `SendSignal`, except that a leader of release 0.23.0
    also checks that the signal cannot decide the wrong round of an approval.
    """

    step: str = ""
    path: tuple[int, ...] = ()
    require_path: bool = True  # Only a leader of release 0.23.0 reads this, in `SendSignalByKey`.
    digest: str = ""  # See `signal_digest`.

    @property
    def request_digest(self) -> str:
        """The digest that detects a reused idempotency key."""
        return self.digest

    @property
    def at(self) -> StepLocation | None:
        """The step and loop path that receive the signal, if it names them."""
        return (self.step, self.path) if self.step else None


class SendSignalByKey(SendSignalToStep, frozen=True, tag=510):
    """Sends a signal to the execution that a business key names now. See `commands.SignalByKey`."""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        return await leader.signals.send(
            self.execution_id,
            self.name,
            self.payload,
            key=self.key,
            digest=self.digest,
            at=self.at,
            by_key=True,
        )


class SendUpdate(Mutation[UpdateView], frozen=True, tag=740):
    """Runs an update once for its `key`, and waits for the reply for up to `wait_s`, but only for a few seconds.

    With `follows`, an execution that has restarted stands for its successor.
    """

    allowed_callers = "any node"
    is_remembered = False
    execution_id: str
    name: str
    payload: BigValue
    key: OnceKey
    digest: str = ""  # See `signal_digest`.
    wait_s: float = 0.0
    follows: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> UpdateView:
        return await send_update(
            leader,
            self.execution_id,
            self.name,
            self.payload,
            self.key,
            self.digest,
            self.wait_s,
            follows=self.follows,
        )


class GetUpdate(Query[UpdateView], frozen=True):
    """Waits for the reply to an earlier update, like `SendUpdate`. Raises NotFound."""

    method = "engine.update"
    allowed_callers = "any node"
    execution_id: str
    name: str
    key: str
    wait_s: float = 0.0

    async def execute(self, leader: Coordinator) -> UpdateView:
        return await get_update(leader, self.execution_id, self.name, self.key, self.wait_s)


class GetDeclaredTypes(Query[str], frozen=True):
    """Returns the `types` of an execution's workflow or of a registered one, as JSON. It needs feature level 21."""

    method = "engine.types"
    allowed_callers = "any node"
    tenant: str
    workflow_id: str = ""
    version: VersionPin = None
    execution_id: str = ""

    async def execute(self, leader: Coordinator) -> str:
        x = (await leader.executions.live_or_ended(self.execution_id))[0] if self.execution_id else None
        if x is not None and self.version is None:
            compiled = await leader.definition_cache.compiled(await leader.definitions.payload_of(x), x.plan)
        else:
            id = self.workflow_id if x is None else x.workflow_id
            compiled = await leader.workflows.compiled_version(
                leader.workflows.version_for_start(self.tenant, id, self.version)
            )
        return msgspec.json.encode(compiled.types).decode()


class GetHistory(Query[list[ExecutionEvent]], frozen=True):
    """Lists an execution's events with `seq > after`. Raises NotFound."""

    method = "engine.history"
    allowed_callers = "any node"
    allows_local_read = True
    execution_id: str
    after: int = 0
    limit: int = 1000

    async def execute(self, leader: Coordinator) -> list[ExecutionEvent]:
        return await leader.executions.history(self.execution_id, after=self.after, limit=self.limit)
