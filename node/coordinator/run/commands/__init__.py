"""The coordinator's core commands, with one module per subject. Read `starts.py` and `executions.py` first.

The commands of features are in their folders (node/features). Tags below 200 are reserved, and a feature uses the next
free ones.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.run.commands.approvals import PostApprovalMessage
from node.coordinator.run.commands.breakers import ForceBreaker, MoveBreaker, ParkAttempts, ReleaseAttempts
from node.coordinator.run.commands.change_requests import (
    ClaimChangeRequest,
)
from node.coordinator.run.commands.children import ContinueChild
from node.coordinator.run.commands.dead_letters import (
    PurgeDeadLettersCommand,
    RedriveDeadLettersCommand,
    ResolveDeadLetterCommand,
)
from node.coordinator.run.commands.executions import (
    AttemptWithheld,
    Cancel,
    Completed,
    EarlyTurn,
    GrantWrites,
    Lost,
    PostUpdate,
    SaveHeartbeat,
    Signal,
    SignalByKey,
    TimerFired,
    Withdrawn,
)
from node.coordinator.run.commands.interventions import Intervene
from node.coordinator.run.commands.late_results import LateResult
from node.coordinator.run.commands.members import (
    AdmitMember,
    CountNodeTime,
    CreateToken,
    DeleteNamedClient,
    DrainMember,
    DrainMemberKeepingVote,
    DrainMemberWithin,
    MemberDown,
    MemberUp,
    PauseMember,
    PauseQueue,
    RaiseLevel,
    RemoveMember,
    RevokeToken,
    SetNamedClient,
    SetTrust,
)
from node.coordinator.run.commands.operations import (
    CheckedResume,
    Fork,
    ForkAt,
    Pause,
    Resume,
    Revive,
    SkipStep,
    Terminate,
)
from node.coordinator.run.commands.payloads import DropPayloads, PayloadStored, PinMovedPayload, PinPayload
from node.coordinator.run.commands.resolutions import ResolveEndedWrite, ResolveWrite
from node.coordinator.run.commands.starts import Start
from node.coordinator.run.commands.tenants import (
    CountDroppedAttempt,
    DeleteSecret,
    PutVaultRow,
    ReportCalls,
    SetQuota,
    StorePrincipal,
)
from node.coordinator.run.commands.workflows import (
    Configure,
    DeleteWorkflow,
    DropDefinitions,
    DropVersions,
    PutDefinition,
    RegisterWorkflow,
)
from node.coordinator.state import schema as tables
from node.coordinator.state.commands import Batch, BatchPart, Command, encode
from node.coordinator.state.schema import Schema

CORE: Final = Schema(
    tables.CORE,
    tuple(
        each
        for each in list(globals().values())
        if isinstance(each, type) and issubclass(each, Command) and each is not Command
    ),
)
"""The schema of the core tables and commands, without any feature."""

__all__ = [
    "CORE",
    "AdmitMember",
    "AttemptWithheld",
    "Batch",
    "BatchPart",
    "Cancel",
    "CheckedResume",
    "ClaimChangeRequest",
    "Command",
    "Completed",
    "Configure",
    "ContinueChild",
    "CountDroppedAttempt",
    "CountNodeTime",
    "CreateToken",
    "DeleteNamedClient",
    "DeleteSecret",
    "DeleteWorkflow",
    "DrainMember",
    "DrainMemberKeepingVote",
    "DrainMemberWithin",
    "DropDefinitions",
    "DropPayloads",
    "DropVersions",
    "EarlyTurn",
    "ForceBreaker",
    "Fork",
    "ForkAt",
    "GrantWrites",
    "Intervene",
    "LateResult",
    "Lost",
    "MemberDown",
    "MemberUp",
    "MoveBreaker",
    "ParkAttempts",
    "Pause",
    "PauseMember",
    "PauseQueue",
    "PayloadStored",
    "PinMovedPayload",
    "PinPayload",
    "PostApprovalMessage",
    "PostUpdate",
    "PurgeDeadLettersCommand",
    "PutDefinition",
    "PutVaultRow",
    "RaiseLevel",
    "RedriveDeadLettersCommand",
    "RegisterWorkflow",
    "ReleaseAttempts",
    "RemoveMember",
    "ReportCalls",
    "ResolveDeadLetterCommand",
    "ResolveEndedWrite",
    "ResolveWrite",
    "Resume",
    "Revive",
    "RevokeToken",
    "SaveHeartbeat",
    "SetNamedClient",
    "SetQuota",
    "SetTrust",
    "Signal",
    "SignalByKey",
    "SkipStep",
    "Start",
    "StorePrincipal",
    "Terminate",
    "TimerFired",
    "Withdrawn",
    "encode",
]
