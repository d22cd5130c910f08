"""The Python step of digest.json: `thaiyyal-node start --load examples.digest` registers it.

It stands where a call of a language model would, and counts words where that would tell its tokens.
"""

from __future__ import annotations

import re
from collections import Counter

from thaiyyal import StepContext, step_type


@step_type("pick_sentences", effect="pure")
def pick_sentences(*, text: str, count: int, ctx: StepContext) -> str:
    """The sentences that have most of the text's frequent words, in their order."""
    often = Counter(long_words(text))
    sentences = re.split(r"(?<=[.!?])\s+", text.strip())
    weights = [sum(often[word] for word in set(long_words(sentence))) for sentence in sentences]
    best = sorted(range(len(sentences)), key=lambda place: -weights[place])[: int(count)]
    digest = " ".join(sentences[place] for place in sorted(best))
    ctx.meter("llm_tokens", len(text.split()) + len(digest.split()))  # prices.toml has a price for them
    return digest


def long_words(text: str) -> list[str]:
    """Short ones say little."""
    return re.findall(r"\w{4,}", text.lower())
