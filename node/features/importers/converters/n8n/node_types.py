"""The supported n8n node types and their converters."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from node.features.importers.converters.n8n import (
    branches,
    control,
    lists,
    models,
    requests,
    services,
    transforms,
)
from node.features.importers.converters.n8n.node_builder import ItemList, N8nNodeBuilder
from node.features.importers.converters.n8n.triggers import TRIGGERS

N8nConverters = Mapping[str, tuple[float, Callable[[N8nNodeBuilder], list[ItemList]]]]
"""Maps a node type to its newest known version, and to the function that adds its steps and returns its outputs."""


def build_converters(workflow_ids: Mapping[str, str]) -> N8nConverters:
    """Return the converters. `workflow_ids` maps the n8n ids of the file's workflows to their new ids."""
    return {
        **TRIGGERS,
        "set": (3.4, transforms.edit_fields),
        "renameKeys": (1, transforms.rename_keys),
        "code": (2, transforms.code),
        "function": (1, transforms.function),
        "functionItem": (1, transforms.function_item),
        "if": (2.3, branches.if_),
        "filter": (2.3, branches.filter_),
        "switch": (3.4, branches.switch),
        "merge": (3.2, lists.merge),
        "splitOut": (1, lists.split_out),
        "aggregate": (1, lists.aggregate),
        "sort": (1, lists.sort),
        "limit": (1, lists.limit),
        "removeDuplicates": (2, lists.remove_duplicates),
        "summarize": (1.1, lists.summarize),
        "httpRequest": (4.3, requests.request),
        "noOp": (1, control.pass_through),
        "wait": (1.1, control.wait),
        "stopAndError": (1, control.stop),
        "executeWorkflow": (1.3, partial(control.execute_workflow, known=workflow_ids)),
        "respondToWebhook": (1.4, control.respond),
        "postgres": (2.6, services.sql),
        "mySql": (2.5, services.sql),
        "emailSend": (2.1, services.mail),
        "slack": (2.4, services.slack),
        f"{models.LANGCHAIN}chainLlm": (1.7, models.chain),
        f"{models.LANGCHAIN}agent": (3, models.agent),
        f"{models.LANGCHAIN}openAi": (1.8, models.open_ai),
    }
