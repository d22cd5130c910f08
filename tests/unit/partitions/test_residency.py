"""Tests which URLs a node outside a partition's regions names."""

from types import SimpleNamespace

from gossip import NodeMeta
from node.api.residency import outside_region_error
from node.cluster.membership.discovery import DiscoveredPeer
from node.cluster.partitions.directory import Partition
from node.cluster.partitions.local import LocalPartitions
from node.identity.sites import Site

GLOBAL = "https://example.test"


def peer(name, region, public_url="", *, role="voter", is_witness=False):
    labels = Site(region, is_witness).labels()
    meta = NodeMeta(roles=(role,), labels=labels, api_address=f"{name}:7410", public_url=public_url)
    return DiscoveredPeer(name, "", "alive", meta)


def named(*peers):
    partitions, discovery = LocalPartitions(), SimpleNamespace(live=lambda: peers)
    partitions.contexts["default"] = SimpleNamespace(
        api_uses_tls=True, api_url=lambda: GLOBAL, discovery=discovery
    )
    error = outside_region_error(partitions, Partition(1, "p", "eu", ("ch", "eu")), "us")
    return sorted(vars(error).get("elsewhere", {}).get("addresses", ()))


def test_public_urls_replace_the_addresses_of_nodes_unless_all_regions_share_them():
    assert named(peer("a", "eu", "https://eu.example.test"), peer("b", "eu")) == ["https://eu.example.test"]
    assert named(peer("a", "eu", GLOBAL), peer("b", "eu", GLOBAL)) == ["https://a:7410", "https://b:7410"]


def test_the_home_region_comes_first_and_other_regions_are_never_named():
    assert named(peer("a", "ch"), peer("b", "eu"), peer("c", "us")) == ["https://b:7410"]
    assert named(peer("a", "ch"), peer("c", "us")) == ["https://a:7410"]


def test_workers_and_witnesses_are_not_named():
    assert named(peer("a", "eu", role="worker"), peer("b", "eu", is_witness=True)) == []
