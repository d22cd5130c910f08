"""Decides who gets the keys of classified values. Each access is committed to the log before the keys are released."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from node.authorization.caller import LINK, RECOVERY, Caller, current_caller
from node.authorization.evaluator import TENANT, PolicyResource
from node.authorization.permissions import Permission, permits
from node.cluster.classified_data import NO_KEY, ReleasedKeys
from node.coordinator.state.store.history import NUMBER_MAX
from node.errors import Overloaded, StorageFull, Unavailable
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_rows import execution_of, key_rows_of
from node.features.privacy.protection.state import READ_LOG_PREFIX, ClassifiedDataRead, RecordRead
from node.language.messages import BUILT_IN_CLASSES
from node.values.classified_format import ROW_BYTES, DataClasses, KeyScope, merge_classes
from node.values.credentials import CREDENTIALS

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


_decode_read: Final = msgspec.msgpack.Decoder(ClassifiedDataRead).decode


async def release_keys(
    coordinator: Coordinator, tenant: str, locks: Sequence[KeyScope], recorded: Collection[KeyScope]
) -> ReleasedKeys:
    """Return the keys that the current caller may use. The node itself gets every key that exists.

    The locks in `recorded` need no new access record. Raises Unavailable if the record cannot be written.
    """
    caller, rows = current_caller(), key_rows_of(coordinator.state)
    if caller is not None and caller.tenant != tenant:
        caller = replace(caller, tenant=tenant, role=caller.role if caller.everywhere else "")
    released = ReleasedKeys([], {})
    seen: dict[str, DataClasses] = {}
    for lock in locks:
        if lock == CREDENTIALS:  # They have no key, and reads are not recorded.
            released.whys.append(None if caller is None or _may_read_credentials(coordinator, caller) else "")
            continue
        parts = {name: rows.part(lock.row, name) for name in lock.classes}
        why = _why_withheld(coordinator, caller, tenant, lock, has_keys=all(parts.values()))
        released.whys.append(why)
        if why is None:
            released.parts.setdefault(lock.row, {}).update(parts)
            if caller is not None and lock not in recorded:
                owner = _owner(coordinator, lock.row)
                seen[owner] = merge_classes(seen.get(owner, ()), lock.classes)
    if caller is not None and seen:
        try:
            await coordinator.commands.propose(
                RecordRead(seen, caller.reason), size=64 * len(seen), caller=caller
            )
        except (Overloaded, StorageFull) as error:
            raise Unavailable(
                f"cannot record your access to classified data in the audit log: {error.message}"
            ) from None
    return released


def _may_read_credentials(coordinator: Coordinator, caller: Caller) -> bool:
    resource = PolicyResource("Class", CREDENTIALS.classes[0])
    return not (caller.wants_masks or caller.change_request) and _may(
        coordinator, caller, Permission.DATA_READ, resource
    )


def _why_withheld(
    coordinator: Coordinator, caller: Caller | None, tenant: str, lock: KeyScope, *, has_keys: bool
) -> str | None:
    state = coordinator.state
    row = key_rows_of(state).get(lock.row)
    if row is None or row.tenant != tenant:
        return NO_KEY
    if not has_keys:
        erased = (key_rows_of(state).owner(lock.row) or row).erased | row.erased
        at = min([erased[name] for name in lock.classes if name in erased] or erased.values(), default=0)
        return f"erased {datetime.fromtimestamp(at, UTC):%Y-%m-%d}" if at else NO_KEY
    if caller is None:
        return None
    if row.is_barred and not _may(coordinator, caller, Permission.DATA_HELD, TENANT):
        return "held"
    if caller.wants_masks or caller.change_request:  # The response to an approved change request is stored.
        return ""
    # The workflow chose the recipient of the signed link.
    if caller.method == LINK and caller is current_caller():
        return None
    if not all(
        _may(coordinator, caller, Permission.DATA_READ, PolicyResource("Class", name))
        for name in lock.classes
    ):
        return ""
    classes = [CLASSES.of(state).get((tenant, name)) for name in lock.classes]
    return (
        "reason needed" if not caller.reason and any(each and each.needs_reason for each in classes) else None
    )


def first_forbidden_class(coordinator: Coordinator, rows: Collection[bytes]) -> str:
    """Return a data class of these key rows that the caller may not read, or ""."""
    caller = current_caller()
    names = merge_classes(
        *[row.classes for id in rows if (row := key_rows_of(coordinator.state).get(id)) is not None]
    )
    for name in names:
        if caller is not None and not _may(
            coordinator, caller, Permission.DATA_READ, PolicyResource("Class", name)
        ):
            return name
    return ""


def readable_classes(coordinator: Coordinator, tenant: str) -> DataClasses:
    """Return the tenant's data classes that the caller may read in this request."""
    caller, classes = current_caller(), CLASSES.of(coordinator.state)
    names = sorted({*BUILT_IN_CLASSES, *[name for owner, name in classes if owner == tenant]})
    if caller is None:
        return tuple(names)
    unexplained = {
        name
        for name in names
        if not caller.reason and (each := classes.get((tenant, name))) and each.needs_reason
    }
    return tuple(
        [
            name
            for name in names
            if name not in unexplained
            and _may(coordinator, caller, Permission.DATA_READ, PolicyResource("Class", name))
        ]
    )


def _may(coordinator: Coordinator, caller: Caller, permission: Permission, thing: PolicyResource) -> bool:
    if (
        not caller.role
        or caller.method == RECOVERY
        or not coordinator.authorizer.has_rules_or_grants(caller.tenant)
    ):
        return permits(caller, permission)
    return coordinator.authorizer.verdict(replace(caller, agreed=()), permission, thing).answer == "yes"


def _owner(coordinator: Coordinator, id: bytes) -> str:
    row = key_rows_of(coordinator.state).owner(id)
    return (execution_of(id, row) if row is not None else "") or id[:ROW_BYTES].hex()


async def recorded_reads_of(coordinator: Coordinator, row: bytes, limit: int) -> list[ClassifiedDataRead]:
    """Return the recorded reads of the execution or stored value that owns the key row, newest first."""
    lines = await coordinator.stores.recorded(
        READ_LOG_PREFIX + _owner(coordinator, row), below=NUMBER_MAX, limit=limit
    )
    # Lines from another partition are not comparable with this one's.
    return [_decode_read(line.row) for line in sorted(lines, key=lambda line: -line.at)]
