"""The step `llm.chat` for a run without a node, which would otherwise provide its connection."""

from __future__ import annotations

from typing import Any

import thaiyyal_llm
from thaiyyal import step_type
from thaiyyal.testing import Context, opened


@step_type("connected_llm.chat")
async def chat(
    *,
    connection: str,
    prompt: str,
    partial: bool,
    system: Any = None,
    history: Any = None,
    model: Any = None,
    max_tokens: Any = None,
    temperature: Any = None,
    options: Any = None,
) -> Any:
    """`connection` is the URL of the service."""
    async with opened(thaiyyal_llm.Llm(url=connection)) as service:
        return await thaiyyal_llm.chat(
            connection=service,
            ctx=Context(),
            prompt=prompt,
            partial=partial,
            system=system,
            history=history,
            model=model,
            max_tokens=max_tokens,
            temperature=temperature,
            options=options,
        )
