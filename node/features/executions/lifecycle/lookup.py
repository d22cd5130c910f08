"""Turns a search for `KEY`, `WORKFLOW/KEY` or the idempotency key of a write into a filter for the list."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from node.api.call import Call
from node.api.shared.queries import ListExecutions

_IDEMPOTENCY_KEY: Final = re.compile(r"\s*([0-9a-f]{26}):")


def search_text(text: str) -> str:
    """Return the text to search for. The idempotency key of a write stands for the ID of its execution."""
    return key[1] if (key := _IDEMPOTENCY_KEY.match(text)) else text


async def with_lookup(call: Call, query: ListExecutions, text: str, *, stale: bool) -> ListExecutions:
    """Return the query with the filters that the text stands for.

    A business key can contain a slash. The text therefore means `WORKFLOW/KEY` only if the caller can see an execution
    of that workflow with that key.
    """
    workflow, _, key = (part.strip() for part in text.partition("/"))
    if workflow and key and query.workflow in (None, workflow):
        probe = ListExecutions(workflow=workflow, business_key=key, limit=1)
        if (await call.call_leader(probe, stale=stale)).items:
            return replace(query, workflow=workflow, business_key=key)
    return replace(query, business_key=text)
