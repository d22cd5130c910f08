"""A package host has msgspec, and none of the node's other libraries."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

import thaiyyal

PROGRAM = """
import importlib.util, json, site, sys
spec = importlib.util.spec_from_file_location("thaiyyal", sys.argv[1])
sys.modules["thaiyyal"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["thaiyyal"])
from thaiyyal.host.libraries import provide_msgspec
provide_msgspec(sys.argv[2], sys.argv[3], "thaiyyal.contract.invocation")
site.addsitedir(sys.argv[3])
import msgspec
from thaiyyal.contract.conversion import loading
assert loading.load([1], tuple[int]) == (1,) and importlib.util.find_spec("aiohttp") is None
print(json.dumps([each.__file__.startswith(sys.argv[3]) for each in (msgspec, loading.msgspec)]))
"""


@pytest.mark.parametrize(
    ("version", "package_uses_own", "thaiyyal_uses_own"),
    [(None, False, False), ("0.18.6", True, False), ("0.99.0", True, True)],
)
def test_a_package_gets_the_msgspec_that_it_brings(tmp_path, version, package_uses_own, thaiyyal_uses_own):
    if version:
        shutil.copytree(Path(msgspec.__file__).parent, tmp_path / "msgspec")
        (metadata := tmp_path / f"msgspec-{version}.dist-info").mkdir()
        (metadata / "METADATA").write_text(f"Name: msgspec\nVersion: {version}\n")
    command = [sys.executable, "-I", "-S", "-c", PROGRAM, thaiyyal.__file__, msgspec.__file__, str(tmp_path)]
    assert json.loads(subprocess.check_output(command)) == [package_uses_own, thaiyyal_uses_own]
