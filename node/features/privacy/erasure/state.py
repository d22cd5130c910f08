"""Commands for data classes, legal holds, erasures and scrubs.

Each command decides from the state at the time it is applied. The leader's earlier findings are only a proposal.

A command that removes keys atomically updates tables with different owners: the key rows, the erasure that counts them,
and the scrub schedule. No crash can therefore make a receipt wrong. If the state is ever sharded, counts must be stored
per shard.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from node.coordinator.run.interventions.operator_actions import terminate
from node.coordinator.run.transition import Transition
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.references import check_unreferenced
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.privacy.erasure.item_rows import (
    ITEM_LOOKUP_COST,
    ROWS_PER_BATCH,
    give_own_keys,
    item_rows_of,
    may_have_items,
    without_items,
)
from node.features.privacy.erasure.obstacles import ObstacleFinder, expired_classes
from node.features.privacy.erasure.rows import (
    DONE,
    ERASURES,
    OPEN,
    SCRUBBING,
    SCRUBS,
    WITHDRAWN,
    Erasure,
    ErasureBlockers,
    is_scrubbed,
    old_copies_of,
    replica_nodes,
)
from node.features.privacy.protection.data_classes import CLASSES, DataClass
from node.features.privacy.protection.key_rows import LAST, key_rows_of, tenant_of_key_row
from node.features.privacy.protection.legal_holds import HOLDS, LegalHold, has_keys
from node.language.messages import BUILT_IN_CLASSES, StepError
from node.schema.feature_levels import LEVEL_0_24
from node.values.classified_format import ROW_BYTES, merge_classes
from node.values.key_row_format import KeyRow

# ---- data classes ------------------------------------------------------------------------------------------


class PutDataClass(Command, frozen=True, tag=180):
    """Creates or updates a data class."""

    tenant: str
    name: str
    row: DataClass

    def apply(self, context: ApplyContext) -> None:
        names, limit = class_names(context.state, self.tenant), context.state.limits.data.classes_max
        if self.name not in names and len(names) >= limit:
            raise Refusal("conflict", f"there are {len(names)} classes (limit data.classes_max); delete one")
        CLASSES.of(context.state)[self.tenant, self.name] = self.row

    def audit_description(self) -> AuditDescription:
        keep = "as the history" if self.row.keep_s is None else f"{self.row.keep_s:.0f} s"
        return AuditDescription(
            "putClass", self.name, f"kept {keep}" + (", needs a reason" if self.row.needs_reason else "")
        )


class DeleteDataClass(Command, frozen=True, tag=181):
    """Deletes a data class. Values that still have it are retained as long as the history."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        if self.name in BUILT_IN_CLASSES:
            raise Refusal(
                "conflict", f"the class {self.name} is built in: you can change it, but not delete it"
            )
        if (self.tenant, self.name) not in CLASSES.of(context.state):
            raise Refusal("not_found", f"there is no class {self.name!r}")
        check_unreferenced(context.state, self.tenant, "data class", self.name)
        del CLASSES.of(context.state)[self.tenant, self.name]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteClass", self.name)


class ExpireKeyRows(InternalCommand, frozen=True, tag=182):
    """Erases the expired data classes of these executions, loop items and key-value entries.

    A row with no class left is deleted when its history expires. An item loses its keys after its execution does, and
    is deleted before it.

    `history_keep_s` is the leader's setting. Returns how many executions and key-value entries lost keys.
    """

    tenant_from = ("ids", tenant_of_key_row)
    ids: list[bytes]
    history_keep_s: float

    def apply(self, context: ApplyContext) -> int:
        finder = ObstacleFinder(context.state)
        lost = [id for id in self.ids if self._expire(context, finder, id)]
        if lost:
            SCRUBS.of(context.state).schedule(context.now + context.state.limits.data.scrub_after_s)
        return sum([len(id) == ROW_BYTES for id in lost])

    def _expire(self, context: ApplyContext, finder: ObstacleFinder, id: bytes) -> bool:
        keys = key_rows_of(context.state)
        row, owner, ended = keys.get(id), keys.owner(id), finder.retention_start(id)
        if row is None or owner is None or ended is None or _may_be_held(context.state, row):
            return False
        is_item, age_s = len(id) > ROW_BYTES, context.now - ended
        names = tuple(row.parts) if is_item else row.classes
        expired = expired_classes(
            context.state, row.tenant, names, age_s=age_s, history_keep_s=self.history_keep_s
        )
        is_spent = len(expired) == len(names)
        if is_item and is_spent and has_keys(owner):
            return False  # an erasure finds the execution through the item's subjects
        is_old = is_spent and age_s >= self.history_keep_s
        if is_old and not (may_have_items(id, row) and item_rows_of(keys, id, limit=1)):
            with without_items(keys, id):
                keys.forget(id)
        elif has_keys(row) and (expired or is_old or (is_item and is_spent)):
            with without_items(keys, id):
                keys.expire(id, expired, context.now)
        else:
            return False
        _drop_uploads(context, row.uploads)
        return has_keys(row)


