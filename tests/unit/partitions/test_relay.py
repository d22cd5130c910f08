"""The requests that a voter passes on to a partition's leader for other nodes."""

from types import SimpleNamespace

import pytest

from node.cluster.partitions.calls import RELAY, PartitionCalls
from node.cluster.partitions.local import LocalPartitions
from node.cluster.rpc.queries import to_wire_form
from node.cluster.rpc.wire import encode
from node.errors import RequestInvalid, Unavailable
from node.features import leader_request_types
from node.features.analytics.slos.queries import GetSlo
from node.features.audit.log.queries import GetAuditStatus
from node.features.queues.queries import ListQueues
from node.identity.node_roles import RELAYED_FOR_WORKERS, may_send


@pytest.mark.parametrize(
    ("role", "method", "is_relayed"),
    [
        ("voter", "engine.command", True),
        ("worker", "admin.partition_health", True),
        ("worker", "engine.command", False),
        ("worker", "admin.create_token", False),
        ("worker", "trust.renew", False),  # It would issue the voter's certificate.
        ("worker", RELAY, False),  # The next node would pass on anything.
        ("worker", GetAuditStatus(True), True),
        ("worker", ListQueues(), True),
        ("worker", GetSlo("shop", "fast"), False),  # It shares its method with a query that is relayed.
        ("worker", GetSlo.method, False),
    ],
)
async def test_a_worker_does_not_gain_the_rights_of_the_voter_that_relays_for_it(role, method, is_relayed):
    handlers, payload = {}, b""
    if not isinstance(method, str):
        method, payload = method.method, encode(to_wire_form(method))
    calls = SimpleNamespace(serve=handlers.__setitem__, role_of=lambda sender: role)
    PartitionCalls(LocalPartitions()).serve_relays(
        SimpleNamespace(node_id="n1", calls=calls), leader_request_types()
    )
    # No partition runs on this node, so a relayed request fails too.
    with pytest.raises(Unavailable if is_relayed else RequestInvalid):
        await handlers[RELAY]("n2", encode(("default", method, payload, 1.0)))


def test_a_worker_may_also_send_each_relayed_method_directly():
    assert all(may_send("worker", f"call.{method}") for method in RELAYED_FOR_WORKERS)
    relayed = [kind for kind in leader_request_types() if getattr(kind, "is_cross_region", False)]
    assert {kind.allowed_callers for kind in relayed} == {"any node"}
