"""Maintains the key rows of executions with classified values: creation, use counts, and updates from tasks.

An execution whose `key_rows` is None is unaffected, unless it starts a classified child or finds a classified value in
the cache. Runners execute untrusted code, so their reports about rows are validated.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.executions.execution import Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.state import State
from node.features.privacy.protection.inherited_classes import retain_classes
from node.features.privacy.protection.key_rows import execution_of, key_rows_of, why_keys_unusable
from node.features.privacy.protection.workflow_classification import (
    added_classification,
    classification_for_start,
    classification_of,
    declared_classification,
)
from node.language.messages import (
    ControlPlan,
    NewDataKey,
    SegmentResult,
    WorkflowClassification,
)
from node.values.class_keys import SEED_BYTES, derive_key_part
from node.values.classified_format import (
    ITEM_BYTES,
    ROW_BYTES,
    attach_key_row,
    enclosing_item_rows,
    encode_classes,
    key_scope_of,
    key_scopes_in,
    merge_classes,
)
from node.values.classified_inputs import CLASSIFICATION_NEEDED
from node.values.data_subjects import DIGEST_BYTES, merge_digests, subjects_max
from node.values.key_row_format import KeyRow
from node.values.references import find_references
from thaiyyal.api.workflows.names import VersionPin

sent_hosts_max: Final = 64
"""The maximum number of hosts in an execution's key row. `OTHER_HOSTS` stands for any further ones."""
OTHER_HOSTS: Final = "(others)"
restarts_with_batch_data_max: Final = 100
"""The maximum number of consecutive restarts that pass on classified values about the subjects of loop items.

An erasure finds such values through the key rows of all earlier executions, so none of those rows can expire.
"""
_CLASSES_MAX: Final = 64  # a tenant has fewer
_CLASS: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}")
_HOST_CHARS_MAX: Final = 253


