"""The door of a node: whatever a step wants from outside passes here, and the access rules are asked with its name.

    runner ── FromAsk, a connection ──► Door.check ──► the rules of the tenant (node/rights/steps.py)
                                           │  └──► listeners: what was used, what was refused
                                           └──► who serves that kind: the vault, a store, the voters that sign

A `Visit` is one attempt at the door. What it was given ends with it. Nothing that a runner says of itself is believed
beyond the steps of the task that it was handed. Everything runs on the node's event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple, Protocol

from node import clocks
from node.errors import NotFound, Overloaded, ThaiyyalError, Unavailable
from node.rights.audiences import CERTIFICATE_AUDIENCE, why_no_audience
from node.rights.judge import Verdict
from node.rights.steps import StepAction, StepJudge, StepName, open_verdict, why_not
from node.worker.hosts.terms import Opened
from node.worker.messages import Asked, SegmentKind, TaskFrame, TaskKey

uses_max: Final = 256
"""Different things that are told of one attempt; further ones are judged all the same."""

BY_THE_NODE: Final = "this node refuses it: "
"""What a verdict's problem begins with when the no is not that of a rule, but of the operator or of a bound."""

_JUDGES_MAX: Final = 10_000  # tenants; then their rules are compiled anew
_OF_HTTP_STEPS: Final = ("connect", "client", "fared")
_ACTION_FOR: Final[dict[Asked, StepAction]] = {
    "secret": "secret",
    "token": "identity",
    "certificate": "identity",
}
_WISH: Final[dict[StepAction, str]] = {
    "connect": "connect to",
    "secret": "read the secret",
    "identity": "show its name to",
    "write": "write to",
    "use": "use the connection",
}


class StepRefused(ThaiyyalError):
    """The rules do not let the step do that; another attempt would fare no better."""

    code = "step_refused"
    definite = True


