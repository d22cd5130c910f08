"""Steps that time their own requests, for `benchmarks.features.egress_proxy`."""

from __future__ import annotations

import time
from contextlib import closing
from http.client import HTTPConnection
from statistics import median
from urllib.request import urlopen

from thaiyyal import step_type


@step_type("request_anew", effect="read")
def request_anew(host: str, port: int, count: int) -> float:
    """Seconds for a request that looks up its name and connects."""
    took = []
    for _ in range(count):
        began = time.perf_counter()
        with urlopen(f"http://{host}:{port}/100") as answer:
            answer.read()
        took.append(time.perf_counter() - began)
    return median(took)


@step_type("request_again", effect="read")
def request_again(host: str, port: int, count: int) -> float:
    """Seconds for one on a connection that is kept."""
    took = []
    with closing(HTTPConnection(host, port)) as connection:
        for _ in range(count):
            began = time.perf_counter()
            connection.request("GET", "/100")
            connection.getresponse().read()
            took.append(time.perf_counter() - began)
    return median(took)


@step_type("download", effect="read")
def download(host: str, port: int, count: int) -> float:
    """Seconds for so many bytes."""
    room, got = bytearray(1024 * 1024), 0
    began = time.perf_counter()
    with urlopen(f"http://{host}:{port}/{count}") as answer:
        while size := answer.readinto(room):
            got += size
    assert got == count
    return time.perf_counter() - began
