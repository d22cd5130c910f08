"""Serves the queries of `analytics` steps through each node's access broker.

The tenant always comes from the attempt, never from the runner. A step has no login, and anyone who may read its
execution sees its rows. So if policies could let a user read one workflow but not another, the step needs its own
permit:

    permit (principal in Workflow::"weekly_report", action == Action::"identity",
            resource == Audience::"thaiyyal.api.analytics.queries");

The leader checks this against the latest policies, and also looks up saved queries. Authors are checked when they
submit the workflow (node/coordinator/leader/versions/registry.py).
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.api.responses.json_types import render
from node.api.shared.analytics_query import TenantScope
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission
from node.authorization.policies import load_policies
from node.authorization.step_evaluator import StepPrincipal, default_decision, denial_reason
from node.authorization.step_schema import actions_of
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.state.auth.rbac import ALL
from node.errors import NotFound, NotLeader, OutcomeUnknown, RequestInvalid, ThaiyyalError, Unavailable
from node.features.analytics import limits
from node.features.analytics.analytics_queries import Params, Select
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.saved_queries.state import SAVED_QUERIES, query_not_found_message
from node.features.analytics.sql_response import SqlResponse
from node.worker.broker.access_broker import AccessSession, StepRefused

AUDIENCE: Final = "thaiyyal.analytics"
# The leader takes an `_AdmissionRequest`, and returns the SQL of the saved query that it names, if any.
ADMIT_METHOD: Final = "analytics.admit"
LEADER_WAIT_S: Final = 10.0
"""How long a step waits for a leader."""
_NAME_CHARS_MAX: Final = 200
_NON_READ_PERMISSIONS: Final = frozenset(map(str, Permission)) - {str(Permission.READ)}


class QueryInvalid(ThaiyyalError):
    """A step's query is invalid. The error code matches the detail code that the API reports."""

    code = "query_invalid"
    definite = True


class _StepRequest(Struct, frozen=True, forbid_unknown_fields=True):
    sql: Annotated[str, Meta(max_length=limits.query_chars_max)]
    query: Annotated[str, Meta(max_length=_NAME_CHARS_MAX)]
    params: Params


class _AdmissionRequest(Struct, frozen=True, array_like=True):
    who: StepPrincipal
    query: str


class AnalyticsStepHandler:
    """Authorizes and runs the queries of `analytics` steps. `AnalyticsService` creates one on every node."""

    def __init__(self, tables: AnalyticsQueryRouter) -> None:
        self._tables = tables
        self._node = node = tables.node
        self._leader_client = LeaderClient(node.calls, node.watch)
        node.access_broker.register_provider("rows", self._run_query)
        if node.coordinator is not None:
            node.calls.serve(ADMIT_METHOD, self._on_admit)

    async def _run_query(self, visit: AccessSession, step: str, thing: str) -> bytes:
        """Run a step's query, and return the same JSON as `POST /v1/analytics/sql`."""
        try:
            request = msgspec.json.decode(thing, type=_StepRequest)
        except (msgspec.MsgspecError, UnicodeError) as error:
            raise QueryInvalid(f"the query is malformed: {error}") from None
        with acting_as(None):
            saved = await self._request_admission(_AdmissionRequest(visit.name(step), request.query))
            select = Select((saved or request.sql).removeprefix("\ufeff"), params=request.params)
            try:
                found = await self._tables.run_query(select, TenantScope(visit.tenant))
            except RequestInvalid as error:
                raise QueryInvalid(error.message) from None
        return msgspec.json.encode(render(SqlResponse.of(found)))

    async def _request_admission(self, request: _AdmissionRequest) -> str:
        try:
            encoded = msgspec.msgpack.encode(request)
            return (
                await self._leader_client.call(
                    ADMIT_METHOD, encoded, patience_s=LEADER_WAIT_S, repeatable=True
                )
            ).decode()
        except (NotLeader, OutcomeUnknown) as error:
            raise Unavailable(error.message) from None

    async def _on_admit(self, caller: str, payload: bytes) -> bytes:
        coordinator = self._node.coordinator
        assert coordinator is not None, "it is served"
        request = msgspec.msgpack.decode(payload, type=_AdmissionRequest)
        if coordinator.is_leading:
            await coordinator.commands.read_barrier()
        if not coordinator.is_leading:
            raise NotLeader(f"{self._node.node_id} is not the leader")
        tenant, texts = request.who.tenant, coordinator.state.rights.texts
        if any(_may_hide_workflows(texts[owner].text) for owner in (ALL, tenant) if owner in texts):
            self._check_permit(request.who)
        if not request.query:
            return b""
        if (saved := SAVED_QUERIES.of(coordinator.state).get((tenant, request.query))) is None:
            raise NotFound(query_not_found_message(request.query))
        return saved.sql.encode()

    def _check_permit(self, who: StepPrincipal) -> None:
        evaluator = self._node.access_broker.policy_evaluator(who.tenant)
        verdict = (
            default_decision("identity") if evaluator is None else evaluator.decide(who, "identity", AUDIENCE)
        )
        if verdict.answer == "yes":
            return
        principal = f"Workflow::{json.dumps(who.workflow or 'ID')}"
        permit = f'permit (principal in {principal}, action == Action::"identity", resource == Audience::"{AUDIENCE}");'
        raise StepRefused(
            f"step {who} may not read the analytics tables: {denial_reason(verdict)}, and the tenant's access "
            "rules may hide workflows from users who read its results. "
            f"{'An' if who.workflow else 'Register the workflow; an'} admin can give it access to all "
            f"workflows with this rule: {permit}"
        )


@lru_cache(maxsize=256)
def _may_hide_workflows(text: str) -> bool:
    """Return whether these policies could let a user access one workflow but not read the executions of another."""
    for rule in load_policies(text):
        if not rule.step_actions:
            actions = actions_of(json.loads(rule.canonical_json))
            if rule.permits or not actions or not _NON_READ_PERMISSIONS.issuperset(actions):
                return True
    return False
