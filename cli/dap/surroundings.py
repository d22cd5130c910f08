"""What a configuration may leave to the command's options and its environment: the node, the reason, the folder."""

from __future__ import annotations

import os
from dataclasses import dataclass
from difflib import get_close_matches
from typing import TypeVar

from cli.dap.arguments import Attach, Launch, listed
from cli.dap.editor import Refused, Request, path_of
from thaiyyal.client import Client, RetrySettings
from thaiyyal.connection import normal_address

C = TypeVar("C", Launch, Attach)


@dataclass(frozen=True)
class Surroundings:
    """`folder`: where the adapter was started."""

    addresses: list[str]
    folder: str

    def configuration(self, request: Request, kind: type[C]) -> C:
        """The process is in its `cwd` from here on. Editors add fields of their own, so only a name that is nearly one
        of ours is refused. Raises Refused."""
        config, names = request.arguments(kind), kind.__struct_encode_fields__
        for name in sorted(request.given.keys() - set(names)):
            if name == "token":
                raise Refused(
                    "a configuration has no `token`: use `thaiyyal-node login`, or THAIYYAL_API_TOKEN"
                )
            if near := get_close_matches(name[:100], names, n=1, cutoff=0.8):
                raise Refused(f"{request.command}: there is no `{name}`; did you mean `{near[0]}`?")
        if config.cwd:
            os.chdir(path_of(config.cwd, self.folder))
        return config

    def client(self, config: Launch | Attach, retry: RetrySettings | None = None) -> Client:
        """It finds its token as those of all commands do. Raises Refused."""
        try:
            parts = [part for each in listed(config.node) for part in each.split(",") if part.strip()]
            return Client(
                [*map(normal_address, parts)] or self.addresses, why=config.why or None, retry=retry
            )
        except ValueError as error:
            raise Refused(f"node: {error}") from None