class KeyRowLifecycle(ValueProtection):
    """Stores the keys of executions in key rows."""

    def marks_to_store(self, state: State, plan: ControlPlan) -> WorkflowClassification | None:
        return None if level_1.applies(state) else plan.marks

    def versions_dropping(self, state: State, key: str, numbers: Collection[int]) -> None:
        retain_classes(state, key, numbers)

    def create_keys(self, t: Transition, x: Execution, key: NewDataKey, *, origin: bytes = b"") -> None:
        create_key_row(t, x, key, enclosing_row=origin)

    def join_keys(self, t: Transition, x: Execution, key: NewDataKey) -> None:
        """Add a row that has only the start's own data subjects, and that feeds the execution's row."""
        earlier = x.key_rows
        create_key_row(t, x, key)
        if earlier:
            rows = key_rows_of(t.state)
            row = rows.get(key.id)
            assert row is not None
            rows.add(key.id, replace(row, feeds=(earlier[0],)))
            x.key_rows = [*earlier, key.id]

    def discard_key(self, t: Transition, x: Execution, id: bytes) -> None:
        if x.key_rows and id in x.key_rows[1:]:  # The execution's own row also encrypts signals and results.
            x.key_rows.remove(id)
            key_rows_of(t.state).forget(id)

    def count_users(self, t: Transition, x: Execution, change: int) -> None:
        """Update the use counts of an execution's key rows when it becomes live again (1) or ends (-1)."""
        rows = key_rows_of(t.state)
        for id in x.key_rows or ():
            if (row := rows.get(id)) is not None:
                rows.put(id, replace(row, users=max(row.users + change, 0), ended=int(t.now)))

    def why_unusable(self, state: State, ids: Iterable[bytes]) -> str:
        return why_keys_unusable(state, ids)

    def apply_report(self, t: Transition, x: Execution, scope: Scope, result: SegmentResult) -> str:
        """Update key rows from a task's report, before the rest of its result. Return why it is invalid, or ""."""
        report = result.marked
        assert report is not None
        if x.key_rows == [] and len(report.seed) == SEED_BYTES:
            t.recorder.request_image(x, is_within_event=True)
            _create_rows_with_ancestors(t, x, report.seed)
        rows = key_rows_of(t.state)
        row = rows.get(x.key_rows[0]) if x.key_rows else None
        if not x.key_rows or row is None or not row.seed:
            return ""
        own, classes = x.key_rows[0], merge_classes(row.classes, report.classes)
        if not _are_classes(classes):
            return "the runner reported classes that there cannot be"
        rows.put(own, replace(row, names=encode_classes(classes), hosts=_with_hosts(row.hosts, report.hosts)))
        if report.successor is not None and (problem := self._add_successor_row(t, x, report.successor)):
            return problem
        if len(report.items) > t.state.limits.loop_items_max:
            return ""  # the loop is refused
        enclosing_row = key_row_of(x, scope)
        outer = rows.get(enclosing_row) or row
        for id, subjects in report.items:
            if len(id) != ROW_BYTES + ITEM_BYTES or not id.startswith(own) or not _are_subjects(subjects):
                return "the runner reported keys of items that are not of its execution"
            if rows.get(id) is None:
                rows.add(
                    id,
                    KeyRow(
                        x.tenant, subjects=merge_digests(subjects, outer.subjects), feeds=(enclosing_row,)
                    ),
                )
        return ""

    def _add_successor_row(self, t: Transition, x: Execution, key: NewDataKey) -> str:
        """Store the key row of a `restart` step's result. It belongs to `x` until the successor starts.

        The successor concerns the data subjects that its inputs name, or else those of `x`.
        """
        rows, plan = key_rows_of(t.state), t.state.definitions[x.plan].plan
        if not plan.restarts or self.why_child_refused(t.state, x, plan, key):
            return "the runner reported keys that no execution can have"
        assert x.key_rows
        row = followed = rows.get(x.key_rows[0])
        assert row is not None
        is_batch = merge_digests(row.subjects, row.inner) != row.subjects
        key = replace(key, subjects=key.subjects or row.subjects, follows=key.follows if is_batch else b"")
        for _ in range(restarts_with_batch_data_max):
            followed = rows.get(followed.follows) if key.follows and followed is not None else None
        if followed is not None:
            return (
                f"{restarts_with_batch_data_max} restarts in a row have passed on personal data of loop items "
                '(limit restarts_with_batch_data_max); if the inputs have none, set "class": "none" on the step'
            )
        t.recorder.request_image(x, is_within_event=True)
        earlier = x.key_rows
        create_key_row(t, x, key, enclosing_row=row.feeds[0] if row.feeds else b"", feeds=bool(row.feeds))
        x.key_rows = [*earlier, key.id]
        return ""

    def create_successor_keys(self, t: Transition, x: Execution, successor: Execution) -> None:
        """Hand over the row of the successor's inputs, and share the rows that the unread signals need.

        The parent receives only the last result of a chain, so the row of `x` stops feeding the parent's row. It could
        otherwise not expire while the parent waits.
        """
        rows = key_rows_of(t.state)
        if not x.key_rows:  # The workflow may have been classified since `x` started.
            plan = t.state.definitions[x.plan].plan
            if (
                x.key_rows is not None
                or classification_of(t.state, x.tenant, x.workflow_id, plan) is not None
            ):
                successor.key_rows = []
            return
        *earlier, id = x.key_rows
        row, signals = rows.get(id), [each for queue in (successor.signals or {}).values() for each in queue]
        if not earlier or row is None or row.execution != x.id:  # A person has supplied the step's result.
            successor.key_rows = list(x.key_rows)
        else:
            own = rows.get(earlier[0])
            signal_rows = _rows_of_offloaded(x, signals, earlier, own.signal_rows if own is not None else {})
            rows.put(id, replace(row, execution=successor.id, signal_rows=signal_rows))
            if own is not None:
                rows.put(earlier[0], replace(own, feeds=(), former_feeds=own.feeds, signal_rows={}))
            needed = {scope.row for each in signals for scope in key_scopes_in(each)}
            needed.update(*signal_rows.values())
            successor.key_rows = [id, *[each for each in earlier if each in needed]]
        self.count_users(t, successor, 1)

    def attempt_lost(self, t: Transition, x: Execution, program: Program, segment: int) -> None:
        """Record the host in the step's definition as a recipient, because a lost attempt cannot report its hosts."""
        classification = (
            classification_of(t.state, x.tenant, x.workflow_id, program.plan) if x.key_rows else None
        )
        host = classification.hosts.get(program.last_steps[segment]) if classification is not None else None
        if host and x.key_rows and (row := key_rows_of(t.state).get(x.key_rows[0])) is not None:
            key_rows_of(t.state).put(x.key_rows[0], replace(row, hosts=_with_hosts(row.hosts, [host])))

    def cache_hit(self, state: State, x: Execution, scope: Scope, value: bytes, hit: bytes) -> bytes | None:
        """Treat a classified value as a miss, unless the step may use its keys."""
        lock = None if level_1.applies(state) else key_scope_of(value)
        if lock is None:
            return hit
        return attach_key_row(lock.row, hit) if may_use_cached(state, x, scope, lock.row) else None

    def child_requirements(
        self, t: Transition, x: Execution, workflow_id: str, pin: VersionPin, plan: ControlPlan
    ) -> tuple[str, str] | None:
        """Require a key if the parent or the child is classified. A classified child makes its parent classified."""
        classification = classification_for_start(t.state, x.tenant, workflow_id, pin, plan)
        if classification is None:
            return None if x.key_rows is None else (CLASSIFICATION_NEEDED, "")
        if x.key_rows is None:
            t.recorder.request_image(x, is_within_event=True)
            x.key_rows = []
        return CLASSIFICATION_NEEDED, msgspec.json.encode(classification).decode()

    def why_child_refused(self, state: State, x: Execution, plan: ControlPlan, key: NewDataKey | None) -> str:
        """Return why a step cannot start a child with this key, or "" if it can."""
        if key is None:
            return ""
        is_whole = len(key.id) == ROW_BYTES and len(key.seed) == SEED_BYTES and not key.uploads
        is_own = bool(x.key_rows) and key.follows[:ROW_BYTES] in (b"", *(x.key_rows or ()))
        is_plain = _are_subjects(key.subjects) and _are_classes(key.classes)
        if is_whole and is_own and is_plain and key_rows_of(state).get(key.id) is None:
            return ""
        return "the runner reported keys that no execution can have"

    def child_outcome(self, key_id: bytes, outcome: bytes) -> bytes:
        return attach_key_row(key_id, outcome)

    def create_child_keys(
        self, t: Transition, x: Execution, scope: Scope, child: Execution, key: NewDataKey
    ) -> None:
        create_key_row(t, child, key, enclosing_row=key_row_of(x, scope), feeds=True)


