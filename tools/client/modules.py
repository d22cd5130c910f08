"""Assembles the modules of `thaiyyal/_generated/`."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator, Mapping

from tools.client.document import SNAPSHOT, Document
from tools.client.methods import render_method
from tools.client.overlay import Overlay, read_overlays
from tools.client.results import render_result
from tools.client.source import defined_names, indent, module_text, used_names

_ABOUT = """The result classes and one-request methods of the client, generated from the OpenAPI document.

Start with the hand-written modules in `thaiyyal/api/`, which import and extend them.
"""
_HELPERS = {
    "collections.abc": "Mapping Sequence",
    "dataclasses": "dataclass field",
    "typing": "Any Literal cast",
    "urllib.parse": "quote",
    "thaiyyal._transport.decoding": "decode decode_all json_key lenient",
    "thaiyyal._transport.paging": "all_items",
}


def render_modules(hand_written: Mapping[str, ast.Module]) -> dict[str, str]:
    """Return the text of each generated module by its name."""
    overlays = read_overlays()
    document = Document(json.loads(SNAPSHOT.read_bytes()), overlays)
    classes = {name for overlay in overlays for name in overlay.results} | {
        node.name for tree in hand_written.values() for node in tree.body if isinstance(node, ast.ClassDef)
    }
    # Hand-written modules import the generated ones, so the imports in the other direction are lazy.
    imports = {
        name: f"lazy from {module} import {name}"
        for module, tree in hand_written.items()
        for name in defined_names(tree)
    }
    imports["ClusterConnection"] = "lazy from thaiyyal._transport.connection import ClusterConnection"
    for overlay in overlays:
        imports |= {
            name: f"from thaiyyal._generated.{overlay.target} import {name}" for name in overlay.results
        }
    for module, names in _HELPERS.items():
        imports |= {name: f"from {module} import {name}" for name in names.split()}

    texts = {"__init__": module_text(_ABOUT, [], [])}
    for overlay in overlays:
        body = list(_render_classes(overlay, document, classes))
        needed = used_names(body) & imports.keys() - overlay.results.keys()
        about = f"The generated part of `{overlay.module}`."
        texts[overlay.target] = module_text(about, sorted(imports[name] for name in needed), body)
    return texts


def _render_classes(overlay: Overlay, document: Document, classes: set[str]) -> Iterator[str]:
    for name, result in overlay.results.items():
        yield from ["", "", *render_result(name, result, document)]
    for owner, methods in overlay.methods.items():
        yield from ["", "", f"class {owner}:", "    _connection: ClusterConnection"]
        for name, method in methods.items():
            yield from ["", *indent(render_method(name, method, document, classes))]
