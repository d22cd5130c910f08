"""Deploys the source of code workflows through the client, without the `deploy` command."""

from __future__ import annotations

import tempfile
import textwrap
from pathlib import Path

from node.features.integrations.sources.bundled_wheels import write_steps_wheel


def deploy(client, source, *, module="shop", version="1", register=True, **options):
    """Add `source` as the package `code-MODULE`, register its workflows, and return their definitions by ID."""
    name, text = f"code-{module.replace('_', '-')}", textwrap.dedent(source)
    with tempfile.TemporaryDirectory() as folder:
        files = {f"{module}.py": text.encode()}
        client.packages.add(
            [write_steps_wheel(Path(folder), name, version, summary="", files=files, modules=[module])],
            name=name,
        )
    described = client.packages.get(f"{name}=={version}").described.get("workflows", {})
    added = {
        "packages": {name: version},
        "source": {f"{module}.py": text},
    }  # A package does not store the source.
    definitions = {id: each["definition"] | added for id, each in described.items()}
    for definition in definitions.values() if register else ():
        client.register_workflow(definition, **options)
    return definitions
