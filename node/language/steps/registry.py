"""The registry of step types for language version 1.

`V1_STEP_TYPES` collects the types, whose fields are defined next to their functions. It includes `paginator`, which
loads but has no executor.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

from node.language.steps import (
    array_shapes,
    arrays,
    control,
    data,
    extract_transform,
    http,
    inputs_outputs,
    operations,
    resilience,
    schema,
    state,
)
from node.language.steps.base import Field, RunState, Services, Step, StepFailed, StepType
from node.language.values import Value


def _run_paginator(step: Step, inputs: Sequence[Value], run_state: RunState, services: Services) -> Value:
    raise StepFailed("no executor registered for type: paginator", code="unknown_step_type", retryable=False)


_PAGINATOR = StepType(
    "paginator",
    (
        Field("pagination_strategy", "string", required=True),
        Field("offset_param", "string"),
        Field("limit_param", "string"),
        Field("page_size", "integer"),
        Field("max_pages", "integer"),
        Field("page_param", "string"),
        Field("per_page_param", "string"),
        Field("cursor_param", "string"),
        Field("next_cursor_path", "string"),
        Field("link_header", "string"),
        Field("total_count_path", "string"),
        Field("results_path", "string"),
    ),
    "pure",
    _run_paginator,
    "PaginatorData",
    needs_data=False,
)


def _build_registry(*families: Sequence[StepType]) -> Mapping[str, StepType]:
    table: dict[str, StepType] = {}
    for family in families:
        for step_type in family:
            if step_type.name in table:
                raise ValueError(f"step type {step_type.name} is registered twice")
            table[step_type.name] = step_type
    return MappingProxyType(table)


V1_STEP_TYPES: Final[Mapping[str, StepType]] = _build_registry(
    inputs_outputs.STEP_TYPES,
    operations.STEP_TYPES,
    data.STEP_TYPES,
    extract_transform.STEP_TYPES,
    control.STEP_TYPES,
    arrays.STEP_TYPES,
    array_shapes.STEP_TYPES,
    state.STEP_TYPES,
    resilience.STEP_TYPES,
    http.STEP_TYPES,
    schema.STEP_TYPES,
    (_PAGINATOR,),
)
