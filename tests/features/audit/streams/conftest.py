from __future__ import annotations

import pytest

from tests.features.audit.streams.receivers import Certificates


@pytest.fixture(scope="session")
def papers(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return Certificates(tmp_path_factory.mktemp("papers"))