def create_key_row(
    t: Transition, x: Execution, key: NewDataKey, *, enclosing_row: bytes = b"", feeds: bool = False
) -> None:
    """Create the key row of a new execution.

    The row inherits the subjects of `enclosing_row`. Set `feeds` if that row belongs to the parent.
    """
    rows = key_rows_of(t.state)
    own = declared_classification(
        t.state, x.tenant, x.workflow_id, x.plan, t.state.definitions[x.plan].plan.marks
    )
    stored = added_classification(t.state, x.tenant, x.workflow_id, x.plan)
    outer = rows.get(enclosing_row) if enclosing_row else None
    steps = stored.steps if stored is not None else {}
    step_classes = [*steps.values(), *(own.steps.values() if own is not None else ())]
    row = KeyRow(
        x.tenant,
        encode_classes(merge_classes(key.classes, *step_classes) if step_classes else key.classes),
        key.seed,
        key.subjects if outer is None else merge_digests(key.subjects, outer.subjects),
        x.workflow_id,
        users=1,
        execution="" if key.id.hex() == x.id else x.id,
        feeds=(enclosing_row,) if feeds else (),
        uploads=key.uploads or (),
        steps=steps,
        follows=key.follows or b"",
    )
    rows.add(key.id, row)
    x.key_rows = [key.id, *(x.key_rows or ())]


