"""A node and a payment service whose first response to each write is chosen by the test."""

from dataclasses import dataclass

from tests.support.nodes.embedded_node import EmbeddedNode, run_cli
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import Ledger
from tests.waiting import eventually
from thaiyyal.client import SyncClient

DEAD_LETTER = {"policy": {"on_exhausted": "dead_letter"}}
PRICE = step("price", "expression", expression="{n: 1}")


@dataclass
class Shop:
    node: EmbeddedNode
    client: SyncClient
    sink: Ledger

    def pay(self, name, status, beside=None, body="{{ input }}"):
        """Return a write whose first request gets this status."""
        return step("pay", "http", beside, method="POST", url=self.sink.url(f"{name}-{status}"), body=body)

    def order(self, name, status, beside=None):
        return flow(PRICE, self.pay(name, status, beside), edges="price>pay")

    def parent(self, name, child, beside=None, **more):
        self.client.register_workflow(child, workflow_id=name)
        return flow(PRICE, step("call", "sub_workflow", beside, workflow_id=name), edges="price>call", **more)

    def failed(self, workflow):
        return self.client.wait(self.client.start(workflow).id, timeout_s=30).id

    def letter(self, workflow):
        id = self.client.start(workflow).id
        return eventually(
            lambda: self.client.dead_letters.list(execution=id)[0], what="a dead letter", every_s=0.01
        )[0]

    def keys(self, name):
        return [each.key for each in self.sink.attempts if each.name.startswith(f"{name}-")]

    def cli(self, *words, status=0, stdin=""):
        done = run_cli(*words, node=self.node, stdin=stdin)
        assert status in (None, done.returncode), done.stdout + done.stderr
        return done
