"""A round begins as any release does, for the present caller: its version is registered and held, then released."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.coordinator.engine import Wishes
from node.coordinator.leader.registry import registered
from node.coordinator.leader.releasing import Asked, LabelMove
from node.coordinator.state.releases import Tally
from node.coordinator.state.tables import encode
from node.errors import Conflict
from node.features.optimizing.life import TEXT_CHARS
from node.features.optimizing.rows import Book, Suggestion, Trying
from node.features.optimizing.state import BeginRound, Try, book_of
from node.tenants import name_of
from thaiyyal.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def suggestions_in(book: Book, numbers: Sequence[int]) -> list[Suggestion]:
    """Those of them that are open, in this order."""
    return [each for each in map(book.suggestion, numbers) if each is not None]


async def begin(leader: Coordinator, key: str, trying: Trying, *, wish: Try | None = None) -> None:
    """`wish`: not recorded yet; it is, once nothing stands in the way. Cut short anywhere, this can be done again: the
    same definition is the same version. Raises what a registration and a release do."""
    from node.features.optimizing.patches import PatchInvalid, patched

    tenant, id = name_of(key)
    book, live = book_of(leader.state, key), registered(leader.state, tenant, id).current
    suggestions = suggestions_in(book, trying.rounds[0])
    if book.seen.version != live.version:
        raise Conflict(f"version {live.version} of {id} has become live meanwhile")
    payload = leader.state.definitions[live.plan].payload
    edits = [edit for each in suggestions for edit in each.found.edits]
    try:
        after = await leader._definitions.aside(len(payload), lambda: patched(payload, edits))
    except PatchInvalid as error:
        raise Conflict(f"the change does not fit version {live.version} of {id}: {error}") from None
    reason = _reason(trying, suggestions)
    held = await leader.register_workflow(
        workflow_id=id,
        payload=after,
        name=live.name,
        description=live.description,
        wishes=Wishes(hold=True, reason=reason),
    )
    move = LabelMove(leader, Asked(id, LIVE, live.version, reason), "", to=held.version)
    command = BeginRound(*move.head, move.to, trying.terms, Tally(), trying.rounds[0])
    move.is_due(command)
    earlier, _ = await move.prepared(command, force=False)
    if wish is not None:
        await leader.propose(wish, size=len(encode(wish)))
    await move.make(replace(command, earlier=earlier))


def _reason(trying: Trying, suggestions: Sequence[Suggestion]) -> str:
    titles = "; ".join([f"suggestion {each.number}, {each.found.title}" for each in suggestions])
    return ": ".join(filter(None, ["auto" if trying.is_auto else trying.reason, titles]))[:TEXT_CHARS]
