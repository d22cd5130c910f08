"""What is called otherwise than in the OpenAPI document, and what has no field. All else goes by rule:

    getExecution, listExecutions   Query.execution, Query.executions
    startExecution                 Mutation.startExecution
    steps_done                     stepsDone
    executions:read                EXECUTIONS_READ

A name in the schema is a promise: what the rules give for something new is looked at before it is released.
"""

from __future__ import annotations

import re
from typing import Any, Final

_FILE: Final = "its answer is a file, of any size"
_UPLOAD: Final = "its body is a file, of any size"
_ORIGINAL: Final = "a route of the original server; /v1 has its counterpart"
_UNAUTHENTICATED: Final = "for those who have no login: the address is their right"
_LOGIN: Final = "it comes before a login, which GraphQL needs"
_CONSOLE: Final = "a file of the web console"

EXCLUDED_OPERATIONS: Final[dict[str, str]] = {
    **dict.fromkeys(("getBackup", "getPayload", "getQuestionPayload", "exportPerson"), _FILE),
    **dict.fromkeys(("exportAnalytics", "getAnalyticsFile", "exportCost", "getCatalogueFile"), _FILE),
    "getBundle": _FILE,
    "listAnalyticsFiles": "it names files, which GraphQL does not give",
    **dict.fromkeys(("exportAudit", "exportHistory"), "its answer is a file whose very bytes are signed"),
    "exportDeadLetters": f"{_FILE}; `deadLetters` has the same in pages",
    **dict.fromkeys(("putPayload", "putWheel", "putAnalyticsLog", "putCataloguePart"), _UPLOAD),
    "importWorkflow": "its body is a file, in the format of another engine",
    **dict.fromkeys(
        (
            "originalExecute",
            "originalExecuteSaved",
            "originalValidate",
            "originalSave",
            "originalList",
            "originalLoad",
            "originalDelete",
            "originalRegisterClient",
            "originalListClients",
            "originalHealth",
            "originalHealthReady",
            "originalHealthLive",
        ),
        _ORIGINAL,
    ),
    **dict.fromkeys(("showLink", "sendByLink", "askHook", "askHookOptions", "sendToHook"), _UNAUTHENTICATED),
    **dict.fromkeys(
        (
            "beginDeviceLogin",
            "finishDeviceLogin",
            "beginBrowserLogin",
            "finishBrowserLogin",
            "renewLogin",
            "endLogin",
        ),
        _LOGIN,
    ),
    **dict.fromkeys(
        ("createSession", "renewSession", "endSession"), "it changes the credential of the request"
    ),
    **dict.fromkeys(("getRoot", "getConsoleFile"), _CONSOLE),
    **dict.fromkeys(("postGraphql", "getGraphql"), "this is GraphQL itself"),
}
"""Operations without a field, and why."""

STREAMS: Final = {"followChanges": "changes", "followExecution": "events", "followLogs": "logs"}
"""Operations whose field is one of `Subscription` (live.py)."""

READ_ONLY_POSTS: Final = frozenset(
    {"planRules", "planReach", "tryMigration", "findPerson", "listPersonReads", "searchPerson", "checkData"}
    | {"findSecrets", "planSuggestions"}
)
"""Queries, though they are posted and need a permission to change something."""

ONE_PAGE: Final = frozenset({"listBackfills"})
"""Lists, though their answers have a `cursor`: it is always null."""

FIELDS: Final = {
    "getHealthz": "health",
    "getReadyz": "readiness",
    "getLogin": "loginWays",
    "explainExecution": "why",
    "explainRights": "rights",
    "groupDeadLetters": "deadLetterGroups",
    "proveAuditRecord": "auditProof",
    "listAudit": "auditRecords",
    "listReview": "accessReview",
    "getReport": "complianceReport",
    "exportReport": "complianceReportFiles",
    "listStandards": "complianceStandards",
    "listClasses": "dataClasses",
    "getDrawnSample": "executionSample",
    "listMadeWorkflows": "workflowsFromTemplates",
    "runSql": "analyticsSql",
    "listTokens": "joinTokens",
    "createToken": "createJoinToken",
    "revokeToken": "revokeJoinToken",
    "askWhatIf": "whatIf",
}
"""By operation."""

