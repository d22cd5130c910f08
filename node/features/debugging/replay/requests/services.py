"""Replacements for the services that only nodes have: settings, secrets and signed links."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cached_property
from typing import Final
from urllib.parse import unquote_to_bytes

from node.language.plan import Plan
from node.language.runtime.signed_links import SignedLinkFactory
from node.language.steps.base import Services, Settings
from node.language.v2.expressions.scope import SampleSecrets
from node.language.v2.link_targets import LinkedApprovals
from node.values.signed_links import PATH, LinkClaims, LinkSigner

PERMISSIVE_SETTINGS: Final = Settings(
    allow_http=True,
    allow_localhost=True,
    allow_private_ips=True,
    allow_link_local=True,
    allow_cloud_metadata=True,
    max_http_calls_per_exec=0,
)
"""The settings for steps whose requests are only captured. A request that a node rejected is recorded as a failure."""
SECRET_PREFIX: Final = "[secret "  # noqa: S105
PLACEHOLDER_BASE_URL: Final = "https://node.invalid"
"""The base URL of a signed link that does not work."""
_BASE_CHARS_MAX: Final = 2000
_SIGNATURE_CHARS: Final = 32


class PlaceholderSecrets(SampleSecrets):
    """Returns each secret as `[secret NAME]`, the form in which a runner masks it in results."""

    def __missing__(self, name: str) -> str:
        return f"{SECRET_PREFIX}{name}]"

    def field(self, name: str, fields: Sequence[str]) -> str:
        return self[".".join([name, *fields])]


_SECRETS: Final = PlaceholderSecrets()


def replay_services(
    now: Callable[[], datetime],
    link: SignedLinkFactory | None = None,
    settings: Settings = PERMISSIVE_SETTINGS,
) -> Services:
    """Return the services for running steps and building requests in a replay. They include no HTTP client."""
    return Services(settings, now, sleep=_no_sleep, secrets=_SECRETS, link=link)


async def _no_sleep(seconds: float) -> None:
    """Skip a sleep. The `retry` step of language version 1 sleeps, but its result does not depend on that."""


class ReplaySignedLinks:
    """Implements `link(…)` for one replayed execution, without the signing key.

    A link that occurs in a recorded value is reused, so that values derived from it are unchanged. Any other link has
    the same form but does not work. `recorded` returns the encoded values, which are scanned when the first link is
    created.
    """

    def __init__(self, execution_id: str, recorded: Callable[[], Iterable[bytes]] = tuple) -> None:
        self._unsigned = LinkSigner(PLACEHOLDER_BASE_URL, execution_id, b"")
        self._recorded = recorded

    def of(
        self, plan: Plan, step: int, path: tuple[int, ...], old_ids: Mapping[str, str] | None = None
    ) -> SignedLinkFactory:
        """Return the `link` function of a step in the round `path`. `old_ids` maps new step IDs to old ones."""

        def link(name: str, to: str = "", /) -> str:
            approvals = LinkedApprovals(plan)
            approval = approvals.by_name.get(name)
            if approval is None:
                # Links that an earlier release recorded have no iteration or round, so all forms are looked up.
                signal = _old_signal(name, old_ids or {})
                bounds = [LinkClaims(to, iteration=path), LinkClaims(to)]
                if (at := approvals.round_of(name, step, path)) is not None:
                    bounds.insert(0, LinkClaims(to, round=((old_ids or {}).get(at[0], at[0]), at[1])))
                return self._url(signal, *bounds)
            bound = LinkClaims(to, path[: approvals.depth(approval, step)])
            return self._url((old_ids or {}).get(approval.id, approval.id), bound)

        return link

    def _url(self, name: str, *bounds: LinkClaims) -> str:
        made = [self._unsigned.url(name, bound) for bound in bounds]
        recorded = (self._known.get(url[len(PLACEHOLDER_BASE_URL) : -_SIGNATURE_CHARS]) for url in made)
        return next(filter(None, recorded), made[0])

    @cached_property
    def _known(self) -> dict[str, str]:
        """The recorded links, by their path without the signature."""
        execution_id = self._unsigned.execution_id.encode("utf-8", "replace")
        escaped, begin = (
            PATH.replace("/", "%2F").encode(),
            re.escape(b"%b/%b/" % (PATH.encode(), execution_id)),
        )
        pattern = re.compile(rb"(%b[\w.~%%:@-]+/(?:[\w-]+\.)?)[0-9a-f]{%d}" % (begin, _SIGNATURE_CHARS))
        known: dict[str, str] = {}
        for value in self._recorded():
            for text in (value, unquote_to_bytes(value)) if escaped in value else (value,):
                for found in pattern.finditer(text):
                    before = text[max(0, found.start() - _BASE_CHARS_MAX) : found.start()]
                    at = max(before.rfind(b"http://"), before.rfind(b"https://"))
                    if at >= 0:
                        known.setdefault(
                            found[1].decode(), (before[at:] + found[0]).decode("utf-8", "replace")
                        )
        return known


def _old_signal(name: str, old_ids: Mapping[str, str]) -> str:
    """Return a signal's recorded name. An unnamed approval waits for `approval:<step ID>`, which a rename changes."""
    kind, _, id = name.partition(":")
    return f"{kind}:{old_ids[id]}" if kind == "approval" and id in old_ids else name