def key_row_of(x: Execution, scope: Scope) -> bytes:
    """Return the key row of the innermost enclosing loop item that has one, or else the execution's."""
    assert x.key_rows, "it has one"
    own = x.key_rows[0]
    return [own, *[row for row in enclosing_item_rows(scope.item) if row.startswith(own)]][-1]


def _create_rows_with_ancestors(t: Transition, x: Execution, seed: bytes) -> None:
    """Create key rows for an execution and its ancestors, because a child's classified values reach all of them."""
    link, enclosing_row = x.parent, b""
    parent = t.state.executions.get(link.id) if link is not None else None
    if link is not None and parent is not None:
        if not parent.key_rows:
            t.touch(parent)
            _create_rows_with_ancestors(t, parent, seed)
        program = t.state.definitions[parent.plan].program
        enclosing_row = key_row_of(parent, scope_at(parent, program, link.segment, link.path) or parent)
    id = derive_key_part(seed, f"row of {x.id}")[:ROW_BYTES]
    create_key_row(
        t,
        x,
        NewDataKey(id, derive_key_part(seed, f"seed of {x.id}")),
        enclosing_row=enclosing_row,
        feeds=bool(enclosing_row),
    )


def _rows_of_offloaded(
    x: Execution, signals: list[bytes], ids: list[bytes], inherited: dict[bytes, tuple[bytes, ...]]
) -> dict[bytes, tuple[bytes, ...]]:
    """Return, for each payload in these signals, those of the key rows `ids` that it may be encrypted with.

    A payload does not show its row. A signal that was sent to `x` has the row of `x`. Any row is possible if a fork has
    copied the signal, or if it was reclassified before a retry.
    """
    possible = tuple(ids[:1] if inherited and not x.generation else ids)
    return {
        each.hash: inherited.get(each.hash, possible)
        for signal in signals
        for each in find_references(signal)
    }


def _with_hosts(known: tuple[str, ...], more: Iterable[str]) -> tuple[str, ...]:
    hosts = tuple(dict.fromkeys([*known, *[host[:_HOST_CHARS_MAX] for host in more]]))
    return hosts if len(hosts) <= sent_hosts_max else (*hosts[:sent_hosts_max], OTHER_HOSTS)


def _are_subjects(digests: bytes) -> bool:
    return len(digests) % DIGEST_BYTES == 0 and len(digests) <= subjects_max * DIGEST_BYTES


def _are_classes(names: tuple[str, ...]) -> bool:
    return len(names) <= _CLASSES_MAX and all(map(_CLASS.fullmatch, names))


def may_use_cached(state: State, x: Execution, scope: Scope, id: bytes) -> bool:
    """Return whether a step may read a cached value that is encrypted with this row.

    The step's own row must cover the same data subjects, so that anything derived from the value is erased with them.
    """
    if not x.key_rows or why_keys_unusable(state, [id[:ROW_BYTES]]):
        return False
    if id in (x.key_rows[0], *enclosing_item_rows(scope.item)):
        return True
    theirs, ours = key_rows_of(state).get(id), key_rows_of(state).get(key_row_of(x, scope))
    if theirs is None or ours is None or theirs.tenant != x.tenant or (theirs.inner and theirs.is_shared):
        return False
    setter = state.executions.get(execution_of(id, theirs)) if len(id) == ROW_BYTES else None
    if setter is not None and "for_each" in state.definitions[setter.plan].plan.step_types:
        return False  # its items may yet name more people
    return merge_digests(ours.subjects, theirs.subjects, theirs.inner) == ours.subjects