def class_names(state: State, tenant: str) -> tuple[str, ...]:
    """Return the sorted names of the tenant's data classes, including the built-in ones."""
    return merge_classes(BUILT_IN_CLASSES, [name for owner, name in CLASSES.of(state) if owner == tenant])


def _may_be_held(state: State, row: KeyRow) -> bool:
    """Return whether the row has uploads while the payloads of a new legal hold are still unknown."""
    return bool(row.uploads) and row.tenant in HOLDS.of(state).unsearched


def _drop_uploads(context: ApplyContext, names: Iterable[bytes]) -> None:
    """Delete uploaded payloads, which hold the original values and are not protected by any key row.

    An upload that a live execution also uses is deleted with that execution.
    """
    payloads = context.state.payloads
    unheld = [name for name in names if name not in HOLDS.of(context.state).payloads.counts]
    payloads.drop(unheld, float("inf"))


# ---- legal holds -------------------------------------------------------------------------------------------


class PutLegalHold(Command, frozen=True, tag=183):
    """Places a legal hold. If it already exists, only its reason changes."""

    tenant: str
    name: str
    hold: LegalHold

    def apply(self, context: ApplyContext) -> LegalHold:
        holds, new = HOLDS.of(context.state), self.hold
        known, limit = holds.get((self.tenant, self.name)), context.state.limits.data.holds_max
        if known is None:
            if len(holds) >= limit and sum(owner == self.tenant for owner, _ in holds) >= limit:
                raise Refusal(
                    "conflict", f"there are {limit} legal holds (limit data.holds_max); release some"
                )
            hold = replace(new, at=context.now)
        elif (known.subject, known.workflow, known.execution) == (new.subject, new.workflow, new.execution):
            hold = replace(known, why=new.why)
        else:
            raise Refusal(
                "conflict",
                f"the legal hold {self.name} already exists for another target; use a different name",
            )
        holds.put((self.tenant, self.name), hold)
        return hold

    def audit_description(self) -> AuditDescription:
        hold = self.hold
        what = f"workflow {hold.workflow}" if hold.workflow else f"execution {hold.execution}"
        return AuditDescription("putHold", self.name, "a subject" if hold.subject else what)


