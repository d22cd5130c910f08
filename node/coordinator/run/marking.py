"""Executions with marked values: their rows of keys come, are used, and learn what tasks have done.

Nothing here is called for one whose `key_rows` is None, unless it starts a marked one or meets a marked value in the
cache. Runners run foreign code: what they say of rows is checked.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.coordinator.state.key_rows import KeyRow, execution_of
from node.coordinator.state.program import Program
from node.coordinator.state.state import Execution, Scope, State, scope_at
from node.tenants import key_of
from node.values.class_keys import SEED_BYTES, part_of
from node.values.marked import ITEM_BYTES, ROW_BYTES, classes_text, joined, rows_around
from node.values.marking import both
from node.values.subjects import DIGEST_BYTES, subjects_max, together
from thaiyyal.names import Pin
from workflow.messages import ControlPlan, Marked, Marks, NewKey

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

sent_hosts_max: Final = 64
"""Hosts that the row of one execution names; OTHER_HOSTS stands for more."""
OTHER_HOSTS: Final = "(others)"
_CLASSES_MAX: Final = 64  # a tenant has fewer
_CLASS: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}")
_HOST_CHARS_MAX: Final = 253


def marks_of(state: State, tenant: str, workflow_id: str, plan: ControlPlan) -> Marks | None:
    """Those of the workflow itself, together with those that are kept beside it."""
    return both(
        own_marks(state, tenant, workflow_id, plan.hash, plan.marks), _kept(state, tenant, workflow_id)
    )


def marks_of_name(state: State, tenant: str, workflow_id: str, pin: Pin, plan: ControlPlan) -> Marks | None:
    """For a start by this name, which gets this plan. Its inputs are sealed before its side in a release is drawn: by
    the marks of both."""
    workflow = state.workflows.get(key_of(tenant, workflow_id)) if state.workflows.releasing else None
    sides = workflow.sides(pin) if workflow is not None else []
    if len(sides) < 2:
        return marks_of(state, tenant, workflow_id, plan)
    return both(*[marks_of(state, tenant, workflow_id, state.definitions[side.plan].plan) for side in sides])


def own_marks(
    state: State, tenant: str, workflow_id: str, plan: bytes, written: Marks | None
) -> Marks | None:
    """What counts of those that are written in the plan with this hash; the rest is an editor's keys."""
    if written is None or state.level < 8 or is_from_before(state, tenant, workflow_id, plan):
        return None
    if written.is_sure:
        return written
    steps = {
        id: known
        for id, classes in written.steps.items()
        if (known := tuple([name for name in classes if state.classes.named(tenant, name) is not None]))
    }
    return replace(written, steps=steps) if steps else None


def is_from_before(state: State, tenant: str, workflow_id: str, plan: bytes) -> bool:
    """Is a plan with `class` or `subject` a version that was last registered below feature level 8?"""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    for version in reversed(workflow.versions) if workflow is not None else ():
        if version.plan == plan:
            return not version.has_marks
    return False


def _kept(state: State, tenant: str, workflow_id: str) -> Marks | None:
    """They count for what is sent along under the id, too (`engine.INLINE`, `engine.DRAFT`)."""
    if not state.marks:
        return None
    return state.marks.get((tenant, workflow_id.removesuffix(" (inline)").removesuffix(" (draft)")))


def give_row(t: Transition, x: Execution, key: NewKey, *, around: bytes = b"", feeds: bool = False) -> None:
    """An execution that begins gets its row. It has the subjects of the row `around` it, too, which it `feeds` if that
    is its parent's."""
    rows = t.state.key_rows
    own = own_marks(t.state, x.tenant, x.workflow_id, x.plan, t.state.definitions[x.plan].plan.marks)
    kept = _kept(t.state, x.tenant, x.workflow_id)
    outer = rows.get(around) if around else None
    steps = kept.steps if kept is not None else {}
    brought = [*steps.values(), *(own.steps.values() if own is not None else ())]
    row = KeyRow(
        x.tenant,
        classes_text(joined(key.classes, *brought) if brought else key.classes),
        key.seed,
        key.subjects if outer is None else together(key.subjects, outer.subjects),
        x.workflow_id,
        users=1,
        execution="" if key.id.hex() == x.id else x.id,
        feeds=(around,) if feeds else (),
        uploads=key.uploads or (),
        steps=steps,
        follows=key.follows or b"",
    )
    rows.add(key.id, row)
    x.key_rows = [key.id, *(x.key_rows or ())]


def use_rows(t: Transition, x: Execution, more: int) -> None:
    """It is live again (1), or has ended (-1)."""
    rows = t.state.key_rows
    for id in x.key_rows or ():
        if (row := rows.get(id)) is not None:
            rows.put(id, replace(row, users=max(row.users + more, 0), ended=int(t.now)))


def why_closed(state: State, ids: Iterable[bytes]) -> str:
    """Why nothing may run on values under these rows any more; "" if it may."""
    for id in ids:
        row = state.key_rows.get(id)
        if row is None or not row.seed:
            return "marked data of it is erased, or has had its time; start the workflow anew"
        if row.is_barred:
            return "its data is to be erased, and is kept only for a hold"
    return ""


