"""Lists the data that a restore brings back, and the data that it does not."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from node.features.backup.restore import CheckedBackup

Status = Literal["restored", "paused", "suspended", "review", "not_restored"]


@dataclass(frozen=True, slots=True)
class InventoryItem:
    """One kind of data. The status `review` marks restored data that may give access that was revoked later."""

    name: str
    status: Status
    label: str
    count: int | None = None
    note: str = ""


_COUNTED: Final = (
    ("live.executions", "running_executions", "running executions"),
    ("history.executions", "ended_executions", "ended executions"),
    ("live.workflows", "workflows", "workflows"),
    ("live.schedules", "schedules", "schedules, webhooks and other triggers"),
    ("live.kv", "kv", "key-value entries"),
    ("live.dead_letters", "dead_letters", "dead letters"),
    ("live.payloads", "payloads", "files and large values"),
    ("live.packages", "packages", "step packages"),
    ("live.drafts", "drafts", "drafts"),
    ("live.budgets", "budgets", "budgets"),
    ("live.data_holds", "legal_holds", "legal holds"),
)
_TO_REVIEW: Final = (
    ("live.access_rules", "access_rules", "access rules", "set the current ones with `access rules set`"),
    ("live.access_requests", "change_requests", "change requests", "check `approvals list`"),
    ("live.signers", "signing_keys", "workflow signing keys", "check `access keys list`"),
    ("live.documents", "trusted_documents", "trusted GraphQL documents", "check `access documents list`"),
    ("live.schedules", "webhook_urls", "webhook URLs", "replace a leaked one with `webhooks rotate-url`"),
    ("live.vault", "signed_links", "signed links", "revoke all with `cluster encryption rotate-link-key`"),
    ("live.vault", "secrets", "secrets and connection passwords", "set the rotated ones again"),
)
_NEVER_RESTORED: Final = (
    InventoryItem("members", "not_restored", "members, node certificates and join tokens", note="join the nodes again"),
    InventoryItem("workload_identity_keys", "not_restored", "signing keys of workload identities",
                  note="new ones are created"),
    InventoryItem("sessions", "not_restored", "console sessions", note="users log in again"),
    InventoryItem("regions", "not_restored", "region drains, the home region and drill reports"),
    InventoryItem("recordings", "not_restored", "recordings", note="`debug` shows only new executions"),
    InventoryItem("analytics", "not_restored", "analytics of the executions that are older than the history",
                  note="the rest is rebuilt"),
    InventoryItem("imported_logs", "not_restored", "imported event logs", note="import them again"),
    InventoryItem("node_configuration", "not_restored", "node options, the master key and step modules"),
)  # fmt: skip


def inventory(backup: CheckedBackup, *, keep_tokens: bool) -> list[InventoryItem]:
    """Return each kind of data, with the result of restoring it from this backup."""
    rows, header, credentials = backup.rows, backup.header, backup.credentials
    rows = {**rows, "live.executions": rows.get("live.executions", 0) + rows.get("live.sleeping", 0)}
    items = [InventoryItem(name, "restored", label, rows.get(table, 0)) for table, name, label in _COUNTED]
    items.append(
        InventoryItem("settings", "restored", "quotas, prices, data classes, dashboards and other settings")
    )
    for name in header.part.separate if header.part and not header.partition.number else ():
        note = "restore its own backup on a node in its region"
        items.append(InventoryItem("partition", "not_restored", f"partition {name}", note=note))
    items.append(InventoryItem("pause", "paused", "all executions, timers, triggers and audit streams"))
    if left_out := header.audit_left_out:
        items.append(InventoryItem("audit_log", "restored", "part of the audit log"))
        items.append(InventoryItem("audit_segments", "not_restored", "unarchived audit records", left_out))
    else:
        note = "older records may be only in the archive" if rows.get("live.audit_archives") else ""
        items.append(InventoryItem("audit_log", "restored", "the audit log", note=note))
    items.append(
        InventoryItem("step_logs", "restored" if header.has_step_logs else "not_restored", "step logs")
    )
    if header.lineage:
        status: Status = "not_restored" if backup.keys is None else "restored"
        items.append(InventoryItem("personal_data_keys", status, "encryption keys of personal data"))
    for name, label, count in (
        ("api_tokens", "API tokens", credentials.tokens),
        ("grants", "temporary grants", credentials.grants),
    ):
        if not count:
            items.append(InventoryItem(name, "restored", label, 0))
        elif keep_tokens:
            suspended_note = (
                "; those that were suspended in the backup remain suspended" if credentials.suspended else ""
            )
            items.append(
                InventoryItem(
                    name,
                    "review",
                    label,
                    count,
                    f"repeat later revocations with `access revoke`{suspended_note}",
                )
            )
        else:
            items.append(InventoryItem(name, "suspended", label, count))
    items += [
        InventoryItem(name, "review", label, note=note)
        for table, name, label, note in _TO_REVIEW
        if rows.get(table)
    ]
    return [*items, *_NEVER_RESTORED]
