"""One node for all tests of classified data. Each module has its own tenant, named after the last word of its name."""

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
    """Return a user who may do everything in these tests except read classified data."""
    return admin.with_role("author", "support")
