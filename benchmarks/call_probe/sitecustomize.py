"""Counts the function calls of runners and analytics ingesters, in all of their threads.

benchmarks/call_counts.py copies this file to a folder on the import path, which a node passes to its child processes.
Each process listens on a socket in that folder, and sends its counts by source file to every client that connects.
"""

import json
import os
import socket
import sys
import threading
from collections import Counter
from collections.abc import Iterable
from cProfile import Profile
from pathlib import Path

_profile = Profile()


def calls_by_file(profiles: Iterable[Profile]) -> Counter[str]:
    """Count the calls of each file's functions, plus their direct calls of built-in functions."""
    found: Counter[str] = Counter()
    for profile in profiles:
        for entry in profile.getstats():
            if not isinstance(entry.code, str):
                built_in = [call.callcount for call in entry.calls or () if isinstance(call.code, str)]
                found[entry.code.co_filename] += entry.callcount + sum(built_in)
    return found


def _serve(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as client:
            client.sendall(json.dumps(calls_by_file([_profile])).encode())


def _start(kind: str) -> None:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(Path(__file__).with_name(f"{kind}-{os.getpid()}")))
    listener.listen()
    threading.Thread(target=_serve, args=(listener,), daemon=True).start()
    _profile.enable()  # It covers all threads.


if __name__ == "sitecustomize":
    if "node.worker.runner" in sys.orig_argv:
        _start("runner")
    elif "keeper" in sys.orig_argv:  # See `INGESTER` in node/features/analytics/process/messages.py.
        _start("ingester")
