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
from node.authorization.audiences import CERTIFICATE_AUDIENCE, audience_error
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.step_evaluator import (
    StepAction,
    StepPolicyEvaluator,
    StepPrincipal,
    default_decision,
    denial_reason,
)
from node.errors import NotFound, Overloaded, ThaiyyalError, Unavailable
from node.worker.hosts.interfaces import DecryptedConnection
from node.worker.messages import BrokerRequestKind, SegmentKind, TaskFrame, TaskKey

uses_max: Final = 256
"""Different things that are told of one attempt; further ones are judged all the same."""

NODE_REFUSAL_PREFIX: Final = "this node refuses it: "
"""What a verdict's problem begins with when the no is not that of a rule, but of the operator or of a bound."""

_EVALUATORS_MAX: Final = 10_000  # tenants; then their rules are compiled anew
_HTTP_STEP_REQUESTS: Final = ("connect", "client", "fared")
_ACTION_FOR: Final[dict[BrokerRequestKind, StepAction]] = {
    "secret": "secret",
    "token": "identity",
    "certificate": "identity",
}
_ACTION_PHRASES: Final[dict[StepAction, str]] = {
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


class TenantVaultView(Protocol):
    """What the cluster keeps for a tenant, as it is known here: a node.cluster.vault_keeper.VaultKeeper."""

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        """The rules of all tenants, then its own."""
        ...

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Those of these that there are. Raises ThaiyyalError."""
        ...


class LinkedSecretSource(Protocol):
    """Secrets that live in stores outside: a node.features.secrets.background.LinkedSecrets."""

    def has_links(self, tenant: str) -> bool: ...

    def is_linked(self, tenant: str, name: str) -> bool: ...

    def stores_of(self, tenant: str) -> Mapping[str, str]:
        """Name of each linked secret -> that of its store; on a node with a replica as that has it."""
        ...

    def expected(self, session: AccessSession) -> list[tuple[str, str]]:
        """(step, name) of what its steps are likely to ask for, and had better not wait for in a runner."""
        ...

    async def secret(self, session: AccessSession, step: str, name: str, *, is_urgent: bool = False) -> Any:
        """Waits while the store is away; `is_urgent`: only for a moment. Raises ThaiyyalError."""
        ...


class HttpConnectionGrant(NamedTuple):
    """The connection of an `http` step, and its `host:port`. `to_allow`: how an admin would; "": one has."""

    connection: DecryptedConnection
    endpoint: str
    allow_hint: str


class AccessSession:
    """One attempt at the door, from when its plan is known to its outcome."""

    __slots__ = (
        "__weakref__",
        "_at_end",
        "_background_tasks",
        "_reported",
        "_waits",
        "_waits_since",
        "client",
        "connections",
        "fetched_secrets",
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
        self.fetched_secrets: list[
            tuple[str, Any]
        ] = []  # (name, value) of the secrets that were fetched for it
        self.client: HttpConnectionGrant | None = None
        self.connections = 0  # open ones through the wall that count for it
        self.hosts: set[str] = set()  # that it has asked for
        self.refused: tuple[str, ...] = ()  # places that its connections were refused, each once
        self.hints = 0  # that its runner has given
        self._at_end: list[Callable[[], None]] = []
        self._reported: set[tuple[str, str, str]] = set()
        self._background_tasks: set[asyncio.Task[None]] = set()
        self._waits: dict[object, str] = {}
        self._waits_since = 0.0
        self.waited_before = 0.0  # seconds, of waits that are over
        self.on_wait: Callable[[AccessSession], None] | None = None  # `waits_for` has changed

    def name(self, step: str) -> StepPrincipal:
        """Of one of its steps."""
        return StepPrincipal(self.tenant, self.workflow, step)

    def at_end(self, callback: Callable[[], None]) -> None:
        """Call this when the attempt is over; at once if it is. It must not raise."""
        if self.is_over:
            callback()
        else:
            self._at_end.append(callback)

    def run(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """In the background, no longer than the attempt lasts."""
        task = asyncio.get_running_loop().create_task(work, name="at the door")
        self._background_tasks.add(task)
        task.add_done_callback(self._background_tasks.discard)
        return task

    @property
    def pending_count(self) -> int:
        """How much of that there is."""
        return len(self._background_tasks)

    def wait(self, waiter: object, text: str) -> None:
        """Somebody waits on its behalf, for what the text tells people; "": no more."""
        before = self.waits_for
        if text:
            self._waits[waiter] = text
        else:
            self._waits.pop(waiter, None)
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

    def record_if_new(self, step: str, action: str, resource: str) -> bool:
        """Has this not been told of it yet? From here on it has."""
        if (step, action, resource) in self._reported or len(self._reported) >= uses_max:
            return False
        self._reported.add((step, action, resource))
        return True

    def was_refused_host(self, host: str) -> bool:
        """That it was refused some port of it?"""
        return any(
            what == "connect no" and resource.startswith(f"{host}:") for _, what, resource in self._reported
        )

    def end(self) -> None:
        """The attempt has its outcome."""
        self.is_over = True
        for task in self._background_tasks:
            task.cancel()
        while self._at_end:
            self._at_end.pop()()


class AccessEvent(NamedTuple):
    """A step wanted something, and this is what the rules said. Told once for each attempt."""

    session: AccessSession
    step: str
    action: StepAction
    resource: str
    verdict: AuthorizationDecision


ResourceProvider = Callable[[AccessSession, str, str], Awaitable[Any]]
"""(visit, step, thing) -> what the step gets. Raises ThaiyyalError."""


class AccessBroker:
    """One for each node. Features add what it serves, and listen to what passes."""

    def __init__(self, vault: TenantVaultView) -> None:
        self._vault = vault
        self._providers: dict[BrokerRequestKind, ResourceProvider] = {"secret": self.stored_secret}
        self._linked: LinkedSecretSource | None = None
        self._evaluators: dict[
            str, tuple[tuple[str, ...], StepPolicyEvaluator]
        ] = {}  # by tenant, with their texts
        self._listeners: list[Callable[[AccessEvent], None]] = []
        self._failure_listeners: list[Callable[[AccessSession, str, str], None]] = []
        self.connections = 0  # open ones through all walls

    def register_provider(self, what: BrokerRequestKind, provider: ResourceProvider) -> None:
        """From here on this gives things of that kind, once the rules have said yes."""
        self._providers[what] = provider

    def stored_secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        """Those of these that the cluster keeps. Raises KeyMissing."""
        return self._vault.secrets(tenant, names)

    def set_linked_secrets(self, linked: LinkedSecretSource) -> None:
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

    def expected(self, session: AccessSession) -> list[tuple[str, str]]:
        """See Linked; only what the rules allow."""
        found = self._linked.expected(session) if self._linked is not None else ()
        return [
            (step, name)
            for step, name in found
            if self.verdict(session, step, "secret", name).answer == "yes"
        ]

    def listen(self, listener: Callable[[AccessEvent], None]) -> None:
        """It must not raise."""
        self._listeners.append(listener)

    def listen_for_failures(self, listener: Callable[[AccessSession, str, str], None]) -> None:
        """(visit, step, text) of a connection that failed outside, where the step cannot see why. It must not raise."""
        self._failure_listeners.append(listener)

    def report_failure(self, session: AccessSession, step: str, text: str) -> None:
        """To these, unless they have heard the same of this attempt."""
        if session.record_if_new(step, "failure", text):
            for listener in self._failure_listeners:
                listener(session, step, text)

    def policy_evaluator(self, tenant: str) -> StepPolicyEvaluator | None:
        """By the newest rules that are known here; None: there are none."""
        texts = self._vault.rule_texts(tenant)
        if not texts:
            return None
        known = self._evaluators.get(tenant)
        if known is None or known[0] != texts:
            if len(self._evaluators) >= _EVALUATORS_MAX:
                self._evaluators.clear()
            known = self._evaluators[tenant] = texts, _compile_policies(texts)
        return known[1]

    def has_egress_policy(self, tenant: str) -> bool:
        """Does a rule for it name `connect`?"""
        evaluator = self.policy_evaluator(tenant)
        return evaluator is not None and evaluator.requires_sandbox

    def verdict(
        self, session: AccessSession, step: str, action: StepAction, resource: str, *, is_public: bool = False
    ) -> AuthorizationDecision:
        """What the rules say; nobody is told."""
        evaluator = self.policy_evaluator(session.tenant)
        if evaluator is None:
            return default_decision(action)
        return evaluator.decide(session.name(step), action, resource, is_public=is_public)

    def report_access(self, event: AccessEvent) -> None:
        """To the listeners, unless they have heard the same of this attempt."""
        if event.session.record_if_new(event.step, f"{event.action} {event.verdict.answer}", event.resource):
            for listener in self._listeners:
                listener(event)

    def check(
        self, session: AccessSession, step: str, action: StepAction, resource: str, *, is_public: bool = False
    ) -> None:
        """Ask the rules, and tell the listeners. Raises StepRefused."""
        verdict = self.verdict(session, step, action, resource, is_public=is_public)
        self.report_access(AccessEvent(session, step, action, resource, verdict))
        if verdict.answer != "yes":
            raise StepRefused(refusal_text(session.name(step), action, resource, verdict))

    async def handle_request(
        self,
        session: AccessSession,
        step: str,
        what: BrokerRequestKind,
        resource: str,
        *,
        is_urgent: bool = False,
    ) -> Any:
        """What a step has asked for; `is_urgent`: others stand still meanwhile. Raises StepRefused, and what those
        raise who serve it."""
        kind = session.kind
        if what in _HTTP_STEP_REQUESTS and step and step == kind.http_step:
            return await self.fetch(session, step, what, resource)  # who serves it asks the rules
        if what == "rows" and step in kind.analytics_steps:
            return await self.fetch(session, step, what, resource)  # the same
        is_of_client = what == "secret" and step == kind.http_step and resource in kind.secrets
        if what not in _ACTION_FOR or (step not in kind.python_steps and not is_of_client):
            raise StepRefused(f"step {step[:100]!r} is none of this task")
        if what == "token" and (why := audience_error(resource)):
            raise StepRefused(why)
        self.check(
            session, step, _ACTION_FOR[what], CERTIFICATE_AUDIENCE if what == "certificate" else resource
        )
        return await self.fetch(session, step, what, resource, is_urgent=is_urgent)

    async def fetch(
        self,
        session: AccessSession,
        step: str,
        what: BrokerRequestKind,
        resource: str,
        *,
        is_urgent: bool = False,
    ) -> Any:
        """The same without a look at the rules: for what the node needs on a step's behalf, and keeps to itself."""
        provider = self._providers.get(what)
        if provider is None:
            raise NotFound(f"this node gives no {what}")
        if what == "secret" and self._linked is not None and self._linked.is_linked(session.tenant, resource):
            found = await self._linked.secret(session, step, resource, is_urgent=is_urgent)
        else:
            found = await provider(session, step, resource)
        if what == "secret" and (resource, found) not in session.fetched_secrets:
            session.fetched_secrets.append((resource, found))
            del session.fetched_secrets[:-uses_max]
        return found

    async def stored_secret(self, session: AccessSession, step: str, name: str) -> str:
        """One that the cluster keeps. Raises NotFound, KeyMissing."""
        found = self._vault.secrets(session.tenant, [name])
        if name not in found:
            raise NotFound(f"there is no secret {name}; set it with `thaiyyal-node secret set {name}`")
        return found[name]


def is_retryable_broker_error(error: ThaiyyalError) -> bool:
    """Is another attempt worth it, after this error of the door?"""
    return isinstance(error, Overloaded | Unavailable) or not error.definite


def refusal_text(
    who: StepPrincipal, action: StepAction, resource: str, verdict: AuthorizationDecision
) -> str:
    """The same words wherever a refusal is shown."""
    return f"step {who} may not {_ACTION_PHRASES[action]} {resource}: {refusal_reason(verdict)}"


def refusal_reason(verdict: AuthorizationDecision) -> str:
    """Of a no at the door, for people."""
    return verdict.problem if verdict.problem.startswith(NODE_REFUSAL_PREFIX) else denial_reason(verdict)


_compile_policies: Final = lru_cache(maxsize=16)(StepPolicyEvaluator)
"""Tenants that have only the rules of all share one."""