TYPES: Final = {
    "Value": "KeptValue",  # the scalar has that name
    "Connection": "ConnectionDetails",  # Relay takes whatever ends so for a list
    "ExecutionSummary": "Execution",
    "Token": "JoinToken",
    "NewToken": "NewJoinToken",
    "ScheduleBody": "ScheduleDefinition",
    "CalendarBody": "CalendarDefinition",
    "BatchAnswerExecution": "BatchEntry",
    "BatchAnswerExecutionProblem": "RefusedStart",
    "EraseSubjectAnswer": "ErasureOrPreview",
    "DataClassOrLossGoes": "DataLoss",
    "DataCheckedPlacePlace": "PlaceKind",
    "DeadLetterGroupsGroup": "DeadLetterGroup",
    "ErasureReceiptReceipt": "ErasureStatement",
    "EvaluateTextKind": "TextKind",
    "ForceBreakerState": "ForcedState",
    "MachinesMachine": "Machine",
    "PersonReadsRead": "PersonRead",
    "PutSchedulePositions": "Positions",
    "ReplaceTrustReplace": "TrustPart",
    "RightsPermission": "AskedPermission",
    "RulesRule": "Rule",
    "StandardsCheck": "StandardCheck",
    "StandardsStandard": "Standard",
    "StepTypesFunction": "ExpressionFunction",
    "StepTypesStepType": "StepType",
    "UsageReportUsage": "UsageLine",
    "WorkflowLabelsLabel": "WorkflowLabel",
    "AnalyticsAnomaliesAnomaly": "Anomaly",
    "AnalyticsComparisonKindKind": "TimeKind",
    "AnalyticsStatu": "AnalyticsVoter",
    "AnalyticsTimeSery": "AnalyticsTimePart",
    "AnalyticsWorkflowsWorkflow": "AnalyticsWorkflow",
    "DashboardPanelShow": "PanelShow",
    "PanelBody": "Panel",
    "EventsTakenEvent": "EventTaken",
    "AutoscaleWorkNeed": "WorkNeed",
    "AutoscaleWorkNode": "NodeRoom",
    "BudgetNoticeWhat": "BudgetNoticeKind",
    "BudgetThen": "BudgetAction",
    "CostLineWhat": "CostLineKind",
    "CostNodeSizesKind": "NodeSize",
    "CostReportTables": "CostTables",
    "CostReportTotal": "CostTotal",
    "CostReportUnpriced": "Unpriced",
    "CostSizesStep": "StepSize",
    "StepSizeCpu": "CpuNeed",
    "StepSizeMemoryBytes": "MemoryNeed",
    "MemberLimits": "LimitsHolder",
    "MeterPriceBody": "MeterPrice",
    "NodePriceBody": "NodePrice",
    "PriceListMeter": "MeterPrice",
    "PriceListNode": "NodePrice",
    "ForkForecastKept": "KeptResult",
    "ForkForecastRun": "StepToRun",
    "ForkForecastWritesAgain": "RepeatedWrite",
    "MomentStepValuesGot": "MomentStepInput",
    "CatalogueInvalid": "InvalidTemplate",
    "CatalogueOf": "CatalogueOwner",
    "DrawnSampleWithheld": "WithheldValue",
    "FoundSecretsFound": "FoundSecret",
    "MadeWorkflow": "WorkflowTemplate",
    "WorkflowTemplateOrigin": "TemplateOrigin",
    "SampleVerdictDifference": "SampleDifference",
    "SampleVerdictStep": "SampleStep",
    "TemplateMissing": "MissingNeed",
    "TemplateNeedsConnection": "ConnectionNeed",
    "TemplateSigner": "CatalogueSigner",
    "TemplateTrialDifference": "SampleDifference",
    "TemplateTrialStep": "SampleStep",
    "TemplatesFacets": "TemplateFacets",
    "UpdateFromTemplateChoice": "ConflictChoice",
    "SuggestionsKind": "SuggestionKindRecord",
}
"""By the schema, or by the name that its place gives it."""

