"""A catalogue's source folder, and a loopback server for folders and, through `git http-backend`, Git repositories."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import pytest

from cli.templates.catalogue_folders import write_catalogue_index
from tests.support.system.ssh_keys import Key

WHEEL = "packages/acme-1.0.0-py3-none-any.whl"
GREETING = {"language": "2", "nodes": [{"id": "hello", "type": "text_input", "data": {"text": "hello"}}]}
REPORT = {
    "language": "2",
    "nodes": [
        {"id": "read", "type": "postgres.query", "data": {"connection": "shop", "sql": "select 1"}},
        {"id": "write", "type": "tables.write", "data": {"format": "xlsx"}},
    ],
    "edges": [{"source": "read", "target": "write"}],
}
_GIT_ALONE = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1", "PATH": os.environ["PATH"]}


def files_of(
    name: str, workflow: Any = GREETING, readme: str = "Says\nhello.\n", **about: Any
) -> dict[str, bytes]:
    return {
        f"{name}/workflow.json": json.dumps(workflow, indent=1).encode(),
        f"{name}/template.json": json.dumps({"title": name, **about}).encode(),
        f"{name}/README.md": readme.encode(),
    }


class CatalogueFolder:
    """A folder with two templates and a wheel, signed as catalogue number 1."""

    def __init__(self, folder: Path, key: Key) -> None:
        self.folder, self.key = folder, key
        self.write(files_of("greeting", title="Greet a colleague", tags=["people"]))
        self.write(
            files_of("weekly", REPORT, title="New orders into an Excel file", description="One row each.")
        )
        self.write({WHEEL: bytes(range(256)) * 5000})
        self.seal()

    def write(self, files: dict[str, bytes]) -> None:
        for path, content in files.items():
            (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / path).write_bytes(content)

    def seal(self, key: Key | None = None, **more: Any) -> None:
        write_catalogue_index(self.folder, private_key=(key or self.key).path, **more)

    def files(self) -> dict[str, bytes]:
        paths = [each.relative_to(self.folder) for each in self.folder.rglob("*") if each.is_file()]
        return {str(each): (self.folder / each).read_bytes() for each in paths if each.parts[0] != ".git"}

    def git(self, *arguments: str) -> str:
        if shutil.which("git") is None:
            pytest.skip("git is not installed")
        command = ["git", "-c", "user.name=Keeper", "-c", "user.email=keeper@example.com", *arguments]
        done = subprocess.run(command, cwd=self.folder, env=_GIT_ALONE, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def commit(self) -> str:
        self.git("init", "-q", "-b", "main")
        self.git("add", "-A")
        self.git("commit", "-q", "-m", "a state")
        return self.git("rev-parse", "HEAD")


class Server(ThreadingHTTPServer):
    """Serves the folder NAME of `root` at `/files/NAME/…` and `/git/NAME/…`, and redirects `/moved/…` to
    `moved_to`.
    """

    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.root = root
        self.place = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.place}"
        self.login = ""  # the required Authorization header
        self.moved_to = ""
        self.asked: list[tuple[str, str]] = []  # path, Authorization

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore errors, because clients may disconnect early."""


class _Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        _, way, rest = unquote(path).split("/", 2)
        self.server.asked.append((path, self.headers.get("Authorization", "")))
        if self.server.login not in ("", self.headers.get("Authorization")):
            self._answer(401, b"who are you?")
        elif way == "moved":
            self._answer(302, b"", Location=self.server.moved_to + self.path.removeprefix("/moved"))
        elif way == "git":
            self._git(rest, query)
        elif (self.server.root / rest).is_file():
            self._answer(200, (self.server.root / rest).read_bytes())
        else:
            self._answer(404, b"<html>not here</html>")

    do_POST = do_GET

    def _git(self, path: str, query: str) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        env = _GIT_ALONE | {
            "GIT_PROJECT_ROOT": str(self.server.root),
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "PATH_INFO": "/" + path.replace(".git/", "/"),
            "QUERY_STRING": query,
            "REQUEST_METHOD": self.command,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
        }
        said = subprocess.run(["git", "http-backend"], input=body, env=env, capture_output=True).stdout
        head, _, content = said.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().split("\r\n"))
        self._answer(int(headers.pop("Status", "200")[:3]), content, **headers)

    def _answer(self, status: int, content: bytes, **headers: str) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def serving(root: Path) -> Iterator[Server]:
    with Server(root) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
