"""A package and its runner each use their own libraries."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import cryptography
import msgspec
import pytest

from node.language import codec
from node.language.packages.pins import with_merging, with_pins
from tests.process.worker_pool import PoolUnderTest, key_of
from tests.process.workers.test_package_hosts import PIN, running

SOURCE = """
import asyncio, importlib, os
from thaiyyal import step_type

@step_type("t.origins", effect="pure")
def origins(*, names: list[str]):
    found = {}
    for name in names:
        try:
            exec(f"import {name}", {"__name__": "t"})
            found[name] = "/t/" in importlib.import_module(name).__file__
        except ImportError:
            found[name] = None
    return found

@step_type("t.text", effect="pure")
def text(*, value: str):
    return value

@step_type("t.environment", effect="read")
def environment():
    return [name for name in os.environ if "PYTHON" in name]

@step_type("t.certify", effect="read")
def certify(*, ctx):
    ctx.certificate()
"""
OWN = ["aiohttp", "cli", "msgpack", "node", "node.errors", "tests", "typing_extensions", "uvloop", "yaml"]


async def parse_yaml(rig):
    """Run a step of the package and a built-in step that needs PyYAML, in one task."""
    nodes = [
        {"id": "text", "type": "t.text", "data": {"value": "a: [1]"}},
        {"id": "parse", "type": "parse", "data": {"input_type": "YAML"}},
    ]
    workflow = {"language": 2, "nodes": nodes, "edges": [{"source": "text", "target": "parse"}]}
    frame = PoolUnderTest.frame(
        rig,
        "",
        definition=with_merging(with_pins(json.dumps(workflow).encode(), (PIN,)), merges=True),
        level=21,
    )
    rig.pool.submit([msgspec.structs.replace(frame, tenant="shop")])
    result = await rig.result(key_of(frame))
    assert result.error is None
    return codec.decode(result.outputs[1])


async def test_a_package_cannot_import_the_libraries_that_its_runner_has_used(tmp_path):
    async with running(tmp_path, source=SOURCE, environment={"PYTHONOPTIMIZE": "1"}) as rig:
        assert await parse_yaml(rig) == {"a": [1]}
        assert (await rig.run("t.certify")).error.code == "step_refused"
        names = [name for name in (*OWN, "cryptography") if name != "node.errors"]
        assert await rig.value("t.origins", data={"names": names}) == dict.fromkeys(names)
        assert await rig.value("t.environment") == ["PYTHONHASHSEED"]


@pytest.mark.slow
async def test_a_package_has_its_own_version_of_any_library_and_the_runner_keeps_the_nodes(tmp_path):
    files = {f"{name.replace('.', '/')}/__init__.py": "" for name in OWN}
    async with running(tmp_path, source=SOURCE + "import msgspec, cryptography.x509", files=files) as rig:
        for library in (cryptography, msgspec):
            shutil.copytree(Path(library.__file__).parent, rig.unpacked / library.__name__)
        for file in Path(cryptography.__file__).parents[1].glob("_cffi_backend*"):
            shutil.copy(file, rig.unpacked)
        names = [*OWN, "cryptography", "msgspec"]
        assert await rig.value("t.origins", data={"names": names}) == dict.fromkeys(names, True)
        assert await parse_yaml(rig) == {"a": [1]}
        assert (await rig.run("t.certify")).error.code == "step_refused"


async def test_async_steps_run_on_the_event_loop_that_their_module_has_kept(tmp_path):
    source = (
        SOURCE
        + """
loop = asyncio.get_event_loop()

@step_type("t.offload", effect="read")
async def offload():
    return await loop.run_in_executor(None, abs, -7)
"""
    )
    async with running(tmp_path, source=source) as rig:
        assert await rig.value("t.offload") == 7
