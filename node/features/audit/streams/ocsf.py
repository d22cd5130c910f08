"""Converts audit records to events of the Open Cybersecurity Schema Framework (OCSF) 1.3. Does no I/O.

Logins, logouts and unauthenticated calls map to *Authentication*. Granting or revoking access maps to *Account Change*,
and everything else to *API Activity*. Fields that OCSF lacks go into `unmapped`, so no data is lost.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from ipaddress import ip_address
from typing import Any, Final, NamedTuple

from msgspec import Raw
from msgspec.json import encode

from node.coordinator.state.audit.audit_records import DONE, REPEATED, AuditRecord

VERSION: Final = "1.3.0"
ACCOUNT_CHANGE: Final = 3001
AUTHENTICATION: Final = 3002
API_ACTIVITY: Final = 6003
MARK: Final = "markAuditStream"
_OTHER: Final = 99

_CLASSES: Final = {
    ACCOUNT_CHANGE: ("Account Change", "Identity & Access Management"),
    AUTHENTICATION: ("Authentication", "Identity & Access Management"),
    API_ACTIVITY: ("API Activity", "Application Activity"),
}
_ACCOUNTS: Final = {
    "createApiToken": (1, "Create"),
    "recoverAccess": (1, "Create"),
    "createToken": (1, "Create"),
    "revokeApiToken": (6, "Delete"),
    "revokeToken": (6, "Delete"),
    "confirmApiToken": (2, "Enable"),
    "confirmGrant": (7, "Attach Policy"),
    "grantRole": (7, "Attach Policy"),
    "revokeGrant": (8, "Detach Policy"),
}
_LOGOFF: Final = re.compile("endLogin|endSession|logout|logOut")
_LOGON: Final = re.compile("login|logIn|joinCluster|createSession|.*Login")
_UNAUTHENTICATED_OUTCOMES: Final = frozenset({"unauthenticated", "login_too_old"})
_VERBS: Final = (
    (1, "Create", re.compile("(start|create|register|add|new|fork|run|send)[A-Z]")),
    (2, "Read", re.compile("(get|list|read|export|follow|explain|prove|show|look)[A-Z]")),
    (4, "Delete", re.compile("(delete|remove|purge|erase|discard|revoke|unlink)[A-Z]")),
    (
        3,
        "Update",
        re.compile("(put|set|pause|resume|cancel|terminate|signal|retry|skip|replace|rotate)[A-Z]"),
    ),
)
_SERVICE: Final = Raw(b'{"name":"thaiyyal-node"}')
_PRODUCT: Final = Raw(b'{"name":"Thaiyyal Node","vendor_name":"Thaiyyal"}')
_MAPPED: Final = frozenset(
    {"number", "at", "tenant", "who", "action", "target", "outcome", "address", "request", "count"}
)
_UNMAPPED: Final = tuple(name for name in AuditRecord.__struct_fields__ if name not in _MAPPED)


class _Kind(NamedTuple):
    class_uid: int
    fields: Mapping[str, Any]


class OcsfEncoder:
    """Encodes the OCSF events of one cluster."""

    def __init__(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id

    def encode_record(self, record: AuditRecord) -> bytes:
        """Return the JSON event for an audit record."""
        class_uid, fields = _kind_of(record.action, record.outcome)
        user = {"name": record.who}
        metadata = self._metadata("audit")
        metadata["uid"] = f"{self._cluster_id}:{record.number}"
        metadata["sequence"] = record.number
        metadata["event_code"] = record.action
        if record.tenant:
            metadata["tenant_uid"] = record.tenant
        if record.request:
            metadata["correlation_uid"] = record.request
        unmapped = {name: value for name in _UNMAPPED if (value := getattr(record, name))}
        event = {
            **fields,
            "time": record.at,
            "count": record.count,
            "metadata": metadata,
            "actor": {"user": user},
            "src_endpoint": _endpoint(record.address),
            "unmapped": unmapped,
        }
        if class_uid == ACCOUNT_CHANGE:
            event["user"] = {"uid": record.target} if record.target else {"name": "unknown"}
        elif class_uid == AUTHENTICATION:
            event["user"], event["service"] = user, _SERVICE
            if record.target:
                unmapped["target"] = record.target
        elif record.target:
            event["resources"] = [{"uid": record.target}]
        return encode(event)

    def encode_mark(self, at: int, mark: Mapping[str, Any]) -> bytes:
        """Return the JSON event for a checkpoint mark, which has no sequence number."""
        return encode(
            {
                **_kind_of(MARK, DONE).fields,
                "time": at,
                "metadata": self._metadata("mark"),
                "actor": {"app_name": "thaiyyal-node"},
                "src_endpoint": _endpoint(""),
                "unmapped": {"mark": mark},
            }
        )

    def _metadata(self, log_name: str) -> dict[str, Any]:
        return {"version": VERSION, "product": _PRODUCT, "log_name": log_name}


@lru_cache(maxsize=1024)
def _kind_of(action: str, outcome: str) -> _Kind:
    class_uid, activity_id, activity = _activity_of(action, outcome)
    name, category = _CLASSES[class_uid]
    is_done = outcome in (DONE, REPEATED)
    fields: dict[str, Any] = {
        "class_uid": class_uid,
        "class_name": name,
        "category_uid": class_uid // 1000,
        "category_name": category,
        "activity_id": activity_id,
        "activity_name": activity,
        "type_uid": class_uid * 100 + activity_id,
        "severity_id": 1 if is_done else 2,
        "severity": "Informational" if is_done else "Low",
        "status_id": 1 if is_done else 2,
        "status": "Success" if is_done else "Failure",
        "status_code": outcome,
    }
    if class_uid == API_ACTIVITY:
        fields["api"] = Raw(encode({"operation": action, "service": _SERVICE}))
    return _Kind(class_uid, fields)


def _activity_of(action: str, outcome: str) -> tuple[int, int, str]:
    if _LOGOFF.fullmatch(action):
        return AUTHENTICATION, 2, "Logoff"
    if outcome in _UNAUTHENTICATED_OUTCOMES or _LOGON.fullmatch(action):
        return AUTHENTICATION, 1, "Logon"
    if action in _ACCOUNTS:
        return ACCOUNT_CHANGE, *_ACCOUNTS[action]
    known = ((API_ACTIVITY, id, name) for id, name, verbs in _VERBS if verbs.match(action))
    return next(known, (API_ACTIVITY, _OTHER, action))


@lru_cache(maxsize=1024)
def _endpoint(address: str) -> Raw:
    try:
        is_address = len(address) <= 40 and bool(ip_address(address))  # OCSF's length limit.
    except ValueError:
        is_address = False
    return Raw(encode({"ip": address} if is_address else {"name": address or "thaiyyal-node"}))
