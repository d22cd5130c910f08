from __future__ import annotations

import shlex

import pytest

from cli.main import main
from tests.features.audit.compliance.quarter import DAY, company, simulate_quarter


@pytest.fixture(scope="module")
def quarter(tmp_path_factory):
    with company(tmp_path_factory.mktemp("quarter"), "--limit", f"audit_keep_s={1000 * DAY}") as it:
        simulate_quarter(it)
        yield it


@pytest.fixture
def command(capsys):
    """Return a function that runs `thaiyyal-node` in this process and returns all of its output."""

    def run(words, status=0):
        with pytest.raises(SystemExit) as ended:
            main(shlex.split(words))
        out, err = capsys.readouterr()
        assert ended.value.code == status, out + err
        return out + err

    return run
