"""Maintains the key rows of executions with classified values: creation, use counts, and updates from tasks.

An execution whose `key_rows` is None is unaffected, unless it starts a classified child or finds a classified value in
the cache. Runners execute untrusted code, so their reports about rows are validated.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.program import Program
from node.coordinator.state.privacy.key_rows import KeyRow, execution_of
from node.coordinator.state.state import Execution, Scope, State, scope_at
from node.feature_levels import CLASSIFICATION_LEVEL
from node.language.messages import ClassifiedDataUse, ControlPlan, NewDataKey, WorkflowClassification
from node.tenants import key_of
from node.values.class_keys import SEED_BYTES, derive_key_part
from node.values.classified_format import (
    ITEM_BYTES,
    ROW_BYTES,
    enclosing_item_rows,
    encode_classes,
    merge_classes,
)
from node.values.classified_inputs import merge_classifications
from node.values.data_subjects import DIGEST_BYTES, merge_digests, subjects_max
from thaiyyal.api.workflows.names import VersionPin

sent_hosts_max: Final = 64
"""The maximum number of hosts in an execution's key row. `OTHER_HOSTS` stands for any further ones."""
OTHER_HOSTS: Final = "(others)"
_CLASSES_MAX: Final = 64  # a tenant has fewer
_CLASS: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}")
_HOST_CHARS_MAX: Final = 253


def classification_of(
    state: State, tenant: str, workflow_id: str, plan: ControlPlan
) -> WorkflowClassification | None:
    """Return a workflow's classification: the one in its definition, merged with the one stored separately."""
    return merge_classifications(
        declared_classification(state, tenant, workflow_id, plan.hash, plan.marks),
        _stored_classification(state, tenant, workflow_id),
    )


def classification_for_start(
    state: State, tenant: str, workflow_id: str, pin: VersionPin, plan: ControlPlan
) -> WorkflowClassification | None:
    """Return the classification for a start with this pin and plan.

    During a canary release, both versions' classifications apply, because inputs are encrypted before the version is
    chosen.
    """
    workflow = state.workflows.get(key_of(tenant, workflow_id)) if state.workflows.releasing else None
    versions = workflow.versions_for(pin) if workflow is not None else []
    if len(versions) < 2:
        return classification_of(state, tenant, workflow_id, plan)
    return merge_classifications(
        *[
            classification_of(state, tenant, workflow_id, state.definitions[version.plan].plan)
            for version in versions
        ]
    )


def declared_classification(
    state: State, tenant: str, workflow_id: str, plan: bytes, written: WorkflowClassification | None
) -> WorkflowClassification | None:
    """Return the effective part of the classification in the plan with this hash. The rest are treated as
    editor keys.
    """
    if (
        written is None
        or state.level < CLASSIFICATION_LEVEL
        or predates_classification(state, tenant, workflow_id, plan)
    ):
        return None
    if written.is_sure:
        return written
    steps = {
        id: known
        for id, classes in written.steps.items()
        if (known := tuple([name for name in classes if state.classes.named(tenant, name) is not None]))
    }
    return replace(written, steps=steps) if steps else None


def predates_classification(state: State, tenant: str, workflow_id: str, plan: bytes) -> bool:
    """Return whether a plan with `class` or `subject` keys was last registered below feature level 8."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    for version in reversed(workflow.versions) if workflow is not None else ():
        if version.plan == plan:
            return not version.has_marks
    return False


def _stored_classification(state: State, tenant: str, workflow_id: str) -> WorkflowClassification | None:
    """Return the classification stored for a workflow id. It also applies to inline and draft runs with that id."""
    if not state.marks:
        return None
    return state.marks.get((tenant, workflow_id.removesuffix(" (inline)").removesuffix(" (draft)")))


def create_key_row(
    t: Transition, x: Execution, key: NewDataKey, *, enclosing_row: bytes = b"", feeds: bool = False
) -> None:
    """Create the key row of a new execution.

    The row inherits the subjects of `enclosing_row`. Set `feeds` if that row belongs to the parent.
    """
    rows = t.state.key_rows
    own = declared_classification(
        t.state, x.tenant, x.workflow_id, x.plan, t.state.definitions[x.plan].plan.marks
    )
    stored = _stored_classification(t.state, x.tenant, x.workflow_id)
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


def adjust_key_row_users(t: Transition, x: Execution, change: int) -> None:
    """Update the use counts of an execution's key rows when it becomes live again (1) or ends (-1)."""
    rows = t.state.key_rows
    for id in x.key_rows or ():
        if (row := rows.get(id)) is not None:
            rows.put(id, replace(row, users=max(row.users + change, 0), ended=int(t.now)))


def why_keys_unusable(state: State, ids: Iterable[bytes]) -> str:
    """Return why values encrypted with these rows may no longer be processed, or "" if they may."""
    for id in ids:
        row = state.key_rows.get(id)
        if row is None or not row.seed:
            return "marked data of it is erased, or has had its time; start the workflow anew"
        if row.is_barred:
            return "its data is to be erased, and is kept only for a hold"
    return ""


