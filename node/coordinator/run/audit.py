"""Creates the audit records of a batch. Part of `apply`, so a record and its effect come from one log entry.

`Batch.callers` names the caller of each command. A command that took effect is recorded here. A rejected one is
reported by the node that responded to the client, like all rejections (`ReportCalls`). Commands without a caller are
internal, such as results, timers and leases.

The state holds the head of the chain, and the records go to `history.db` (node/coordinator/state/store/audit.py).
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import sha256
from struct import Struct
from typing import Any, Final

from node.authorization.caller import LoggedCaller
from node.coordinator.run.commands.starts import Start
from node.coordinator.run.commands.tenants import ReportCalls
from node.coordinator.state.audit.audit_chain import AuditChain, AuditRow
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, REPEATED, AuditRecord, clean
from node.coordinator.state.commands import Batch
from node.coordinator.state.effects import CommandRefused, CommandResponse, StartAccepted

_cleaned: Final = lru_cache(maxsize=1024)(clean)
"""A cached `clean`, for the caller fields that repeat in every record."""
_SECRET: Final = Struct("<QdQ")  # a batch's token and chance are random, and no client sees them


def record_calls(
    chain: AuditChain, batch: Batch[Any], responses: list[CommandResponse], now: float
) -> list[AuditRow]:
    """Append the audit records of one batch to the chain, in command order, and return them."""
    rows: list[AuditRow] = []
    at = int(now * 1000)

    def record(caller: LoggedCaller, tenant: str, action: str, target: str, **more: Any) -> None:
        number = chain.number + 1
        salt = sha256(_SECRET.pack(batch.token, batch.chance, number)).hexdigest()[:16]
        text = AuditRecord(
            number=number,
            at=at,
            tenant=tenant,
            who=_cleaned(caller.subject),
            action=action,
            target=clean(target),
            how=_cleaned(caller.method),
            role=_cleaned(caller.role),
            address=_cleaned(caller.address),
            request=clean(caller.request_id),
            salt=salt,
            **more,
        )
        rows.append(chain.append(text))

    for position, caller in batch.callers:
        command, response = batch.commands[position], responses[position]
        description = command.audit_description() if type(response) is not CommandRefused else None
        if type(command) is Start and command.options is not None and type(response) is StartAccepted:
            description = command.audit_outcome(response.id)
        if description is not None:
            tenant = CLUSTER if description.of_cluster else caller.tenant
            outcome = REPEATED if type(response) is StartAccepted and response.deduplicated else DONE
            record(
                caller,
                tenant,
                description.action,
                description.target,
                about=description.about and clean(description.about),
                outcome=outcome,
                receipt=description.receipt,
            )
        elif type(command) is ReportCalls:
            for call in command.calls:
                outcome, who = clean(call.outcome), call.caller
                more = {"outcome": outcome, "node": command.node, "count": call.count}
                record(who, who.tenant, clean(call.action), call.target, **more)
    return rows
