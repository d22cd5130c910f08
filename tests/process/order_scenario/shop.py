"""A shop on a cluster, and the comparison of every report with the records of its payment service."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import ExitStack
from datetime import UTC, datetime
from urllib.request import Request, urlopen

import pytest

from tests.process.order_scenario.workflows import FEE
from tests.support.nodes.partitions import move_tenant
from tests.support.servers.ledger import Behaviour
from tests.waiting import eventually
from thaiyyal.client import SyncClient

ORDERS_QUERY = """{
  executions(workflow: "order", status: COMPLETED, first: 200) { nodes { id finalOutput durationS } }
}"""
ORDERS_SQL = """
  select id, facts['order'], figures['total'], duration_s from executions
  where workflow = 'order' and status = 'completed'
"""


class Shop(ExitStack):
    """Sends orders to the webhook, and remembers the execution of each order and every manual intervention."""

    def __init__(self, cluster, payments, tenant="default"):
        super().__init__()
        self.payments = payments
        self.tenant = tenant
        self.move_to(cluster)
        self.first_day = datetime.now(UTC).date()
        self.webhook_path = ""
        self.executions = {}
        self.statement = ""  # the ID of the code workflow's execution, while it runs
        self.takings = []  # the totals that it has received
        self.interventions = []  # the kind of each manual intervention, and the ID that the report must name
        self.totals = {}  # the fact `total` of the orders in which it is not the amount that was charged
        self.behaviours = {}  # the payment service's response to the next request for each of these orders
        payments.behave = lambda request: self.behaviours.pop(request.body["order"], Behaviour())

    def move_to(self, cluster):
        """Send all further requests to this cluster."""
        self.cluster = cluster
        addresses = [node.address for node in cluster.nodes.values()]
        self.admin = self.enter_context(SyncClient(addresses, tenant=self.tenant))

    def change_partition(self):
        """Move the tenant from the partition `default` to `second`, or back."""
        is_in_default = self.admin.tenants.get(self.tenant).partition == "default"
        move_tenant(self.nodes()[0], self.tenant, "second" if is_in_default else "default")

    def nodes(self):
        """Return the nodes that are running."""
        return self.cluster.alive()

    def client_with(self, token, node=None):
        """Return a client that uses this API token, for one node or for all that are running."""
        addresses = [each.address for each in ([node] if node else self.nodes())]
        return self.enter_context(SyncClient(addresses, token=token.text))

    def order(self, name, amount, instalments=1, status=201):
        """Deliver an order to the webhook, and return the ID of its execution."""
        body = {"order": name, "email": f"{name}@example.org", "amount": amount, "instalments": instalments}
        headers = {"Content-Type": "application/json"}
        request = Request(self.nodes()[-1].address + self.webhook_path, json.dumps(body).encode(), headers)
        with urlopen(request, timeout=50) as response:
            assert response.status == status
            id = json.load(response)["execution_id"]
        assert self.executions.setdefault(name, id) == id
        return id

    def wait_for(self, *orders):
        """Wait until these orders have completed."""
        for name in orders:
            ended = self.admin.wait(self.executions[name], timeout_s=90)
            assert ended.status == "completed", ended.error

    def dead_letter_of(self, execution_id):
        """Return the dead letter of an execution, or None."""
        letters = self.admin.dead_letters.list()[0]
        return next((each for each in letters if each.execution_id == execution_id), None)

    def redrive_until_completed(self, order):
        """Wait for an order whose payment is in doubt if it ran on a node that was killed."""

        def has_ended():
            for letter in self.admin.dead_letters.list(workflow="charge")[0]:
                self.admin.dead_letters.redrive(letter.id, resend_unknown=True)
            return self.admin.get(self.executions[order]).finished_at

        eventually(has_ended, what=order, every_s=0.2)
        self.wait_for(order)

    def charged(self):
        """Return the amount that the payment service has taken for each order. It must have taken each only once."""
        taken = [request.body for request in self.payments.attempts if request.is_first]
        assert max(Counter(body["order"] for body in taken).values(), default=1) == 1
        assert all(body["to"] == f"{body['order']}@example.org" for body in taken)
        return {body["order"]: body["amount"] for body in taken}

    def compare_with_payment_service(self):
        """Check the reports of every running node. Orders that have been paid must have completed."""
        charged = self.charged()
        outputs = {self.executions[name]: {"charged": amount} for name, amount in charged.items()}
        found = self.admin.graphql(ORDERS_QUERY).data["executions"]["nodes"]
        assert {each["id"]: each["finalOutput"] for each in found} == outputs
        durations = {each["id"]: pytest.approx(each["durationS"], abs=1e-6) for each in found}
        for node in self.nodes():
            with SyncClient(node.address, tenant=self.tenant) as client:
                self._compare_api(client, outputs, durations)
                self._compare_analytics(client, charged, durations)
        assert self.admin.cost.report()["total"]["meters"] == FEE * len(charged)
        self._compare_compliance_report()
        if self.statement:
            self.takings.append(sum(charged.values()))
            if len(self.takings) % 2:
                self.admin.signal(self.statement, "total", self.takings[-1])
            else:
                count = self.admin.update(self.statement, "add", self.takings[-1], timeout_s=90)
                assert count == len(self.admin.query(self.statement, "text")) == len(self.takings) + 1

    def _compare_api(self, client, outputs, durations):
        listed = client.list(workflow="order", status="completed", limit=200).executions
        assert {each.id: each.duration_s for each in listed} == durations
        views = [client.get(each.id) for each in listed]
        assert {each.id: each.final_output for each in views} == outputs
        assert {each.id: each.duration_s for each in views} == durations

    def _compare_analytics(self, client, charged, durations):
        result = client.analytics.sql(ORDERS_SQL)
        assert not result.gaps
        assert sorted(row[0] for row in result.rows) == sorted(durations)
        assert {id: duration for id, _, _, duration in result.rows} == durations
        assert {name: total for _, name, total, _ in result.rows} == charged | self.totals
        assert bool(result.withheld) == (None in self.totals.values())

    def _compare_compliance_report(self):
        today = datetime.now(UTC).date()
        for tenant in [None] if self.tenant == "default" else [self.tenant, None]:
            listed = self.admin.compliance.report("soc2", self.first_day, today, tenant=tenant)[
                "interventions"
            ]
            assert [each["kind"] for each in listed] == [kind for kind, _ in self.interventions], listed
            assert all(
                name in each["what"] for each, (_, name) in zip(listed, self.interventions, strict=True)
            )