class ReleaseLegalHold(Command, frozen=True, tag=184):
    """Releases a legal hold, so that the erasures and expiries that it blocked can proceed."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        if (self.tenant, self.name) not in HOLDS.of(context.state):
            raise Refusal("not_found", f"there is no legal hold {self.name!r}")
        HOLDS.of(context.state).release((self.tenant, self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("releaseHold", self.name)


class AddLegalHoldPayloads(InternalCommand, frozen=True, tag=185):
    """Adds the payloads of already ended executions to the legal hold that was placed at `since`."""

    tenant: str
    name: str
    since: float
    hashes: list[bytes]
    is_last: bool

    def apply(self, context: ApplyContext) -> None:
        holds, key = HOLDS.of(context.state), (self.tenant, self.name)
        hold = holds.get(key)
        if hold is None or hold.at != self.since:
            raise Refusal("not_found", f"the legal hold {self.name} was released")
        holds.payloads.add(
            key, [name for name in self.hashes if name in context.state.payloads.rows], context.now
        )
        if self.is_last:
            holds.put(key, replace(hold, knows_payloads=True))


# ---- erasures -------------------------------------------------------------------------------------------------


class RequestErasure(Command, frozen=True, tag=186):
    """Opens an erasure and returns its number.

    A person has at most one open erasure. A second request can only add `is_now` and `takes_shared` to it.

    `number` is the number that the leader expects, which the audit log needs. If it is wrong, the command is rejected
    and the leader retries.
    """

    tenant: str
    number: int
    subject: bytes
    why: str
    by: str
    key: str
    is_now: bool = False
    takes_shared: bool = False

    def apply(self, context: ApplyContext) -> int:
        erasures, key = ERASURES.of(context.state), (self.tenant, self.number)
        if self.number != erasure_number_for(context.state, self.tenant, self.subject, self.key):
            raise Refusal("not_found", "another erasure was requested at the same time; try again")
        erasure = erasures.get(key)
        if erasure is None:
            self._enforce_limits(context.state)
            erasure = Erasure(
                self.subject, self.why, self.by, self.key, context.now, nodes=replica_nodes(context.state)
            )
        if erasure.status == OPEN:
            erasures[key] = replace(
                _expedited(context, erasure) if self.is_now else erasure,
                key=self.key,
                takes_shared=erasure.takes_shared or self.takes_shared,
                left=ErasureBlockers(),  # do not report blockers that no longer apply
            )
        return self.number

    def _enforce_limits(self, state: State) -> None:
        erasures, limits = ERASURES.of(state), state.limits.data
        keys = [(self.tenant, number) for number in erasures.numbers(self.tenant)]
        ended = sorted((erasures[key].ended_at, key) for key in keys if key not in erasures.unfinished)
        if len(keys) - len(ended) >= limits.erasures_open_max:
            text = f"{len(keys) - len(ended)} erasures are unfinished (limit data.erasures_open_max)"
            raise Refusal(
                "conflict", f"{text}; `thaiyyal-node privacy erasures list` shows what they are waiting for"
            )
        for _, key in ended[: max(len(ended) - limits.erasures_kept, 0)]:
            del erasures[key]

    def audit_description(self) -> AuditDescription:
        how = [word for word, is_so in (("now", self.is_now), ("shared", self.takes_shared)) if is_so]
        return AuditDescription("eraseSubject", f"er-{self.number}", ", ".join(how))


def _expedited(context: ApplyContext, erasure: Erasure) -> Erasure:
    """Return the erasure with its deadline set to now, and schedule the scrub of the data that it has erased."""
    scrubs = SCRUBS.of(context.state)
    if erasure.gone.rows and scrubs.last.due:
        scrubs.schedule(context.now)
    return replace(erasure, now_at=context.now, left=ErasureBlockers())


def erasure_number_for(state: State, tenant: str, subject: bytes, key: str) -> int:
    """Return the number of the erasure that this request retries, else the subject's open one, else a new one."""
    own = {number: each for (owner, number), each in ERASURES.of(state).items() if owner == tenant}
    found = [number for number, each in own.items() if each.key == key]
    found += [number for number, each in own.items() if each.status == OPEN and each.subject == subject]
    return found[0] if found else max(own, default=0) + 1


class _ErasureCommand(Command, frozen=True):
    tenant: str
    number: int

    def _erasure(self, state: State, *statuses: str) -> Erasure:
        return ERASURES.of(state).in_status((self.tenant, self.number), *statuses)

    def _store(self, state: State, erasure: Erasure) -> None:
        ERASURES.of(state)[self.tenant, self.number] = erasure


class WithdrawErasure(_ErasureCommand, frozen=True, tag=187):
    """Withdraws an erasure. It retains its subject until the rows that it blocked are readable again."""

    def apply(self, context: ApplyContext) -> None:
        erasure = self._erasure(context.state, OPEN, WITHDRAWN)
        if erasure.begun_at:
            text = (
                f"er-{self.number} has already started, and erased data cannot be recovered; to retain the "
                "rest, place a legal hold"
            )
            raise Refusal("conflict", text)
        self._store(
            context.state,
            replace(
                erasure, status=WITHDRAWN, left=ErasureBlockers(), ended_at=erasure.ended_at or context.now
            ),
        )

    def audit_description(self) -> AuditDescription:
        return AuditDescription("withdrawErasure", f"er-{self.number}")


class ExpediteErasure(_ErasureCommand, frozen=True, tag=730):
    """Makes an open erasure terminate the executions that it waits for, as a request with `is_now` does."""

    feature_level = LEVEL_0_24

    def apply(self, context: ApplyContext) -> None:
        self._store(context.state, _expedited(context, self._erasure(context.state, OPEN)))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("expediteErasure", f"er-{self.number}")


