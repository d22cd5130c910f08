"""The async `Client` and the blocking `SyncClient` for a Thaiyyal cluster.

    async with Client("http://127.0.0.1:7410") as client:
        execution = await client.run({"nodes": […], "edges": […]}, inputs={"amount": 3})
        print(execution.final_output)

The client handles these failures for you:

- Node failover: if a node is unreachable or returns 503, the request goes to the next address immediately, and the
  client stays with the node that responds. A failed node is skipped for a few seconds while others are available.
- Region failover: if the client's region is cut off and names another, requests go there until it recovers.
- Retries: retryable errors (such as 429 and 503), lost connections, and 502 or 504 from a proxy are retried with
  exponential backoff and full jitter, never sooner than `Retry-After`. Each start has an idempotency key, so a retry
  never creates a second execution.
- Overload: a window limits the number of concurrent starts and signals. A 429 halves it, and each success widens it
  (AIMD), so a program converges on the rate that the cluster accepts.

A call raises `ApiError` if the node rejects it (`.code` is stable), and `Unreachable` if no node responds. It raises
`ApprovalRequired` if a policy requires approval first. Pass `approval` to wait for the approval instead.

Executions, workflows, time travel (`at`, `evaluate`, `lineage`) and GraphQL (`graphql`, `subscribe`) are methods of the
client. Other features are attributes, such as `client.cluster`, `client.schedules` and `client.analytics`, and are
implemented in `api/`. `Client` is defined in `_client/`, `SyncClient` in `_blocking/`, response types in `models.py`,
and the HTTP layer in `_transport/`.
"""

# Programs can also import the names that are not in `__all__`, so no import here is unused.
# ruff: noqa: F401

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from thaiyyal._blocking.client import SyncClient
from thaiyyal._client import sub_apis
from thaiyyal._client.async_client import Client
from thaiyyal._transport.addresses import DEFAULT_ADDRESS
from thaiyyal._transport.connection import ClusterConnection, RetrySettings, StreamFailures
from thaiyyal._transport.payloads import fetch_references, upload_if_large, upload_large_fields
from thaiyyal.api.access.signing import signed_fields
from thaiyyal.api.approvals.change_requests import (
    ApprovalOptions,
    ChangeRequestNotExecuted,
    ChangeRequestWaiter,
    ResponseLost,
)
from thaiyyal.api.executions import forks
from thaiyyal.api.executions.forks import ForkFrom, ForkOptions, ForkPreview
from thaiyyal.api.executions.starts import (
    WAITING_CLIENTS_LIMIT,
    Payload,
    Start,
    StartBatch,
    new_idempotency_key,
    parse_payload,
    start_body,
)
from thaiyyal.api.executions.step_logs import StepLine, StepLines, parse_step_line, parse_step_lines
from thaiyyal.api.executions.streams import StreamEvent
from thaiyyal.api.graphql.calls import GraphQLCalls, GraphQLError, GraphQLResponse
from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.errors import (
    ApiError,
    ApprovalRequired,
    ClientError,
    HandlerRejected,
    NotRecorded,
    Unreachable,
    Untrusted,
    UpdateTimeout,
)
from thaiyyal.files import File
from thaiyyal.models import (
    TERMINAL,
    Cleanup,
    CleanupStep,
    Event,
    Execution,
    ExecutionError,
    ExecutionFailed,
    ExecutionSummary,
    ExpectedTime,
    Heartbeat,
    LateResult,
    Page,
    Status,
    Step,
    Usage,
    WaitTimeout,
    Workflow,
    parse_event,
    parse_execution,
    parse_workflow,
)

