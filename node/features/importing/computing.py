"""The process that imports one file for a node, with bounds on its memory. The node ends it."""

from __future__ import annotations

import os
import sys
from typing import Final

import msgspec

from node.features.importing.messages import Answer, Job, Ready
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine
from workflow.importing.reading import read
from workflow.importing.report import NotImportable

memory_bytes_max: Final = 2 * 1024**3


def _answer(job: Job) -> Answer:
    try:
        imported = read(job.content, job.name, job.engine)
        shown = {**msgspec.structs.asdict(imported), "whole": imported.is_whole}
        for key in ("constructs", "to_make"):  # with the fields that are empty
            shown[key] = [msgspec.structs.asdict(each) for each in shown[key]]
        return Answer(msgspec.json.encode(shown) + b"\n")
    except NotImportable as error:
        return Answer(refusal=str(error))
    except MemoryError:
        return Answer(
            refusal="it needs more memory than a node gives to an import: use `thaiyyal-node import`"
        )


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=64)
    os.nice(5)  # steps of executions, and the node itself, go first
    write_to_node(Ready())
    write_to_node(_answer(msgspec.msgpack.decode(read_from_node(), type=Job)))


if __name__ == "__main__":
    main()
