"""Keeps the import paths and names of earlier releases working.

For example, `from thaiyyal.letters import LetterCalls` imports `DeadLetterCalls` from `thaiyyal.api.dead_letters`,
and `client.analytics.goals()` calls `client.analytics.slos()`. Every old name is defined here.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping
from functools import wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final, ParamSpec, TypeVar, cast

MOVED: Final = {
    "access": "api.access.control",
    "analytics": "api.analytics.queries",
    "analytics_files": "api.analytics.files",
    "answers": "models",
    "audit": "api.audit.log",
    "audit_streams": "api.audit.streams",
    "backup_stream": "api.backup",
    "breakpoints": "api.debugging.breakpoints",
    "catalogues": "api.templates.catalogues",
    "certificates": "contract.certificates",
    "cluster": "api.cluster",
    "compliance": "api.audit.compliance",
    "connection": "_transport.connection",
    "connections": "api.integrations.connections",
    "contract.calling": "contract.invocation",
    "contract.describing": "contract.introspection",
    "contract.hints": "contract.type_hints",
    "contract.plain": "contract.serialization",
    "cost": "api.cost",
    "credentials": "_transport.credentials",
    "decisions": "api.approvals.decisions",
    "drafts": "api.editor.drafts",
    "elsewhere": "_transport.failover",
    "erasure": "api.privacy.erasure",
    "forks": "api.executions.forks",
    "graphql": "api.graphql.calls",
    "graphql_text": "api.graphql.documents",
    "held": "api.approvals.change_requests",
    "kept_logins": "_transport.login_store",
    "letters": "api.dead_letters",
    "logins": "api.access.sso",
    "logs": "api.executions.step_logs",
    "lookout": "_transport.liveness",
    "marks": "api.privacy.classification",
    "meters": "contract.meters",
    "migrations": "api.workflows.migrations",
    "moments": "api.debugging.time_travel",
    "names": "api.workflows.names",
    "optimizing": "api.optimizer",
    "packages": "api.integrations.packages",
    "people": "api.privacy.subject_requests",
    "questions": "api.approvals.details",
    "regions": "api.regions",
    "releases": "api.workflows.releases",
    "schedules": "api.triggers.schedules",
    "signing": "api.access.signing",
    "starts": "api.executions.starts",
    "templates": "api.templates.calls",
    "trials": "api.editor.test_runs",
    "triggers": "api.triggers.message_triggers",
    "uploads": "_transport.payloads",
    "values": "api.kv",
    "ways": "_transport.endpoints",
}
"""The current path of each released module that has moved. Both paths are relative to `thaiyyal`."""

RENAMED: Final = {
    "analytics": {"Answer": "JsonObject", "ask_tables": "query_tables"},
    "analytics_files": {"Write": "ChunkWriter", "Exported": "ExportSummary"},
    "answers": {
        "execution_of": "parse_execution",
        "expected_time_of": "parse_expected_time",
        "event_of": "parse_event",
        "workflow_of": "parse_workflow",
        "compatibility_of": "parse_compatibility",
    },
    "backup_stream": {"prefix": "key_file_prefix", "Splitter": "BackupSplitter"},
    "breakpoints": {"HeldStep": "PausedStep"},
    "client": {
        "event_of": "parse_event",
        "execution_of": "parse_execution",
        "workflow_of": "parse_workflow",
        "Connection": "ClusterConnection",
        "Losses": "StreamFailures",
        "Forecast": "ForkPreview",
        "HeldCalls": "ChangeRequestWaiter",
        "line_of": "parse_step_line",
        "Pin": "VersionPin",
        "WITHOUT_WAITING": "WAITING_CLIENTS_LIMIT",
        "Batch": "StartBatch",
        "payload_of": "parse_payload",
        "fetched": "fetch_references",
        "fields_ahead": "upload_large_fields",
        "sent_ahead": "upload_if_large",
        "LetterCalls": "DeadLetterCalls",
        "SyncLetters": "SyncDeadLetters",
        "MarkCalls": "ClassificationCalls",
        "SyncMarks": "SyncClassification",
        "Moment": "ExecutionSnapshot",
        "MomentCalls": "TimeTravelCalls",
        "Origin": "ValueLineage",
        "Where": "EvaluationScope",
        "Optimizing": "OptimizerCalls",
        "SyncOptimizing": "SyncOptimizer",
        "PeopleCalls": "SubjectRequestCalls",
        "SyncPeople": "SyncSubjectRequests",
        "SyncTrials": "SyncTestRuns",
        "TrialCalls": "TestRunCalls",
        "AnswerLost": "ResponseLost",
        "DecisionCalls": "ApprovalCalls",
        "GraphQLAnswer": "GraphQLResponse",
        "NotDone": "ChangeRequestNotExecuted",
        "SyncDecisions": "SyncApprovals",
        "SyncValues": "SyncKeyValue",
        "ValueCalls": "KeyValueCalls",
        "WaitsForAgreement": "ApprovalRequired",
        "WhenHeld": "ApprovalOptions",
    },
    "cluster": {"Token": "JoinToken"},
    "connection": {
        "AfterHold": "ChangeRequestCallback",
        "Passing": "TransientFailure",
        "Connection": "ClusterConnection",
        "Losses": "StreamFailures",
        "Patience": "RetryBudget",
        "Window": "ConcurrencyWindow",
        "Addresses": "AddressSelector",
        "normal_address": "normalize_address",
        "DEFINITE": "NO_EFFECT_CODES",
        "HEADER_KEY": "HEADER_SAFE_KEY",
        "seconds_of": "parse_retry_after",
    },
    "connections": {"KeptConnection": "StoredConnection", "NodeTest": "NodeTestResult"},
    "contract.calling": {
        "partitions_of": "list_partitions",
        "checked": "validate_yielded",
    },
    "contract.describing": {"members_of": "connection_fields", "names_of": "annotation_namespace"},
    "contract.hints": {"Reader": "AnnotationReader", "default_of": "public_default"},
    "cost": {"Scope": "CostScope"},
    "credentials": {
        "directories": "credential_directories",
        "file_name": "credential_file_name",
        "local_access": "find_local_access",
        "is_here": "is_loopback_host",
        "read_access": "read_local_access",
    },
    "decisions": {
        "ENDS": "FINAL_STATUSES",
        "Decision": "ChangeRequest",
        "DecisionCalls": "ApprovalCalls",
        "SyncDecisions": "SyncApprovals",
        "signal_of": "parse_approval_id",
        "pauses_s": "poll_delays_s",
        "with_answer": "wait_for_stored_response",
    },
    "elsewhere": {
        "followed_max": "failover_addresses_max",
        "named_in": "parse_failover_hint",
        "may_follow": "is_safe_failover",
        "Detour": "FailoverCandidates",
        "Away": "RegionFailover",
    },
    "erasure": {
        "Hold": "LegalHold",
        "Counts": "ErasureCounts",
        "Preview": "ErasurePreview",
        "Wait": "ErasureBlocker",
    },
    "errors": {"named_in": "parse_failover_hint", "WaitsForAgreement": "ApprovalRequired"},
    "forks": {"ForecastStep": "ForkPreviewStep", "Forecast": "ForkPreview"},
    "graphql": {
        "KEYED": "IDEMPOTENT_MUTATIONS",
        "GraphQLAnswer": "GraphQLResponse",
        "MutationWaits": "MutationApprovalRequired",
    },
    "graphql_text": {"operation_of": "find_operation", "waited_s": "clamp_wait_s"},
    "held": {
        "HeldCalls": "ChangeRequestWaiter",
        "AnswerLost": "ResponseLost",
        "NotDone": "ChangeRequestNotExecuted",
        "WhenHeld": "ApprovalOptions",
    },
    "kept_logins": {
        "FILE": "LOGINS_FILE",
        "Login": "StoredLogin",
        "login_of": "parse_login",
        "login_for": "find_login",
        "keep_login": "save_login",
        "forget_login": "delete_login",
        "changing_logins": "lock_login_store",
    },
    "letters": {
        "LetterGroup": "DeadLetterGroup",
        "LetterChanges": "DeadLetterBulkResult",
        "LetterCalls": "DeadLetterCalls",
        "SyncLetters": "SyncDeadLetters",
    },
    "logs": {"line_of": "parse_step_line"},
    "lookout": {"Lookout": "HostLivenessMonitor"},
    "marks": {
        "ByName": "DataClassesByName",
        "Marks": "Classification",
        "WayStep": "DataFlowStep",
        "WayExit": "DataFlowExit",
        "Way": "DataFlow",
        "Resealed": "ReencryptionResult",
        "MarkCalls": "ClassificationCalls",
        "SyncMarks": "SyncClassification",
    },
    "moments": {
        "Where": "EvaluationScope",
        "Round": "LoopIteration",
        "Change": "ValueChange",
        "Moment": "ExecutionSnapshot",
        "Origin": "ValueLineage",
        "MomentCalls": "TimeTravelCalls",
        "moment_of": "parse_snapshot",
        "evaluation_of": "parse_evaluation",
        "origin_of": "parse_lineage",
    },
    "names": {"Pin": "VersionPin", "pin_of": "parse_pin", "name_with": "format_pinned_name"},
    "optimizing": {
        "Terms": "ExperimentOptions",
        "Optimizing": "OptimizerCalls",
        "SyncOptimizing": "SyncOptimizer",
    },
    "people": {
        "Answer": "JsonObject",
        "Progress": "ProgressCallback",
        "STOPPED": "EXPORT_STOPPED_MARKER",
        "PeopleCalls": "SubjectRequestCalls",
        "SyncPeople": "SyncSubjectRequests",
    },
    "questions": {
        "YES_OR_NO": "DEFAULT_CHOICES",
        "Question": "ApprovalDetails",
        "question_id": "format_approval_step_id",
        "place_of": "parse_approval_step_id",
        "question_of": "parse_approval_details",
    },
    "regions": {"Drain": "RegionDrain", "Regions": "RegionsOverview"},
    "releases": {"Move": "LabelMove", "Side": "CanaryStatistics", "Use": "VersionUsage"},
    "schedules": {"Moment": "TimeInput", "DueTime": "ScheduledTime", "Decision": "ScheduleLogEntry"},
    "signing": {"key_text": "public_key_text", "check_no_key": "reject_private_key"},
    "starts": {
        "WITHOUT_WAITING": "WAITING_CLIENTS_LIMIT",
        "payload_of": "parse_payload",
        "Batch": "StartBatch",
    },
    "templates": {
        "Answer": "JsonObject",
        "Filters": "TemplateFilters",
        "Making": "TemplateUseOptions",
        "Updating": "TemplateUpdateOptions",
    },
    "testing": {"checked": "validate_yielded"},
    "trials": {
        "Source": "SampleDataSource",
        "Sight": "StepScope",
        "Evaluation": "ExpressionResult",
        "Trial": "TestRun",
        "Verdict": "SampleVerdict",
        "verdict_of": "parse_verdict",
        "TrialCalls": "TestRunCalls",
        "SyncTrials": "SyncTestRuns",
    },
    "triggers": {
        "Trigger": "MessageTriggerStatus",
        "WouldStart": "DryRunStart",
        "trigger_of": "parse_trigger_status",
    },
    "uploads": {
        "BESIDE_NAMES_MAX": "INLINE_WITH_REFERENCES_MAX",
        "sent_ahead": "upload_if_large",
        "fields_ahead": "upload_large_fields",
        "fetched": "fetch_references",
    },
    "values": {
        "Connection": "ClusterConnection",
        "SyncValues": "SyncKeyValue",
        "ValueCalls": "KeyValueCalls",
    },
    "ways": {"Way": "Endpoint", "Ways": "EndpointResolver"},
}
"""The current name of each released name that has changed, by released module."""

EXPORTED: Final = ["GraphQLAnswer", "NotDone", "WaitsForAgreement", "WhenHeld"]
"""The old names that `from thaiyyal import *` provides."""

EXPORTED_BY_CLIENT: Final = [
    *EXPORTED,
    "AnswerLost",
    "LetterCalls",
    "SyncLetters",
    "SyncValues",
    "ValueCalls",
]
"""The old names that `from thaiyyal.client import *` provides."""

MEMBERS: Final = {
    "AccessCalls": {"reach": "egress_log", "plan_reach": "plan_egress"},
    "Analytics": {"goals": "slos", "goal": "slo", "put_goal": "put_slo", "delete_goal": "delete_slo"},
    "ApiError": {"elsewhere": "failover_addresses"},
    "Approval": {"question": "details_id"},
    "ApprovalCalls": {
        "agree": "approve",
        "refuse": "reject",
        "urgent": "break_glass",
        "question": "details",
        "answer": "decide",
        "hand_on": "delegate",
        "ask_back": "ask",
    },
    "ApprovalRequired": {"thing": "resource"},
    "AuditCalls": {"seal": "finalize"},
    "BreakpointCalls": {"go_on": "resume"},
    "ChangeRequestNotExecuted": {"decision": "change_request"},
    "ClassificationCalls": {"way": "data_flow", "reseal": "reclassify"},
    "Client": {
        "decisions": "approvals",
        "marks": "classification",
        "optimizing": "optimizer",
        "people": "subject_requests",
        "trials": "test_runs",
        "values": "kv",
        "bundle": "debug_bundle",
        "origin": "lineage",
        "owes_reason": "needs_reason",
    },
    "ClusterCalls": {"new_data_key": "rotate_data_key", "new_link_key": "rotate_link_key"},
    "ComplianceCalls": {"answer_review": "submit_review"},
    "ErasureCalls": {"holds": "legal_holds", "hold": "put_legal_hold", "release": "delete_legal_hold"},
    "GraphQLError": {"answer": "response"},
    "GraphQLResponse": {"whole": "data_or_raise"},
    "OptimizerCalls": {"look": "analyze", "try_out": "start_experiment"},
    "ReleaseCalls": {"hold": "pause", "go_on": "resume", "use": "usage"},
    "ResponseLost": {"decision": "change_request"},
    "RetrySettings": {
        "answer_timeout_s": "response_timeout_s",
        "at_once_max": "concurrency_max",
        "elsewhere": "region_failover",
        "home_s": "failback_interval_s",
        "late_s": "liveness_check_after_s",
        "rest_s": "cooldown_s",
    },
    "ScheduleCalls": {"begin": "seek", "new_address": "rotate_url"},
    "TemplateCalls": {"trial": "test"},
    "TestRunCalls": {"look": "scope"},
}
"""The current name of each method and attribute that has changed, by class. `with_old_names` applies it."""

ARGUMENTS: Final = {
    "AccessCalls": {
        "put_rules": {"everywhere": "all_tenants"},
        "rotate_identity": {"at_once": "immediately"},
        "rules": {"everywhere": "all_tenants"},
        "why_step": {"thing": "resource"},
    },
    "ApprovalCalls": {name: {"question": "approval"} for name in ("ask", "decide", "delegate", "reply")},
    "BreakpointCalls": {"add": {"most": "paused_max"}},
    "Client": {
        "__init__": {"when_held": "approval"},
        "link_secret": {"place": "location"},
        "register_workflow": {"hold": "stage"},
    },
    "ComplianceCalls": {"submit_review": {"keep": "confirm", "take_away": "revoke"}},
    "ErasureCalls": {"put_class": {"keep_s": "retention_s"}, "would_expire": {"keep_s": "retention_s"}},
    "RetrySettings": {"__init__": MEMBERS["RetrySettings"]},
    "TemplateCalls": {
        "test": {"answers": "parameters", "asks_others": "request_approval"},
        "update": {"answers": "parameters", "hold": "stage"},
        "use": {"answers": "parameters", "hold": "stage"},
    },
    "TestRunCalls": {"get": {"trial_id": "test_run_id"}, "verdict": {"trial_id": "test_run_id"}},
}
"""The current name of each argument that has changed, by class and method. `with_old_names` applies it."""

FIELDS: Final = {
    "Approval": {"agreed": "approved_by"},
    "ApprovalDetails": {"may_answer": "may_decide", "talk": "activity"},
    "Breakpoint": {"held": "paused", "most": "paused_max"},
    "CanaryStatistics": {"judged": "analyzed", "under_way": "running"},
    "ChangeRequest": {"answer": "response", "may_agree": "may_approve", "thing": "resource"},
    "Cluster": {"answered_by": "served_by", "feature_level_held_by": "feature_level_limited_by"},
    "DataClass": {"keep_s": "retention_s"},
    "DataFlowStep": {"brings": "introduces", "lets_go": "declassifies"},
    "Drill": {"asked_at": "requested_at"},
    "Erasure": {"asked_at": "requested_at"},
    "ErasurePreview": {"held": "on_legal_hold", "holds": "legal_holds"},
    "Execution": {"expected_end": "eta"},
    "ExecutionSnapshot": {"rounds": "iterations"},
    "ExpressionResult": {"cut": "truncated"},
    "ForkPreview": {"kept": "reused"},
    "LoginCode": {"address": "url", "address_with_code": "url_with_code"},
    "Member": {
        "expected_empty": "drain_eta",
        "gone_by": "shutdown_at",
        "has_walls": "has_sandbox",
        "why_no_walls": "no_sandbox_reason",
        "why_watched": "no_kernel_limits_reason",
    },
    "MessageTriggerStatus": {"behind": "lag"},
    "Migration": {"held": "waiting"},
    "Partition": {"behind": "lag"},
    "ReencryptionResult": {"sealed": "encrypted"},
    "RegionsOverview": {"answered_by": "served_by", "answered_in": "served_in"},
    "Schedule": {"address": "webhook_url"},
    "Scrub": {"begun_at": "started_at"},
    "StepScope": {"cut": "truncated"},
    "StepValues": {"gave": "result", "got": "inputs"},
    "Workflow": {"turned_back": "rolled_back"},
}
"""The current name of each field of a result that has changed, by class. See `RenamedField`."""

_T = TypeVar("_T")
_P = ParamSpec("_P")
TYPE_VARIABLES: Final[dict[str, dict[str, object]]] = {
    **{
        module: {"T": _T}
        for module in ("analytics_files", "answers", "client", "cluster", "connections", "letters", "marks")
    },
    "erasure": {"T": _T, "P": _P},
}
"""The type variables that a released module exported, and that the current module does not need."""


def add_old_names(released: str, namespace: dict[str, object]) -> None:
    """Add the old names of a released module to its namespace, except for names that it imports lazily."""
    namespace.update(TYPE_VARIABLES.get(released, {}))
    for old, new in RENAMED.get(released, {}).items():
        if new in namespace:
            namespace[old] = namespace[new]


class RenamedField[T]:
    """The current name of a dataclass field in `FIELDS`.

    The field is still declared under its old name, because that is its key in the API and in `dataclasses.asdict`.
    """

    def __set_name__(self, owner: type, name: str) -> None:
        [self._field] = [old for old, new in FIELDS[owner.__name__].items() if new == name]

    def __get__(self, instance: object, owner: type | None = None) -> T:
        return cast(T, self if instance is None else getattr(instance, self._field))


class OldName:
    """An old name of a method or attribute. Unlike a property, it can be assigned, for example to a mock."""

    def __init__(self, current: str) -> None:
        self._current = current

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return getattr(owner, self._current, self)
        return getattr(instance, self._current)


def with_old_names[T](name: str) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that adds the old names that `MEMBERS` and `ARGUMENTS` list for `name`."""

    def decorate(kind: type[T]) -> type[T]:
        for method, renamed in ARGUMENTS.get(name, {}).items():
            setattr(kind, method, _with_old_arguments(getattr(kind, method), renamed))
        for old, new in MEMBERS.get(name, {}).items():
            setattr(kind, old, OldName(new))
        return kind

    return decorate


