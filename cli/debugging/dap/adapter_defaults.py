"""Defaults that a configuration takes from the command's options and environment: node, reason and directory."""

from __future__ import annotations

import os
from dataclasses import dataclass
from difflib import get_close_matches

from cli.debugging.dap.arguments import AttachArguments, LaunchArguments, as_list
from cli.debugging.dap.editor import DapRequest, DapRequestError, path_of
from thaiyyal._transport.addresses import normalize_address
from thaiyyal.client import Client, RetrySettings


@dataclass(frozen=True)
class AdapterDefaults:
    """The adapter's node addresses, and the directory in which it was started."""

    addresses: list[str]
    folder: str

    def configuration[C: (LaunchArguments, AttachArguments)](self, request: DapRequest, kind: type[C]) -> C:
        """Parse a configuration and change to its `cwd`. Raises `DapRequestError`.

        Editors add their own fields, so an unknown field is rejected only if it is `token` or looks like a typo.
        """
        config, names = request.arguments(kind), kind.__struct_encode_fields__
        for name in sorted(request.raw_arguments.keys() - set(names)):
            if name == "token":
                raise DapRequestError(
                    "a configuration cannot contain `token`: use `thaiyyal-node access login`, or THAIYYAL_API_TOKEN"
                )
            if near := get_close_matches(name[:100], names, n=1, cutoff=0.8):
                raise DapRequestError(
                    f"{request.command}: unknown setting `{name}`; did you mean `{near[0]}`?"
                )
        if config.cwd:
            os.chdir(path_of(config.cwd, self.folder))
        return config

    def client(self, config: LaunchArguments | AttachArguments, retry: RetrySettings | None = None) -> Client:
        """Return a client that finds its token as in any other command. Raises `DapRequestError`."""
        try:
            parts = [part for each in as_list(config.node) for part in each.split(",") if part.strip()]
            return Client(
                [*map(normalize_address, parts)] or self.addresses, why=config.why or None, retry=retry
            )
        except ValueError as error:
            raise DapRequestError(f"node: {error}") from None
