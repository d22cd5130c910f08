"""Print a running node's software bill of materials (CycloneDX).

It includes the hashes of the node's step modules.

\b
Example:
  thaiyyal-node cluster sbom > node.cdx.json
"""

from __future__ import annotations

import click

from cli.common.node_calls import call_node
from cli.common.options import always_json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.text import one_line

PARENT = "cluster"


@click.command()
@node_option
@always_json_option
def command(addresses: list[str]) -> None:
    document = call_node(addresses, lambda client: client.sbom())
    print_json(dict(document))
    for component in document["components"]:
        if any(each["name"] == "thaiyyal:on_disk" for each in component.get("properties", ())):
            note(
                f"{one_line(component['name'])} has changed on disk since the node loaded it, and newer runners "
                "use the changed file. Restart the node."
            )
