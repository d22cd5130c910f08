"""A helper process that sends each message back."""

from __future__ import annotations

import msgspec

from node.supervision.framing import read_from_node, report_ready, write_to_node


class Echo(msgspec.Struct):
    data: bytes


if __name__ == "__main__":
    print("This line must not be read as a message.", flush=True)
    report_ready()
    while True:
        write_to_node(msgspec.msgpack.decode(read_from_node(), type=Echo))
