"""Converts plain model calls to `llm.chat`: one prompt for each item, without tools, memory or parsers."""

from __future__ import annotations

from typing import Any, Final

from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
    parameter_group,
    parameter_rows,
)
from node.features.importers.converters.n8n.expressions import RawJavaScript, is_computed, literal_value
from node.features.importers.converters.n8n.node_builder import (
    ItemList,
    N8nNodeBuilder,
    connection_for,
    template,
)
from node.features.importers.converters.report import Tree, escape_templates

LANGCHAIN: Final = "@n8n/n8n-nodes-langchain."
_CHAT_MODELS: Final = frozenset(
    f"{LANGCHAIN}lmChat{name}"
    for name in "OpenAi Anthropic DeepSeek GoogleGemini Groq MistralCloud Ollama OpenRouter XAiGrok".split()  # noqa: SIM905
)
"""The services that have an OpenAI-compatible API."""
_TOKEN_LIMITS: Final = ("maxTokens", "maxTokensToSample", "maxOutputTokens", "numPredict")
_REQUEST_FIELDS: Final = {
    "topP": "top_p",
    "frequencyPenalty": "frequency_penalty",
    "presencePenalty": "presence_penalty",
    "frequency_penalty": "frequency_penalty",
    "presence_penalty": "presence_penalty",
}
_ROLES: Final = {
    "SystemMessagePromptTemplate": "system",
    "HumanMessagePromptTemplate": "user",
    "AIMessagePromptTemplate": "assistant",
}
_Message = tuple[str, Any]
"""A role and the parameter that has the text."""


def chain(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    if builder.node.type_version < 1.4:
        raise UnsupportedN8nNodeError(
            "Basic LLM Chain is supported in version 1.4 or later: replace the node with a new one in n8n."
        )
    messages = []
    for row in parameter_rows(parameters, "messages", "messageValues"):
        choice_parameter(row, "messageType", "text")
        messages.append((_ROLES[choice_parameter(row, "type", *_ROLES)], row.get("message", "")))
    if parameter_group(parameters, "batching"):
        builder.report_difference("it sends one request at a time, without a pause")
    return _with_attached_model(builder, messages, "[{text: trim(input.text)}]")


def agent(builder: N8nNodeBuilder) -> list[ItemList]:
    if builder.node.type_version < 1.6:
        raise UnsupportedN8nNodeError(
            "AI Agent is supported in version 1.6 or later: replace the node with a new one in n8n."
        )
    choice_parameter(builder.parameters, "agent", "toolsAgent")
    options = options_of(builder.parameters, "systemMessage", "maxIterations")
    system = options.get(
        "systemMessage", "You are a helpful assistant" if builder.node.type_version < 1.9 else ""
    )
    return _with_attached_model(builder, [("system", system)] if system else [], "[{output: input.text}]")


def open_ai(builder: N8nNodeBuilder) -> list[ItemList]:
    parameters = builder.parameters
    choice_parameter(parameters, "resource", "text")
    choice_parameter(parameters, "operation", "message")
    if (
        builder.attached
        or literal_parameter(parameters, "jsonOutput", False)
        or not literal_parameter(parameters, "simplify", True)
    ):
        raise UnsupportedN8nNodeError(
            "Only a message without tools, with simplified text output, is converted."
        )
    messages = [
        (choice_parameter(row, "role", "user", "assistant", "system"), row.get("content", ""))
        for row in parameter_rows(parameters, "messages", "values")
    ]
    settings = _settings(builder, parameters, parameters.get("modelId"))
    data, sent = _conversation(builder, messages)
    builder.report_difference("the item has only index, message.role, message.content and finish_reason")
    result_code = (
        '[{index: 0, message: {role: "assistant", content: input.text}, '
        'finish_reason: input.complete ? "stop" : "length"}]'
    )
    return _chat(builder, builder.connection("llm"), settings | data, sent, result_code)


def _with_attached_model(
    builder: N8nNodeBuilder, messages: list[_Message], result_code: str
) -> list[ItemList]:
    parameters = builder.parameters
    if literal_parameter(parameters, "hasOutputParser", False) or literal_parameter(
        parameters, "needsFallback", False
    ):
        raise UnsupportedN8nNodeError("Output parsers and fallback models are not converted.")
    if len(builder.attached) != 1 or (model := builder.attached[0]).kind not in _CHAT_MODELS:
        raise UnsupportedN8nNodeError(
            "It is converted only with one OpenAI-compatible chat model, and no tools or memory."
        )
    if parameter_group(model.parameters, "builtInTools"):
        raise UnsupportedN8nNodeError("The built-in tools of its model are not converted.")
    is_defined = choice_parameter(parameters, "promptType", "auto", "define") == "define"
    prompt = parameters.get("text", "") if is_defined else "={{ $json.chatInput }}"
    settings = _settings(
        builder, model.parameters, model.parameters.get("model", model.parameters.get("modelName"))
    )
    data, sent = _conversation(builder, [*messages, ("user", prompt)])
    builder.parts = [model]
    return _chat(builder, connection_for(builder.flow, model, "llm"), settings | data, sent, result_code)


def _settings(builder: N8nNodeBuilder, parameters: Tree, model: Any) -> Tree:
    """Return the fields of `llm.chat` that choose the model and its options."""
    options = options_of(parameters, "temperature", *_TOKEN_LIMITS, *_REQUEST_FIELDS)
    name = literal_parameter(model if isinstance(model, dict) else {"value": model}, "value", "")
    data: Tree = {"model": escape_templates(name)} if name else {}
    if not name:
        builder.report_difference("the file does not specify a model, so set one in the connection")
    if "temperature" in options:
        data["temperature"] = literal_parameter(options, "temperature", 0)
    if (tokens_max := max(literal_parameter(options, each, 0) for each in _TOKEN_LIMITS)) > 0:
        data["max_tokens"] = int(tokens_max)
    more = {
        field: literal_parameter(options, option, 0)
        for option, field in _REQUEST_FIELDS.items()
        if option in options
    }
    return data | ({"options": more} if more else {})


def _conversation(builder: N8nNodeBuilder, messages: list[_Message]) -> tuple[Tree, Tree]:
    """Return the fields of `llm.chat` that hold the messages, and the texts that are computed for each item."""
    roles = [role for role, _ in messages]
    if roles[-1:] != ["user"] or "system" in roles[1:]:
        raise UnsupportedN8nNodeError(
            "Its messages must end with a user message, and only the first can be a system message."
        )
    sent: Tree = {}
    turns = []
    for at, (role, value) in enumerate(messages):
        if is_computed(value):
            sent[f"message{at}"] = RawJavaScript(f"n8nMessage({builder.script(value)})")
        text = (
            template(f"item.sent.message{at}")
            if is_computed(value)
            else escape_templates(str(literal_value(value)))
        )
        turns.append({"role": role, "content": text})
    data: Tree = {"prompt": turns.pop()["content"]}
    if roles[0] == "system":
        data["system"] = turns.pop(0)["content"]
    return data | ({"history": turns} if turns else {}), sent


def _chat(
    builder: N8nNodeBuilder, connection: str, data: Tree, sent: Tree, result_code: str
) -> list[ItemList]:
    builder.report_difference(
        f"it calls the OpenAI-compatible chat API of the connection {connection}, "
        "and options that the file does not set have that service's defaults"
    )
    return [
        builder.act_for_each(
            "llm.chat", {"connection": connection, **data, "partial": True}, result_code, sent=sent
        )
    ]
