"""Decides whether a node of a newer version than the importer knows can be converted."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.n8n.exports import UnsupportedN8nNodeError
from node.features.importers.converters.n8n.node_builder import N8nNodeBuilder

_CONDITIONS: Final = "conditions looseTypeValidation"
_QUERY: Final = "resource operation query"
_PARAMETERS: Final = {
    "executeWorkflowTrigger": "inputSource workflowInputs",
    "webhook": "httpMethod path authentication responseMode responseData multipleMethods",
    "scheduleTrigger": "rule",
    "set": "mode assignments jsonOutput includeOtherFields include includeFields excludeFields",
    "renameKeys": "keys",
    "code": "mode language jsCode",
    "if": _CONDITIONS,
    "filter": _CONDITIONS,
    "switch": "mode rules numberOutputs output looseTypeValidation",
    "merge": "mode numberInputs combineBy advanced fieldsToMatchString mergeByFields joinMode outputDataFrom "
    "output useDataOfInput",
    "splitOut": "fieldToSplitOut include fieldsToInclude",
    "aggregate": "aggregate fieldsToAggregate destinationFieldName include fieldsToInclude fieldsToExclude",
    "sort": "type sortFieldsUi",
    "limit": "maxItems keep",
    "removeDuplicates": "operation compare fieldsToExclude fieldsToCompare",
    "summarize": "fieldsToSummarize fieldsToSplitBy",
    "splitInBatches": "batchSize",
    "httpRequest": "method url authentication genericAuthType nodeCredentialType provideSslCertificates sendQuery "
    "specifyQuery queryParameters jsonQuery sendHeaders specifyHeaders headerParameters jsonHeaders sendBody "
    "contentType specifyBody bodyParameters jsonBody rawContentType body",
    "wait": "resume amount unit",
    "stopAndError": "errorType errorMessage errorObject",
    "executeWorkflow": "source workflowId workflowInputs mode",
    "respondToWebhook": "respondWith responseBody",
    "postgres": _QUERY,
    "mySql": _QUERY,
    "emailSend": "operation fromEmail toEmail subject emailFormat text html",
    "slack": "authentication resource operation messageType select channelId text otherOptions",
    "chainLlm": "promptType text messages hasOutputParser needsFallback batching",
    "agent": "promptType text hasOutputParser needsFallback",
    "openAi": "resource operation modelId messages simplify jsonOutput",
}
"""The parameters that the importer understands, by node type. Each converter checks the names under `options`."""
_WITHOUT_OPTIONS: Final = frozenset(
    "manualTrigger start executeWorkflowTrigger scheduleTrigger renameKeys code function functionItem limit noOp "  # noqa: SIM905
    "wait stopAndError chainLlm".split()
)


def check_version(builder: N8nNodeBuilder, newest: float) -> None:
    """Accept a newer minor version if all its parameters are known, and report it as a difference.

    Raises `UnsupportedN8nNodeError` for any other newer version.
    """
    node = builder.node
    if node.type_version <= newest:
        return
    if int(node.type_version) > int(newest):
        raise UnsupportedN8nNodeError(f"Its version is newer than {newest}, the latest known version.")
    kind = node.kind.rpartition(".")[2]
    known = _PARAMETERS.get(kind, "").split() + ([] if kind in _WITHOUT_OPTIONS else ["options"])
    if unknown := [name for name, value in node.parameters.items() if name not in known and value != {}]:
        raise UnsupportedN8nNodeError(
            f"Its version is newer than {newest}, and its parameter {unknown[0][:40]} is unknown."
        )
    builder.report_difference(
        f"its version {node.type_version:g} is converted like version {newest}, whose defaults may differ"
    )
