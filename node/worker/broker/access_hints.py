"""Evaluates the accesses that a runner has observed, and reports them to the broker's listeners.

The hints come from node/worker/runtime/access_monitor.py. They neither grant nor deny anything, so a runner that lies
can only misreport its own steps.
"""

from __future__ import annotations

from posixpath import normpath

from node.authorization.evaluator import AuthorizationDecision
from node.authorization.hosts import HostInvalid, format_endpoint
from node.worker.broker.access_broker import AccessBroker, AccessEvent, AccessSession
from node.worker.messages import FromAccessHint, access_hints_max


def handle_access_hint(
    access_broker: AccessBroker | None, session: AccessSession | None, hint: FromAccessHint
) -> None:
    """Evaluate and report one hint. `session` is None if the runner does not have the named task."""
    if (
        access_broker is None
        or session is None
        or not hint.step
        or hint.step not in (*session.kind.python_steps, session.kind.http_step)
    ):
        return
    session.hints += 1
    if session.hints > access_hints_max:  # Each hint costs a policy evaluation on the node's event loop.
        return
    try:
        resource = (
            format_endpoint(hint.thing, hint.port) if hint.action == "connect" else normpath(hint.thing)
        )
    except HostInvalid:
        return
    evaluator = access_broker.policy_evaluator(session.tenant)
    if evaluator is None or not evaluator.requires_sandbox:
        if hint.action == "connect":
            access_broker.report_access(
                AccessEvent(session, hint.step, "connect", resource, AuthorizationDecision("yes"))
            )
        return
    # An access that the policies may allow reaches the broker anyway, which then knows its IP addresses.
    verdicts = [
        access_broker.verdict(session, hint.step, hint.action, resource, is_public=each)
        for each in (False, True)
    ]
    if all(verdict.answer != "yes" for verdict in verdicts):
        access_broker.report_access(AccessEvent(session, hint.step, hint.action, resource, verdicts[0]))
