"""Writes the YAML output of the `format` step."""

from __future__ import annotations

import json
from typing import Any

import yaml

from node.language.v2.expressions.operators import json_text
from node.language.values import Value


class _Dumper(yaml.SafeDumper):
    """A dumper that writes no anchors, and quotes any string that some YAML version reads as another type."""

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    looks_like_number = text[:1] in "0123456789+-." and text.strip("0123456789+-.,:_eExXoOabcdfABCDF") == ""
    style = "|" if "\n" in text else '"' if text and looks_like_number else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


def write_yaml(value: Value) -> str:
    """Return the value as a YAML document."""
    plain = json.loads(json_text(value))
    written: str = yaml.dump(plain, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=2**30)
    return written.removesuffix("...\n")