class EraseKeyRows(_ErasureCommand, InternalCommand, frozen=True, tag=188):
    """Erases each of these key rows, and all rows that it feeds, if there is no obstacle.

    A row under legal hold is blocked from being read instead. For a withdrawn erasure, the rows are unblocked.

    Returns the number of ids processed. It stops at an execution whose items do not all have their own keys yet.
    """

    ids: list[bytes]

    def apply(self, context: ApplyContext) -> int:
        before = self._erasure(context.state, OPEN, WITHDRAWN)
        work = _RowEraser(context, before)
        count = next((index for index, id in enumerate(self.ids) if not work.process(id)), len(self.ids))
        if (work.gone, work.parted) != (before.gone, before.parted):
            started_at = before.begun_at or context.now
            self._store(
                context.state, replace(before, gone=work.gone, parted=work.parted, begun_at=started_at)
            )
        if work.gone != before.gone:
            SCRUBS.of(context.state).schedule(context.now + context.state.limits.data.scrub_after_s)
        return count


class _RowEraser:
    """Carries out one `EraseKeyRows` command."""

    def __init__(self, context: ApplyContext, erasure: Erasure) -> None:
        self.gone, self.parted = erasure.gone, dict(erasure.parted)
        self._context, self._erasure, self._keys = context, erasure, key_rows_of(context.state)
        self._finder = ObstacleFinder(context.state)
        self._erased: set[bytes] = set()  # keys of `ErasureObstacles.beyond` that are done
        self._items_left = ROWS_PER_BATCH

    def process(self, id: bytes) -> bool:
        """Erase, block or unblock a row. Return False if the next command must continue with it."""
        keys, erasure = self._keys, self._erasure
        row = keys.get(id)
        if row is None or not has_keys(row):
            return True
        found = self._finder.obstacles_of(id)
        if erasure.status == WITHDRAWN or found.holds:
            keys.put(id, replace(row, is_barred=erasure.status == OPEN))
        elif found.allows_erasure(takes_shared=erasure.takes_shared):
            rows = dict(found.rows)
            for wide, far in found.beyond.items():
                rows |= {} if wide in self._erased else far.rows
            if any(_may_be_held(self._context.state, each) for each in rows.values()):
                return True
            if not all(self._detach_items(each) for each, fed in rows.items() if may_have_items(each, fed)):
                return False
            for each in rows:
                self._erase(each)
            self._erased.update(found.beyond)
        return True

    def _detach_items(self, id: bytes) -> bool:
        """Give an execution's items their own keys, up to the batch limit. Return whether all now have them."""
        keys, row = self._keys, self._keys.get(id)
        if row is None or not row.classes:
            return True
        names, after = self.parted.get(id, ("", b""))
        if (names, after) == (row.names, LAST):
            return True
        if (limit := self._items_left) <= 0:
            return False
        items = give_own_keys(keys, id, after=after if names == row.names else b"", limit=limit)
        if not items and not after:
            return True
        self._items_left -= ITEM_LOOKUP_COST + len(items)
        if row.seed:
            with without_items(keys, id):  # removing the seed prevents a retry, which could add items
                keys.expire(id, (), self._context.now)
        self.parted[id] = row.names, items[-1] if len(items) == limit else LAST
        return len(items) < limit

    def _erase(self, id: bytes) -> None:
        keys, row = self._keys, self._keys.get(id)
        self.parted.pop(id, None)
        if row is not None and has_keys(row):
            self.gone = self.gone.plus(id, row, keys.owner(id) or row)
            with without_items(keys, id):
                keys.erase(id, self._context.now)
            _drop_uploads(self._context, row.uploads)


