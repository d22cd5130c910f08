"""One node for all places that marked values get to. Each module has a tenant of its own."""

from __future__ import annotations

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.rigs.classified_data import Person, node_options


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    options = node_options(tmp_path_factory.mktemp("keys"))
    with running_cluster(tmp_path_factory.mktemp("places"), voters=1, options=options) as formed:
        yield formed


@pytest.fixture(scope="module")
def admin(cluster, request):
    return Person(cluster.leader(), X_Thaiyyal_Tenant=request.module.__name__.rpartition("_")[2])


@pytest.fixture(scope="module")
def support(admin):
    """May do all that is tried here, but for reading classes."""
    return admin.with_role("author", "support")
