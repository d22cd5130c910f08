"""Maps each Node-RED node type to its converter, or to the reason it is unsupported."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from node.features.importers.converters.node_red import functions, network, parsers, sequences, triggers
from node.features.importers.converters.node_red.node_builder import NodeRedNodeBuilder, WireMessages

NodeRedConverter = Callable[[NodeRedNodeBuilder, WireMessages], list[WireMessages]]
"""A function that adds a node's steps and returns each output's messages. Raises `UnsupportedNodeRedError`."""

START_CONVERTERS: Final[dict[str, NodeRedConverter]] = {
    "inject": triggers.inject,
    "http in": triggers.http_in,
    "mqtt in": triggers.mqtt_in,
}
CONVERTERS: Final[dict[str, NodeRedConverter]] = {
    "debug": functions.debug,
    "change": functions.change,
    "switch": functions.switch,
    "range": functions.scale,
    "template": functions.template,
    "function": functions.function,
    "delay": functions.delay,
    "split": sequences.split,
    "join": sequences.join,
    "sort": sequences.sort,
    "batch": sequences.batch,
    "json": parsers.json,
    "csv": parsers.csv,
    "xml": parsers.xml,
    "yaml": parsers.yaml,
    "http request": network.http_request,
    "http response": network.http_response,
    "mqtt out": network.mqtt_out,
}
PASS_THROUGH_TYPES: Final = frozenset({"junction", "link in", "link out", "link call", "catch"})

_FILES: Final = "Steps cannot access the machine's files: use the s3 or ssh package."
_SOCKETS: Final = "Steps cannot keep a socket open."
UNSUPPORTED_REASONS: Final = {
    "exec": "Steps cannot run commands on the machine: use ssh.run or a Python step.",
    "file": _FILES,
    "file in": _FILES,
    "html": "No step extracts HTML elements: write one in Python.",
    "trigger": "Later messages would reset or extend it, but they start separate executions: use "
    "wait_signal with a timeout.",
    "rbe": "No step reports by exception: compare with the last value in a switch node, or with a cache "
    "step.",
    "tcp out": _SOCKETS,
    "tcp request": _SOCKETS,
    "udp out": _SOCKETS,
    "websocket out": _SOCKETS,
    "link call": "Its target is chosen by the message, is not in the file, or leads to this call again.",
}
"""The report text for unsupported node types that do not start a flow."""
UNSUPPORTED_START_REASONS: Final = {
    "complete": "The end of a step cannot start a flow: draw an edge from that step.",
    "status": "Steps have no status that can start a flow.",
    "watch": _FILES,
    "tcp in": _SOCKETS,
    "udp in": _SOCKETS,
    "websocket in": _SOCKETS,
}
