"""The response types of a node's status and of its step types."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, NotRequired, Required, TypedDict

from msgspec import Struct

from node.json_fields import Count, Doc, OmitIfEmpty, Schema, schema_name
from node.language.catalogue.functions import FunctionDoc


class PythonBuild(TypedDict):
    """The interpreter that runs the node."""

    version: str
    fast: Annotated[bool, Doc("Was it compiled with optimisation?")]
    single_file: NotRequired[Annotated[bool, Doc("Has it come with the single file?")]]


class LeaderStatus(Struct, frozen=True, kw_only=True):
    """The statistics of the leader, or the reason why it does not respond."""

    id: str | None
    term: Count
    engine: Mapping[str, Any] | None
    problem: OmitIfEmpty[str | None]


@schema_name("Status")
class NodeStatus(TypedDict, total=False):
    """The status of a node. Its components may add further keys."""

    version: Required[str]
    commit: Annotated[str | None, Doc("Of the source; null when the build does not know.")]
    ready: Required[bool]
    engine: Required[Mapping[str, Any]]
    python: PythonBuild
    modules: Annotated[list[str], Doc("What --load names.")]
    reason: Annotated[str, Doc("Why it is not ready.")]
    node_id: str
    cluster_id: str
    role: str
    pid: Count
    api: Annotated[str, Doc("The address of its API.")]
    cluster: Annotated[str, Doc("Where other nodes reach it.")]
    data_dir: str
    uptime_s: float
    raft: Annotated[dict[str, Any], Doc("Of a voter's log.")]
    payloads: dict[str, Any]
    runners: dict[str, Any]
    links: Annotated[list[dict[str, Any]], Doc("To other nodes.")]
    leader: LeaderStatus


class StepTypeEntry(TypedDict, total=False):
    """A step type, as the language catalogue describes it."""

    name: Required[str]
    effect: Required[str]
    levels: Annotated[list[Annotated[int, Schema(minimum=1)]], Doc("Those of the language that have it.")]
    user: Annotated[bool, Doc("It is a step in Python, and not built in.")]
    group: str
    rank: Annotated[int, Doc("The order to offer them in.")]
    words: Annotated[list[str], Doc("What people look for it by.")]
    does: Annotated[str, Doc("What it is for.")]
    outside: Annotated[str, Doc("What it may do outside of its execution.")]
    ports: Annotated[
        list[str] | None, Doc("Beside the unnamed one and `error`; null when its data names them.")
    ]
    begins: Annotated[dict[str, Any], Doc("The `data` of a new step.")]
    example: Annotated[dict[str, Any], Doc("The `data` of an example.")]
    outcome: Annotated[
        dict[str, Any],
        Doc(
            "With the inputs `given`, and `when` this happens, the example `gives` that; `has_more`: among "
            "other fields."
        ),
    ]
    level1: Annotated[dict[str, Any], Doc("Those of these fields that are different at level 1.")]
    returns: Annotated[str, Doc("Of a step in Python: what its docstring says of the result.")]
    schema: Annotated[dict[str, Any], Doc("Of a step in Python: the JSON Schema of its `data`.")]
    result: Annotated[dict[str, Any], Doc("Of a step in Python: the JSON Schema of its result.")]
    repeatable: Annotated[bool, Doc("A write whose answer is lost is run again by itself.")]
    package: Annotated[str, Doc("The name of the package that it is of.")]
    version: Annotated[str, Doc("Of that package.")]
    connection: Annotated[str | None, Doc("Of a package's step: the type of connection that it takes.")]


class StepTypes(Struct, frozen=True, kw_only=True):
    """The step types and expression functions that a workflow can use."""

    step_types: list[StepTypeEntry]
    functions: Annotated[
        list[FunctionDoc], Doc("Of level 2. In `arguments`, `?` follows one that may be left out.")
    ]
