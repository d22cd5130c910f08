from __future__ import annotations

from pathlib import Path

import pytest

from node.identity.identity import NodeIdentity, bootstrap_cluster


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, NodeIdentity]:
    """The data directory and identity of a cluster's first node. Tests must not modify the directory."""
    directory = tmp_path_factory.mktemp("founder")
    return directory, bootstrap_cluster(directory, node_id="n1")