def row_of(x: Execution, scope: Scope) -> bytes:
    """That of the innermost item around a step which has one, else the execution's."""
    assert x.key_rows, "it has one"
    own = x.key_rows[0]
    return [own, *[row for row in rows_around(scope.item) if row.startswith(own)]][-1]


# ---- what tasks report -----------------------------------------------------------------------------------------


def take_marked(t: Transition, x: Execution, scope: Scope, marked: Marked) -> str:
    """Before anything else of a result counts. Why it cannot; "" if it does."""
    if x.key_rows == [] and len(marked.seed) == SEED_BYTES:
        t.want_image(x, is_beside_move=True)
        _give_rows_above(t, x, marked.seed)
    rows = t.state.key_rows
    row = rows.get(x.key_rows[0]) if x.key_rows else None
    if not x.key_rows or row is None or not row.seed:
        return ""
    own, classes = x.key_rows[0], joined(row.classes, marked.classes)
    if not _are_classes(classes):
        return "the runner reported classes that there cannot be"
    rows.put(own, replace(row, names=classes_text(classes), hosts=_with_hosts(row.hosts, marked.hosts)))
    if len(marked.items) > t.state.limits.loop_items_max:
        return ""  # the loop is refused
    around = row_of(x, scope)
    outer = rows.get(around) or row
    for id, subjects in marked.items:
        if len(id) != ROW_BYTES + ITEM_BYTES or not id.startswith(own) or not _are_subjects(subjects):
            return "the runner reported keys of items that are not of its execution"
        if rows.get(id) is None:
            rows.add(id, KeyRow(x.tenant, subjects=together(subjects, outer.subjects), feeds=(around,)))
    return ""


def note_lost(t: Transition, x: Execution, program: Program, segment: int) -> None:
    """Nobody will tell where this attempt has sent its values: where its step says, then."""
    marks = marks_of(t.state, x.tenant, x.workflow_id, program.plan) if x.key_rows else None
    host = marks.hosts.get(program.last_steps[segment]) if marks is not None else None
    if host and x.key_rows and (row := t.state.key_rows.get(x.key_rows[0])) is not None:
        t.state.key_rows.put(x.key_rows[0], replace(row, hosts=_with_hosts(row.hosts, [host])))


def why_no_child(state: State, x: Execution, key: NewKey) -> str:
    """Why a step cannot start an execution under this row; "" if it can."""
    is_whole = len(key.id) == ROW_BYTES and len(key.seed) == SEED_BYTES and not key.uploads
    is_own = bool(x.key_rows) and key.follows[:ROW_BYTES] in (b"", *(x.key_rows or ()))
    is_plain = _are_subjects(key.subjects) and _are_classes(key.classes)
    if is_whole and is_own and is_plain and state.key_rows.get(key.id) is None:
        return ""
    return "the runner reported keys that no execution can have"


def _give_rows_above(t: Transition, x: Execution, seed: bytes) -> None:
    """What it starts gives marked values to it, and so to all that wait for it."""
    link, around = x.parent, b""
    parent = t.state.executions.get(link.id) if link is not None else None
    if link is not None and parent is not None:
        if not parent.key_rows:
            t.touch(parent)
            _give_rows_above(t, parent, seed)
        program = t.state.definitions[parent.plan].program
        around = row_of(parent, scope_at(parent, program, link.segment, link.path) or parent)
    id = part_of(seed, f"row of {x.id}")[:ROW_BYTES]
    give_row(t, x, NewKey(id, part_of(seed, f"seed of {x.id}")), around=around, feeds=bool(around))


def _with_hosts(known: tuple[str, ...], more: Iterable[str]) -> tuple[str, ...]:
    hosts = tuple(dict.fromkeys([*known, *[host[:_HOST_CHARS_MAX] for host in more]]))
    return hosts if len(hosts) <= sent_hosts_max else (*hosts[:sent_hosts_max], OTHER_HOSTS)


def _are_subjects(digests: bytes) -> bool:
    return len(digests) % DIGEST_BYTES == 0 and len(digests) <= subjects_max * DIGEST_BYTES


def _are_classes(names: tuple[str, ...]) -> bool:
    return len(names) <= _CLASSES_MAX and all(map(_CLASS.fullmatch, names))


# ---- the cache -------------------------------------------------------------------------------------------------


def may_borrow(state: State, x: Execution, scope: Scope, id: bytes) -> bool:
    """May a step get a cached value that is sealed under this row? Only where it is about the same people: what it
    makes of the value is then erased with them."""
    if not x.key_rows or why_closed(state, [id[:ROW_BYTES]]):
        return False
    if id in (x.key_rows[0], *rows_around(scope.item)):
        return True
    theirs, ours = state.key_rows.get(id), state.key_rows.get(row_of(x, scope))
    if theirs is None or ours is None or theirs.tenant != x.tenant or (theirs.inner and theirs.is_shared):
        return False
    setter = state.executions.get(execution_of(id, theirs)) if len(id) == ROW_BYTES else None
    if setter is not None and "for_each" in state.definitions[setter.plan].plan.step_types:
        return False  # its items may yet name more people
    return together(ours.subjects, theirs.subjects, theirs.inner) == ours.subjects