def _with_old_arguments(function: Callable[..., Any], renamed: Mapping[str, str]) -> Callable[..., Any]:
    """Wrap a function so that it also accepts the old names of its arguments as keywords."""

    def call(*args: Any, **keywords: Any) -> Any:
        # The old name wins, because `dataclasses.replace` passes every current name too.
        for old in renamed.keys() & keywords.keys():
            keywords[renamed[old]] = keywords.pop(old)
        return function(*args, **keywords)

    async def call_async(*args: Any, **keywords: Any) -> Any:
        return await call(*args, **keywords)

    wrapper: Any = wraps(function)(call_async if inspect.iscoroutinefunction(function) else call)
    # Tools such as `mock.create_autospec` check calls against the signature.
    signature = inspect.signature(function)
    added = [inspect.Parameter(old, inspect.Parameter.KEYWORD_ONLY, default=...) for old in renamed]
    parameters = sorted([*signature.parameters.values(), *added], key=lambda each: each.kind)
    wrapper.__signature__ = signature.replace(parameters=parameters)
    return cast(Callable[..., Any], wrapper)


def _add_blocking_classes(current: str, namespace: dict[str, object]) -> None:
    """Add the blocking classes, which a released module defined next to its async ones."""
    from importlib.util import find_spec  # Programs that use no old path do not need it.

    path = "thaiyyal._blocking." + current.removeprefix("api.").replace(".", "_")
    if current.startswith("api.") and find_spec(path):
        namespace.update({k: v for k, v in vars(import_module(path)).items() if k.startswith("Sync")})


class AliasImporter:
    """An import hook that resolves a released module path to the current module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        package, _, released = name.partition(".")
        if package != "thaiyyal" or released not in MOVED:
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type]  # The base class is slow to import.

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder module, which `exec_module` replaces."""

    def exec_module(self, placeholder: ModuleType) -> None:
        """Register the current module under the released path, and add the released names to it."""
        released = placeholder.__name__.removeprefix("thaiyyal.")
        module = import_module(f"thaiyyal.{MOVED[released]}")
        _add_blocking_classes(MOVED[released], vars(module))
        add_old_names(released, vars(module))
        # Another thread that imports the same path may already hold the placeholder.
        vars(placeholder).update({k: v for k, v in vars(module).items() if not k.startswith("__")})
        sys.modules[placeholder.__name__] = module
