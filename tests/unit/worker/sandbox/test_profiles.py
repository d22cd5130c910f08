"""Tests for the profile that a sandboxed runner gets, and the sockets that the node accepts from it."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from node.authorization.step_evaluator import StepPolicyEvaluator
from node.language.steps.base import NamedClient
from node.worker.sandbox import socket_handoff
from node.worker.sandbox.profiles import SandboxPolicy, SandboxWorkload, sandbox_profile_for
from node.worker.settings import WorkerSettings

EVALUATOR = StepPolicyEvaluator(
    ['permit (principal, action == Action::"connect", resource == Host::"a.example:443");']
)
WORK = SandboxWorkload("shop", "refund", ("pay_out",), "", "")


def test_tasks_share_a_runner_unless_tenant_connection_or_store_differ() -> None:
    by_rules, by_name = SandboxPolicy(EVALUATOR, False), SandboxPolicy(EVALUATOR, True)
    other = WORK._replace(python_steps=("tell",))
    assert sandbox_profile_for(by_rules, WORK) == sandbox_profile_for(by_rules, other)
    assert sandbox_profile_for(by_name, WORK) != sandbox_profile_for(by_name, other)
    assert sandbox_profile_for(by_rules, WORK) != sandbox_profile_for(by_rules, WORK._replace(tenant="bank"))
    assert sandbox_profile_for(by_rules, WORK) != sandbox_profile_for(
        by_rules, WORK._replace(http_step="call", client="post")
    )


@pytest.mark.parametrize(
    ("client", "given"), [("", []), ("post", ["post"]), ("{{ input }}", ["bank", "post"])]
)
def test_a_runner_gets_only_the_connections_that_its_task_may_use(client: str, given: list[str]) -> None:
    settings = WorkerSettings(
        http_clients={name: NamedClient("https://a.example", {}) for name in ("bank", "post")}
    )
    cell = sandbox_profile_for(
        SandboxPolicy(EVALUATOR, False), WORK._replace(http_step="call", client=client)
    )
    assert list(cell.setup_message(settings).http_clients) == given


@pytest.fixture
def sockets(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, socket.socket]]:
    with ExitStack() as stack:
        found = {
            "resolver": socket.socket(type=socket.SOCK_DGRAM),
            "listener": socket.create_server(("127.0.0.1", 0)),
            "other port": socket.create_server(("127.0.0.1", 0)),
            "unix": socket.socket(socket.AF_UNIX),
        }
        for each in found.values():
            stack.enter_context(each)
        found["resolver"].bind(("127.0.0.1", 0))
        monkeypatch.setattr(socket_handoff, "RESOLVER", found["resolver"].getsockname())
        monkeypatch.setattr(socket_handoff, "EVERY_ADDRESS", "127.0.0.1")
        yield found


def count_accepted_sockets(sockets: dict[str, socket.socket], *names: str) -> int:
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        socket.send_fds(theirs, [b"."], [sockets[name].fileno() for name in names])
        found = socket_handoff.receive_sockets(ours, [sockets["listener"].getsockname()[1]])
    for each in found:
        each.close()
    return len(found)


def test_only_the_expected_sockets_are_accepted(sockets: dict[str, socket.socket]) -> None:
    assert count_accepted_sockets(sockets, "resolver", "listener") == 2
    for rest in ((), ("other port",), ("unix",), ("resolver",), ("listener", "listener")):
        with pytest.raises(socket_handoff.SocketsInvalid):
            count_accepted_sockets(sockets, "resolver", *rest)
