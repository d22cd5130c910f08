"""Steps that open connections with common libraries and are unaware of the sandbox."""

import asyncio
import socket
import ssl
import subprocess
import sys
from urllib.request import urlopen

from thaiyyal import step_type

_kept = {}
_left = []


@step_type("fetch", effect="read")
def fetch(url, ca=None):
    with urlopen(url, timeout=20, context=ca and ssl.create_default_context(cadata=ca)) as answer:
        return answer.read().decode()


@step_type("fetch_in_child", effect="read")
def fetch_in_child(url):
    program = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1]).read().decode(), end='')"
    return subprocess.run([sys.executable, "-Sc", program, url], capture_output=True, text=True).stdout


@step_type("query", effect="read")
def query(host, port, user, password):
    import psycopg

    with psycopg.connect(host=host, port=port, user=user, password=password) as database:
        return database.execute("select 6 * 7").fetchone()[0]


@step_type("count", effect="write")
def count(host, port):
    import redis

    if host not in _kept:  # One client per module, as in typical user code.
        _kept[host] = redis.Redis(host, port, retry=None)
    return _kept[host].incr("calls")


@step_type("send_and_return", effect="write")
def send_and_return(host, port, size):
    line = socket.create_connection((host, port))
    line.sendall(bytes(size))
    _left.append(line)


@step_type("wait_for_word", effect="read")
async def wait_for_word(host, port):
    reader, writer = await asyncio.open_connection(host, port)
    _left.append(writer)
    return (await reader.readline()).decode()


@step_type("choose_path", effect="pure")
def choose_path():
    return "/chosen"
