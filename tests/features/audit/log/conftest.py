from __future__ import annotations

import time
from pathlib import Path

import pytest

from node.features.audit.log.verification.export_verifier import read_authorities
from node.identity.chain_signatures import ChainSigner, signer_of
from node.identity.identity import NodeIdentity, bootstrap_cluster


@pytest.fixture(scope="session")
def identity(tmp_path_factory: pytest.TempPathFactory) -> NodeIdentity:
    directory: Path = tmp_path_factory.mktemp("founder")
    return bootstrap_cluster(directory, node_id="n1")


@pytest.fixture(scope="session")
def signer(identity: NodeIdentity) -> ChainSigner:
    return signer_of(identity)


@pytest.fixture(scope="session")
def authorities(identity: NodeIdentity) -> list:
    return read_authorities(identity.ca_cert)


@pytest.fixture
def now() -> float:
    """The real time, because certificates are not valid before their creation."""
    return time.time()
