"""The fixture of the tests that repeat writes."""

import pytest

from tests.features.dead_letters.shop import Shop
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import node_options
from tests.support.servers.ledger import Behaviour, ledger


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("advice")
    with (
        ledger() as sink,
        embedded_node(folder / "n", *node_options(folder)) as node,
        node.client() as client,
    ):
        sink.behave = lambda each: Behaviour(
            status=200 if sink.of(each.name) else int(each.name[-3:]), hangs=each.name.startswith("slow")
        )
        yield Shop(node, client, sink)