if TYPE_CHECKING:
    from thaiyyal._blocking.access_control import SyncAccess
    from thaiyyal._blocking.access_sso import SyncLogins
    from thaiyyal._blocking.analytics_queries import SyncAnalytics
    from thaiyyal._blocking.approvals_decisions import SyncApprovals
    from thaiyyal._blocking.audit_compliance import SyncCompliance
    from thaiyyal._blocking.audit_log import SyncAudit
    from thaiyyal._blocking.cluster import SyncCluster
    from thaiyyal._blocking.cost import SyncCost
    from thaiyyal._blocking.dead_letters import SyncDeadLetters
    from thaiyyal._blocking.debugging_breakpoints import SyncBreakpoints
    from thaiyyal._blocking.editor_drafts import SyncDrafts
    from thaiyyal._blocking.editor_test_runs import SyncTestRuns
    from thaiyyal._blocking.integrations_connections import SyncConnections
    from thaiyyal._blocking.integrations_packages import SyncPackages
    from thaiyyal._blocking.kv import SyncKeyValue
    from thaiyyal._blocking.optimizer import SyncOptimizer
    from thaiyyal._blocking.partitions import SyncPartitions, SyncTenants
    from thaiyyal._blocking.privacy_classification import SyncClassification
    from thaiyyal._blocking.privacy_erasure import SyncErasure
    from thaiyyal._blocking.privacy_subject_requests import SyncSubjectRequests
    from thaiyyal._blocking.regions import SyncRegions
    from thaiyyal._blocking.templates_calls import SyncTemplates
    from thaiyyal._blocking.templates_catalogues import SyncCatalogues
    from thaiyyal._blocking.triggers_schedules import SyncCalendars, SyncSchedules
    from thaiyyal._blocking.triggers_webhooks import SyncWebhooks
    from thaiyyal._blocking.workflows_migrations import SyncMigrations
    from thaiyyal._blocking.workflows_releases import SyncReleases
    from thaiyyal.api.access.control import AccessCalls
    from thaiyyal.api.access.sso import LoginCalls
    from thaiyyal.api.analytics.queries import Analytics
    from thaiyyal.api.approvals.decisions import ApprovalCalls
    from thaiyyal.api.audit.compliance import ComplianceCalls
    from thaiyyal.api.audit.log import AuditCalls
    from thaiyyal.api.cluster import ClusterCalls
    from thaiyyal.api.cost import Cost
    from thaiyyal.api.dead_letters import DeadLetterCalls
    from thaiyyal.api.debugging.breakpoints import BreakpointCalls
    from thaiyyal.api.debugging.time_travel import (
        Evaluation,
        EvaluationScope,
        ExecutionSnapshot,
        Seq,
        TimeTravelCalls,
        ValueLineage,
    )
    from thaiyyal.api.editor.drafts import DraftCalls
    from thaiyyal.api.editor.test_runs import TestRunCalls
    from thaiyyal.api.integrations.connections import ConnectionCalls
    from thaiyyal.api.integrations.packages import PackageCalls
    from thaiyyal.api.kv import KeyValueCalls
    from thaiyyal.api.optimizer import OptimizerCalls
    from thaiyyal.api.partitions import PartitionCalls, TenantCalls
    from thaiyyal.api.privacy.classification import ClassificationCalls
    from thaiyyal.api.privacy.erasure import ErasureCalls
    from thaiyyal.api.privacy.subject_requests import SubjectRequestCalls
    from thaiyyal.api.regions import RegionCalls
    from thaiyyal.api.templates.calls import TemplateCalls
    from thaiyyal.api.templates.catalogues import CatalogueCalls
    from thaiyyal.api.triggers.schedules import CalendarCalls, ScheduleCalls
    from thaiyyal.api.triggers.webhooks import WebhookCalls
    from thaiyyal.api.workflows.migrations import MigrationCalls
    from thaiyyal.api.workflows.releases import ReleaseCalls

__all__ = [
    "DEFAULT_ADDRESS",
    "TERMINAL",
    "AccessCalls",
    "ApiError",
    "ApprovalOptions",
    "ApprovalRequired",
    "AuditCalls",
    "ChangeRequestNotExecuted",
    "Cleanup",
    "CleanupStep",
    "Client",
    "ClientError",
    "ClusterCalls",
    "DeadLetterCalls",
    "Event",
    "Execution",
    "ExecutionError",
    "ExecutionFailed",
    "ExecutionSummary",
    "ExpectedTime",
    "GraphQLError",
    "GraphQLResponse",
    "HandlerRejected",
    "Heartbeat",
    "KeyValueCalls",
    "LateResult",
    "NotRecorded",
    "Page",
    "ResponseLost",
    "RetrySettings",
    "Start",
    "Status",
    "Step",
    "StreamEvent",
    "SyncAccess",
    "SyncAudit",
    "SyncClient",
    "SyncCluster",
    "SyncDeadLetters",
    "SyncKeyValue",
    "Unreachable",
    "Untrusted",
    "UpdateTimeout",
    "Usage",
    "WaitTimeout",
    "Workflow",
    "new_idempotency_key",
]


if not TYPE_CHECKING:  # Type checkers would otherwise accept any name in this module.

    def __getattr__(name: str) -> Any:
        if name not in sub_apis.LAZY_NAMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return sub_apis.load(name)
