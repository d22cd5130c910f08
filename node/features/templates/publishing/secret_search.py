"""Finds a tenant's vault values in texts.

A match confirms a guess, so the search is restricted. It covers only values that the caller may set. Only complete
values match, because partial matches would allow guessing one character at a time. One call can hold a million guesses,
enough for a PIN or a word, so short values are searched only for admins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from msgspec import json

from node.api.call import Call
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission, permits
from node.errors import Forbidden, Overloaded, TooLarge
from node.features.templates.format.publishing.fragments import leaves
from node.features.templates.publishing.responses import FoundSecrets, SecretMatch
from node.values.secret_forms import PART_CHARS_MIN, iter_encoded_forms

searched_chars_max: Final = 2 * 1024 * 1024
found_max: Final = 1000
unguessable_chars_min: Final = 16
searches_max: Final = 2
"""The limit on concurrent searches per node. Further ones are rejected."""


class ActiveSecretSearches:
    """Counts the searches that are running on a node."""

    count = 0


async def search_for_secrets(call: Call, texts: Sequence[str]) -> FoundSecrets:
    """Return the positions of vault values in the texts.

    Raises `TooLarge`, `Overloaded`, `KeyMissing` or `Unavailable`.
    """
    if sum(map(len, texts)) > searched_chars_max:
        raise TooLarge(
            f"the texts can total at most {searched_chars_max:,} characters (limit: searched_chars_max): "
            "send fewer"
        )
    searches = call.server.singleton(ActiveSecretSearches)
    if searches.count >= searches_max:
        raise Overloaded(
            "this node is busy with other searches for secrets; try again in a moment", limit="searches_max"
        )
    searches.count += 1
    try:
        values, skipped = await _searchable_values(call)
        found = await asyncio.to_thread(lambda: list(islice(_matches(texts, values), found_max + 1)))
    finally:
        searches.count -= 1
    return FoundSecrets(found[:found_max], more=len(found) > found_max, passed_over=skipped)


async def _searchable_values(call: Call) -> tuple[list[tuple[PolicyResource, str]], int]:
    vault, tenant = call.node.vault, call.caller.tenant
    await vault.catch_up(tenant)
    values, skipped = [], len(vault.links(tenant))
    chars_min = PART_CHARS_MIN if permits(call.caller, Permission.ACCESS) else unguessable_chars_min
    for (kind, name), row in sorted(vault.rows_of(tenant).items(), key=lambda each: each[0]):
        if kind not in ("secret", "credentials") or not row.value:
            continue
        thing = PolicyResource("Secret" if kind == "secret" else "Connection", name)
        try:
            await call.check(Permission.WRITE, thing)
        except Forbidden:
            skipped += 1
            continue
        fields = (
            vault.secrets(tenant, [name])
            if kind == "secret"
            else json.decode(vault.decrypt_credentials(tenant, name, row.value))
        )
        texts = [each for _, each in leaves(fields) if isinstance(each, str) and each]
        long = [each for each in texts if len(_bare_value(each)) >= chars_min]
        skipped += len(long) < len(texts)
        values += [(thing, each) for each in long]
    return values, skipped


def _bare_value(value: str) -> str:
    """Strip surrounding whitespace and an authorization scheme such as `Bearer`."""
    scheme, _, key = value.strip().partition(" ")
    return (key if key and scheme.lower() in ("bearer", "basic", "token") else value).strip()


def _matches(texts: Sequence[str], values: list[tuple[PolicyResource, str]]) -> Iterator[SecretMatch]:
    joined = "\0".join(texts)
    for thing, value in values:
        parts = {value, value.strip(), _bare_value(value)}
        forms = {form for part in parts for form in iter_encoded_forms(part) if form in joined}
        longest_first = sorted(forms, key=lambda form: (-len(form), form))
        for number, text in enumerate(texts) if forms else ():
            if form := next((each for each in longest_first if each in text), ""):
                start = text.index(form)
                yield SecretMatch(
                    number,
                    start,
                    start + len(form),
                    "secret" if thing.kind == "Secret" else "connection",
                    thing.name,
                )