class Kept(Protocol):
    """What the cluster keeps for a tenant, as it is known here: a node.cluster.vault_keeper.VaultKeeper."""

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        """The rules of all tenants, then its own."""
        ...

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Those of these that there are. Raises ThaiyyalError."""
        ...


class Linked(Protocol):
    """Secrets that live in stores outside: a node.features.secrets.background.LinkedSecrets."""

    def has_links(self, tenant: str) -> bool: ...

    def is_linked(self, tenant: str, name: str) -> bool: ...

    def stores_of(self, tenant: str) -> Mapping[str, str]:
        """Name of each linked secret -> that of its store; on a node with a replica as that has it."""
        ...

    def expected(self, visit: Visit) -> list[tuple[str, str]]:
        """(step, name) of what its steps are likely to ask for, and had better not wait for in a runner."""
        ...

    async def secret(self, visit: Visit, step: str, name: str, *, is_urgent: bool = False) -> Any:
        """Waits while the store is away; `is_urgent`: only for a moment. Raises ThaiyyalError."""
        ...


class Lent(NamedTuple):
    """The connection of an `http` step, and its `host:port`. `to_allow`: how an admin would; "": one has."""

    connection: Opened
    place: str
    to_allow: str


class Visit:
    """One attempt at the door, from when its plan is known to its outcome."""

    __slots__ = (
        "__weakref__",
        "_at_end",
        "_told",
        "_under_way",
        "_waits",
        "_waits_since",
        "client",
        "connections",
        "given",
        "hints",
        "hosts",
        "is_cancelled",
        "is_over",
        "key",
        "kind",
        "on_wait",
        "refused",
        "tenant",
        "waited_before",
        "workflow",
    )

    def __init__(self, frame: TaskFrame, key: TaskKey, kind: SegmentKind) -> None:
        self.key = key
        self.tenant = frame.tenant
        self.workflow = frame.workflow
        self.kind = kind
        self.is_over = False
        self.is_cancelled = False  # The execution is cancelled, and waits for this attempt to finish.
        self.given: list[tuple[str, Any]] = []  # (name, value) of the secrets that were fetched for it
        self.client: Lent | None = None
        self.connections = 0  # open ones through the wall that count for it
        self.hosts: set[str] = set()  # that it has asked for
        self.refused: tuple[str, ...] = ()  # places that its connections were refused, each once
        self.hints = 0  # that its runner has given
        self._at_end: list[Callable[[], None]] = []
        self._told: set[tuple[str, str, str]] = set()
        self._under_way: set[asyncio.Task[None]] = set()
        self._waits: dict[object, str] = {}
        self._waits_since = 0.0
        self.waited_before = 0.0  # seconds, of waits that are over
        self.on_wait: Callable[[Visit], None] | None = None  # `waits_for` has changed

    def name(self, step: str) -> StepName:
        """Of one of its steps."""
        return StepName(self.tenant, self.workflow, step)

    def at_end(self, callback: Callable[[], None]) -> None:
        """Call this when the attempt is over; at once if it is. It must not raise."""
        if self.is_over:
            callback()
        else:
            self._at_end.append(callback)

    def run(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """In the background, no longer than the attempt lasts."""
        task = asyncio.get_running_loop().create_task(work, name="at the door")
        self._under_way.add(task)
        task.add_done_callback(self._under_way.discard)
        return task

    @property
    def under_way(self) -> int:
        """How much of that there is."""
        return len(self._under_way)

    def wait(self, who: object, text: str) -> None:
        """Somebody waits on its behalf, for what the text tells people; "": no more."""
        before = self.waits_for
        if text:
            self._waits[who] = text
        else:
            self._waits.pop(who, None)
        if self.waits_for == before:
            return
        if not before:
            self._waits_since = clocks.awake()
        elif not self._waits:
            self.waited_before += clocks.awake() - self._waits_since
        if self.on_wait is not None:
            self.on_wait(self)

    @property
    def waits_for(self) -> str:
        """The oldest of these texts; "": none."""
        return next(iter(self._waits.values()), "")

    @property
    def waited_s(self) -> float:
        """What does not count against its time limit."""
        return self.waited_before + (clocks.awake() - self._waits_since if self._waits else 0.0)

    def is_news(self, step: str, action: str, thing: str) -> bool:
        """Has this not been told of it yet? From here on it has."""
        if (step, action, thing) in self._told or len(self._told) >= uses_max:
            return False
        self._told.add((step, action, thing))
        return True

    def was_told_of(self, host: str) -> bool:
        """That it was refused some port of it?"""
        return any(what == "connect no" and thing.startswith(f"{host}:") for _, what, thing in self._told)

    def end(self) -> None:
        """The attempt has its outcome."""
        self.is_over = True
        for task in self._under_way:
            task.cancel()
        while self._at_end:
            self._at_end.pop()()


class Use(NamedTuple):
    """A step wanted something, and this is what the rules said. Told once for each attempt."""

    visit: Visit
    step: str
    action: StepAction
    thing: str
    verdict: Verdict


Serves = Callable[[Visit, str, str], Awaitable[Any]]
"""(visit, step, thing) -> what the step gets. Raises ThaiyyalError."""


class Door:
    """One for each node. Features add what it serves, and listen to what passes."""

    def __init__(self, kept: Kept) -> None:
        self._kept = kept
        self._serves: dict[Asked, Serves] = {"secret": self.kept_secret}
        self._linked: Linked | None = None
        self._judges: dict[str, tuple[tuple[str, ...], StepJudge]] = {}  # by tenant, with their texts
        self._listeners: list[Callable[[Use], None]] = []
        self._hear_failures: list[Callable[[Visit, str, str], None]] = []
        self.connections = 0  # open ones through all walls

    def serve(self, what: Asked, serves: Serves) -> None:
        """From here on this gives things of that kind, once the rules have said yes."""
        self._serves[what] = serves

    def kept_secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Those of these that the cluster keeps. Raises KeyMissing."""
        return self._kept.secrets(tenant, names)

    def link(self, linked: Linked) -> None:
        """From here on secrets may live outside."""
        self._linked = linked

    def has_links(self, tenant: str) -> bool:
        """Then a store decides by the names of the tenant's steps."""
        return self._linked is not None and self._linked.has_links(tenant)

    def is_linked(self, tenant: str, name: str) -> bool:
        """Of a secret."""
        return self._linked is not None and self._linked.is_linked(tenant, name)

    def stores_of(self, tenant: str) -> Mapping[str, str]:
        """See Linked."""
        return self._linked.stores_of(tenant) if self._linked is not None else {}

    def expected(self, visit: Visit) -> list[tuple[str, str]]:
        """See Linked; only what the rules allow."""
        found = self._linked.expected(visit) if self._linked is not None else ()
        return [
            (step, name) for step, name in found if self.verdict(visit, step, "secret", name).answer == "yes"
        ]

    def listen(self, listener: Callable[[Use], None]) -> None:
        """It must not raise."""
        self._listeners.append(listener)

    def listen_for_failures(self, listener: Callable[[Visit, str, str], None]) -> None:
        """(visit, step, text) of a connection that failed outside, where the step cannot see why. It must not raise."""
        self._hear_failures.append(listener)

    def tell_failure(self, visit: Visit, step: str, text: str) -> None:
        """To these, unless they have heard the same of this attempt."""
        if visit.is_news(step, "failure", text):
            for listener in self._hear_failures:
                listener(visit, step, text)

    def judge(self, tenant: str) -> StepJudge | None:
        """By the newest rules that are known here; None: there are none."""
        texts = self._kept.rule_texts(tenant)
        if not texts:
            return None
        known = self._judges.get(tenant)
        if known is None or known[0] != texts:
            if len(self._judges) >= _JUDGES_MAX:
                self._judges.clear()
            known = self._judges[tenant] = texts, _judge_of(texts)
        return known[1]

    def rules_connections(self, tenant: str) -> bool:
        """Does a rule for it name `connect`?"""
        judge = self.judge(tenant)
        return judge is not None and judge.has_walls

    def verdict(
        self, visit: Visit, step: str, action: StepAction, thing: str, *, is_public: bool = False
    ) -> Verdict:
        """What the rules say; nobody is told."""
        judge = self.judge(visit.tenant)
        if judge is None:
            return open_verdict(action)
        return judge.decide(visit.name(step), action, thing, is_public=is_public)

    def tell(self, use: Use) -> None:
        """To the listeners, unless they have heard the same of this attempt."""
        if use.visit.is_news(use.step, f"{use.action} {use.verdict.answer}", use.thing):
            for listener in self._listeners:
                listener(use)

    def check(
        self, visit: Visit, step: str, action: StepAction, thing: str, *, is_public: bool = False
    ) -> None:
        """Ask the rules, and tell the listeners. Raises StepRefused."""
        verdict = self.verdict(visit, step, action, thing, is_public=is_public)
        self.tell(Use(visit, step, action, thing, verdict))
        if verdict.answer != "yes":
            raise StepRefused(refusal_text(visit.name(step), action, thing, verdict))

    async def give(self, visit: Visit, step: str, what: Asked, thing: str, *, is_urgent: bool = False) -> Any:
        """What a step has asked for; `is_urgent`: others stand still meanwhile. Raises StepRefused, and what those
        raise who serve it."""
        kind = visit.kind
        if what in _OF_HTTP_STEPS and step and step == kind.http_step:
            return await self.fetch(visit, step, what, thing)  # who serves it asks the rules
        if what == "rows" and step in kind.analytics_steps:
            return await self.fetch(visit, step, what, thing)  # the same
        is_of_client = what == "secret" and step == kind.http_step and thing in kind.secrets
        if what not in _ACTION_FOR or (step not in kind.python_steps and not is_of_client):
            raise StepRefused(f"step {step[:100]!r} is none of this task")
        if what == "token" and (why := why_no_audience(thing)):
            raise StepRefused(why)
        self.check(visit, step, _ACTION_FOR[what], CERTIFICATE_AUDIENCE if what == "certificate" else thing)
        return await self.fetch(visit, step, what, thing, is_urgent=is_urgent)

    async def fetch(
        self, visit: Visit, step: str, what: Asked, thing: str, *, is_urgent: bool = False
    ) -> Any:
        """The same without a look at the rules: for what the node needs on a step's behalf, and keeps to itself."""
        serves = self._serves.get(what)
        if serves is None:
            raise NotFound(f"this node gives no {what}")
        if what == "secret" and self._linked is not None and self._linked.is_linked(visit.tenant, thing):
            found = await self._linked.secret(visit, step, thing, is_urgent=is_urgent)
        else:
            found = await serves(visit, step, thing)
        if what == "secret" and (thing, found) not in visit.given:
            visit.given.append((thing, found))
            del visit.given[:-uses_max]
        return found

    async def kept_secret(self, visit: Visit, step: str, name: str) -> str:
        """One that the cluster keeps. Raises NotFound, KeyMissing."""
        found = self._kept.secrets(visit.tenant, [name])
        if name not in found:
            raise NotFound(f"there is no secret {name}; set it with `thaiyyal-node secret set {name}`")
        return found[name]


def may_pass(error: ThaiyyalError) -> bool:
    """Is another attempt worth it, after this error of the door?"""
    return isinstance(error, Overloaded | Unavailable) or not error.definite


def refusal_text(who: StepName, action: StepAction, thing: str, verdict: Verdict) -> str:
    """The same words wherever a refusal is shown."""
    return f"step {who} may not {_WISH[action]} {thing}: {reason_of(verdict)}"


def reason_of(verdict: Verdict) -> str:
    """Of a no at the door, for people."""
    return verdict.problem if verdict.problem.startswith(BY_THE_NODE) else why_not(verdict)


_judge_of: Final = lru_cache(maxsize=16)(StepJudge)
"""Tenants that have only the rules of all share one."""
