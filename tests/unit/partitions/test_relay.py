"""The requests that a voter passes on to a partition's leader for other nodes."""

from types import SimpleNamespace

import pytest

from node.cluster.partitions.calls import RELAY, PartitionCalls
from node.cluster.partitions.local import LocalPartitions
from node.cluster.rpc.wire import encode
from node.errors import RequestInvalid, Unavailable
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
    ],
)
async def test_a_worker_does_not_gain_the_rights_of_the_voter_that_relays_for_it(role, method, is_relayed):
    handlers = {}
    calls = SimpleNamespace(serve=handlers.__setitem__, role_of=lambda sender: role)
    PartitionCalls(LocalPartitions()).serve_relays(SimpleNamespace(node_id="n1", calls=calls))
    # No partition runs on this node, so a relayed request fails too.
    with pytest.raises(Unavailable if is_relayed else RequestInvalid):
        await handlers[RELAY]("n2", encode(("default", method, b"", 1.0)))


def test_a_worker_may_also_send_each_relayed_method_directly():
    assert all(may_send("worker", f"call.{method}") for method in RELAYED_FOR_WORKERS)