class TerminateForErasure(_ErasureCommand, InternalCommand, frozen=True, tag=189):
    """Terminates executions that an erasure no longer waits for. Each is paired with the key row that it blocks."""

    executions: list[tuple[str, bytes]]

    def apply(self, t: Transition) -> None:
        erasure, ended_before = self._erasure(t.state, OPEN), len(t.fx.finished)
        reason, finder = f"its data is erased (er-{self.number})", ObstacleFinder(t.state)
        for id, row in self.executions:
            x, found = t.state.executions.get(id), finder.obstacles_of(row)
            if x is None or HOLDS.of(t.state).of_execution(x):
                continue
            if found.holds or (found.is_shared and not erasure.takes_shared):
                continue
            t.touch(x)
            x.journal.append(operation_entry(t.now, "execution_terminating", by=erasure.by, reason=reason))
            error = StepError("erased", f"terminated: {reason}", None, retryable=False)
            terminate(t, x, t.state.definitions[x.plan].program, error)
        if count := sum(each.execution.status == "terminated" for each in t.fx.finished[ended_before:]):
            started_at = erasure.begun_at or t.now
            self._store(t.state, replace(erasure, terminated=erasure.terminated + count, begun_at=started_at))


class RecordErasureBlockers(_ErasureCommand, InternalCommand, frozen=True, tag=190):
    """Records what an erasure is waiting for. With `now`, also schedules a scrub for the rows erased so far."""

    left: ErasureBlockers

    def apply(self, context: ApplyContext) -> None:
        erasure, scrubs = self._erasure(context.state, OPEN), SCRUBS.of(context.state)
        self._store(context.state, replace(erasure, left=self.left, parted={}))
        if erasure.now_at and erasure.begun_at > scrubs.last.begun_at:
            scrubs.schedule(context.now)


class ForgetSubject(_ErasureCommand, InternalCommand, frozen=True, tag=191):
    """Removes the subject's digest from an erasure once no rows are left to find.

    This happens before the scrub, so that the scrub removes the digest from the disks too.
    """

    status: str  # the erasure's status when the leader checked the rows

    def apply(self, context: ApplyContext) -> None:
        state = context.state
        erasure = self._erasure(state, self.status)
        if erasure.status == OPEN:
            if key_rows_of(state).ids_for_subject(erasure.subject, limit=1):
                raise Refusal("conflict", f"er-{self.number} still has data to erase")
            scrub = SCRUBS.of(state).schedule(
                context.now + (0.0 if erasure.now_at else state.limits.data.scrub_after_s)
            )
            erasure = replace(
                erasure,
                status=SCRUBBING,
                nodes=merge_classes(erasure.nodes, replica_nodes(state)),
                begun_at=erasure.begun_at or context.now,
                erased_at=context.now,
                scrub=scrub,
            )
        self._store(state, replace(erasure, subject=b"", left=ErasureBlockers(), parted={}))


class FinishErasure(_ErasureCommand, frozen=True, tag=192):
    """Completes an erasure with its receipt, after all nodes have confirmed its scrub."""

    receipt: str
    summary: str

    def apply(self, context: ApplyContext) -> None:
        erasure = self._erasure(context.state, SCRUBBING)
        if not is_scrubbed(context.state, erasure.scrub) or old_copies_of(context.state, self.tenant):
            raise Refusal("conflict", f"er-{self.number} is waiting for the disk scrub")
        self._store(context.state, replace(erasure, status=DONE, ended_at=context.now, receipt=self.receipt))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("finishErasure", f"er-{self.number}", self.summary, receipt=self.receipt)


class RecordReplicaNodes(InternalCommand, frozen=True, tag=195):
    """Adds new replica nodes to the unfinished erasures.

    Such a node may receive keys. If it is removed before it scrubs its disk, the receipts must list it.
    """

    def apply(self, context: ApplyContext) -> None:
        erasures, nodes = ERASURES.of(context.state), replica_nodes(context.state)
        for key in list(erasures.unfinished):
            erasures[key] = replace(erasures[key], nodes=merge_classes(erasures[key].nodes, nodes))


# ---- scrubs ---------------------------------------------------------------------------------------------------


class StartScrub(Command, frozen=True, tag=193):
    """Starts a scrub and returns its number."""

    def apply(self, context: ApplyContext) -> int:
        return SCRUBS.of(context.state).start(context.now, replica_nodes(context.state))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("scrubDisks", "")


class ConfirmScrub(InternalCommand, frozen=True, tag=194):
    """Records that a node scrubbed its disk after the scrub started, or that it never had a key."""

    node: str
    number: int
    has_no_keys: bool = False

    def apply(self, context: ApplyContext) -> None:
        SCRUBS.of(context.state).confirm(self.node, self.number, 0.0 if self.has_no_keys else context.now)