def key_row_of(x: Execution, scope: Scope) -> bytes:
    """Return the key row of the innermost enclosing loop item that has one, or else the execution's."""
    assert x.key_rows, "it has one"
    own = x.key_rows[0]
    return [own, *[row for row in enclosing_item_rows(scope.item) if row.startswith(own)]][-1]


# ---- task reports ------------------------------------------------------------------------------------------


def apply_classification_report(t: Transition, x: Execution, scope: Scope, report: ClassifiedDataUse) -> str:
    """Update key rows from a task's report, before the rest of its result. Return why it is invalid, or ""."""
    if x.key_rows == [] and len(report.seed) == SEED_BYTES:
        t.recorder.request_image(x, is_within_event=True)
        _create_rows_with_ancestors(t, x, report.seed)
    rows = t.state.key_rows
    row = rows.get(x.key_rows[0]) if x.key_rows else None
    if not x.key_rows or row is None or not row.seed:
        return ""
    own, classes = x.key_rows[0], merge_classes(row.classes, report.classes)
    if not _are_classes(classes):
        return "the runner reported classes that there cannot be"
    rows.put(own, replace(row, names=encode_classes(classes), hosts=_with_hosts(row.hosts, report.hosts)))
    if len(report.items) > t.state.limits.loop_items_max:
        return ""  # the loop is refused
    enclosing_row = key_row_of(x, scope)
    outer = rows.get(enclosing_row) or row
    for id, subjects in report.items:
        if len(id) != ROW_BYTES + ITEM_BYTES or not id.startswith(own) or not _are_subjects(subjects):
            return "the runner reported keys of items that are not of its execution"
        if rows.get(id) is None:
            rows.add(
                id, KeyRow(x.tenant, subjects=merge_digests(subjects, outer.subjects), feeds=(enclosing_row,))
            )
    return ""


def record_host_of_lost_attempt(t: Transition, x: Execution, program: Program, segment: int) -> None:
    """Record the host in the step's definition as a recipient, because a lost attempt cannot report its hosts."""
    classification = classification_of(t.state, x.tenant, x.workflow_id, program.plan) if x.key_rows else None
    host = classification.hosts.get(program.last_steps[segment]) if classification is not None else None
    if host and x.key_rows and (row := t.state.key_rows.get(x.key_rows[0])) is not None:
        t.state.key_rows.put(x.key_rows[0], replace(row, hosts=_with_hosts(row.hosts, [host])))


def why_child_key_invalid(state: State, x: Execution, key: NewDataKey) -> str:
    """Return why a step cannot start a child with this key, or "" if it can."""
    is_whole = len(key.id) == ROW_BYTES and len(key.seed) == SEED_BYTES and not key.uploads
    is_own = bool(x.key_rows) and key.follows[:ROW_BYTES] in (b"", *(x.key_rows or ()))
    is_plain = _are_subjects(key.subjects) and _are_classes(key.classes)
    if is_whole and is_own and is_plain and state.key_rows.get(key.id) is None:
        return ""
    return "the runner reported keys that no execution can have"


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


def _with_hosts(known: tuple[str, ...], more: Iterable[str]) -> tuple[str, ...]:
    hosts = tuple(dict.fromkeys([*known, *[host[:_HOST_CHARS_MAX] for host in more]]))
    return hosts if len(hosts) <= sent_hosts_max else (*hosts[:sent_hosts_max], OTHER_HOSTS)


def _are_subjects(digests: bytes) -> bool:
    return len(digests) % DIGEST_BYTES == 0 and len(digests) <= subjects_max * DIGEST_BYTES


def _are_classes(names: tuple[str, ...]) -> bool:
    return len(names) <= _CLASSES_MAX and all(map(_CLASS.fullmatch, names))


# ---- the cache -------------------------------------------------------------------------------------------------


def may_use_cached(state: State, x: Execution, scope: Scope, id: bytes) -> bool:
    """Return whether a step may read a cached value that is encrypted with this row.

    The step's own row must cover the same data subjects, so that anything derived from the value is erased with them.
    """
    if not x.key_rows or why_keys_unusable(state, [id[:ROW_BYTES]]):
        return False
    if id in (x.key_rows[0], *enclosing_item_rows(scope.item)):
        return True
    theirs, ours = state.key_rows.get(id), state.key_rows.get(key_row_of(x, scope))
    if theirs is None or ours is None or theirs.tenant != x.tenant or (theirs.inner and theirs.is_shared):
        return False
    setter = state.executions.get(execution_of(id, theirs)) if len(id) == ROW_BYTES else None
    if setter is not None and "for_each" in state.definitions[setter.plan].plan.step_types:
        return False  # its items may yet name more people
    return merge_digests(ours.subjects, theirs.subjects, theirs.inner) == ours.subjects