PROPERTIES: Final = {
    ("Execution", "parent"): "parentId",
    ("Execution", "origin"): "originId",
    ("Workflow", "workflow"): "definition",
    ("Moment", "id"): "executionId",  # caches would take all moments of an execution for one
    ("OriginLine", "execution"): "executionId",
    ("ForkForecast", "origin"): "originId",
    **{
        (name, "id"): "workflowId" for name in ("SuggestionInFull", "SuggestionsPlan", "WhatIf")
    },  # as of a moment
}
"""By schema and property."""

ARGUMENTS: Final = {("putValue", "key"): "idempotencyKey"}
"""Properties of a body that are called as a part of the path is."""

ENUMS: Final = {
    ("Execution", "status"): "ExecutionStatus",
    ("ApiToken", "role"): "Role",
    ("WhoAmI", "permissions"): "Permission",
    ("Rights", "answer"): "Verdict",
    ("StepUse", "action"): "StepAction",
    ("StepUse", "now"): "StepVerdict",
    ("DeadLetter", "kind"): "DeadLetterKind",
    ("AuditStream", "as"): "AuditStreamFormat",
    ("ReportCheck", "basis"): "CheckBasis",
    ("Token", "role"): "JoinTokenRole",
    ("Trigger", "state"): "TriggerState",
    ("PersonItem", "kind"): "PersonItemKind",
    ("ScheduleBody", "on_closed"): "OnClosed",
    ("TemplateChange", "kind"): "TemplateChangeKind",
    ("TemplateChange", "of"): "TemplateChangePart",
    ("SuggestionPromise", "measure"): "PromisedMeasure",
}
"""Those that stand in several places are called after one."""

SCHEMAS: Final[dict[tuple[str, str], dict[str, Any]]] = {
    ("Problem", "code"): {"type": "string"},  # each release has more
    ("Question", "form"): {"type": "array", "items": {"type": "object"}},  # as the workflow has written them
    ("LettersBody", "workflow"): {"type": "string"},  # the id of one
    ("proveAuditRecord", "number"): {"type": "integer"},  # in an address everything is a text
    **{(name, "number"): {"type": "integer"} for name in ("getSuggestion", "declineSuggestion")},
    ("getQuestion", "path"): {"type": "array", "items": {"type": "integer"}},
}
"""Properties and parameters that are taken for something else than the document says."""

EXCLUDED_PARAMETERS: Final = {
    "consistency": "a stale read would break the promise of `changesCursor`; a header says `strong` for all fields",
    "cursors": "each edge has its cursor",
}
"""Parameters without an argument, and why."""

INT32_NAMES: Final = re.compile(r"(.*_)?version|attempt|priority|steps_(total|done)|status|line|column|path")
"""Whole numbers that are an `Int`, beside those with a maximum."""


def field_name(operation: str, *, is_query: bool) -> str:
    """Of an operation."""
    name = re.sub("^(get|list)(?=[A-Z])", "", operation) if is_query else operation
    return FIELDS.get(operation) or name[0].lower() + name[1:]


def camel(name: str) -> str:
    """`steps_done` as `stepsDone`."""
    return re.sub(r"[_-](\w)", lambda found: found[1].upper(), name)


def pascal(name: str) -> str:
    """`steps_done` as `StepsDone`."""
    return name[0].upper() + camel(name[1:])


def singular(name: str) -> str:
    """Of an item, by the name of its list."""
    return re.sub("(?<!s)s$", "", re.sub("ies$", "y", name))


def constant(value: str) -> str:
    """Of an enum."""
    return re.sub(r"\W", "_", value).upper()
