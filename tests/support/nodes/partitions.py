"""Helpers for tests of clusters with several partitions."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.waiting import eventually


def request(node, method, path, body=None, *, tenant=None, partition=None, headers=None, timeout_s=30.0):
    """Send one request for a tenant or a partition, and return its status and JSON."""
    sent = {"Content-Type": "application/json", **(headers or {})}
    if tenant:
        sent["X-Thaiyyal-Tenant"] = tenant
    if partition:
        sent["X-Thaiyyal-Partition"] = partition
    data = None if body is None else json.dumps(body).encode()
    try:
        response = urlopen(Request(node.address + path, data, sent, method=method), timeout=timeout_s)
    except HTTPError as error:
        response = error
    with response:
        content = response.read()
    return response.status, json.loads(content) if content else None


def partition_view(node, name):
    """Return the response to `GET /v1/cluster` for one partition, or {} while it does not respond."""
    status, view = request(node, "GET", "/v1/cluster", partition=name)
    return view if status == 200 else {}


def create_partition(node, name, *, voters, **settings):
    """Create a partition, and wait until it has `voters` live voters."""
    node.request("POST", "/v1/cluster/partitions", {"name": name, **settings})
    eventually(
        lambda: partition_view(node, name).get("voters_live") == voters,
        timeout_s=90,
        every_s=0.2,
        what=f"{voters} voters in partition {name}",
    )


def move_tenant(node, tenant, to, *, timeout_s=120):
    """Move a tenant, wait until the move has completed, and return the tenant's status."""

    def ended():
        view = request(node, "GET", f"/v1/tenants/{tenant}")[1]
        return view if view.get("move") and view["move"]["ended_at"] else None

    status, view = request(node, "POST", f"/v1/tenants/{tenant}/move", {"to": to})
    if status == 202:
        view = eventually(ended, timeout_s=timeout_s, every_s=0.1, what=f"the move of {tenant} to {to}")
    assert view.get("partition") == to, view
    return view
