"""The subprocess that imports one file, under a memory limit. The node terminates it."""

from __future__ import annotations

import os
import sys
from typing import Final

import msgspec

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import NotImportable
from node.features.importers.messages import ImportJob, ImportResponse
from node.supervision.framing import read_from_node, report_ready, write_to_node
from thaiyyal.host.limits import confine

memory_bytes_max: Final = 2 * 1024**3


def _run_job(job: ImportJob) -> ImportResponse:
    try:
        imported = import_source(job.content, job.name, job.engine)
        body = {**msgspec.structs.asdict(imported), "whole": imported.is_complete}
        for key in ("constructs", "to_make"):  # include the fields that have default values
            body[key] = [msgspec.structs.asdict(each) for each in body[key]]
        return ImportResponse(msgspec.json.encode(body) + b"\n")
    except NotImportable as error:
        return ImportResponse(refusal=str(error))
    except MemoryError:
        return ImportResponse(
            refusal="it needs more memory than a node allows for an import: use `thaiyyal-node workflows "
            "import`"
        )


def main() -> None:
    """Import one file. The first argument is the node's process id."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=64)
    os.nice(5)  # the node and its steps have priority
    report_ready()
    write_to_node(_run_job(msgspec.msgpack.decode(read_from_node(), type=ImportJob)))


if __name__ == "__main__":
    main()
