"""What a step asks of the world, computed from its definition and its values: questions are not stored.

A recorded answer counts only for the question that it was given to. Nothing here does I/O, needs an event loop, or
calls a function of the user's.
"""

from __future__ import annotations

from node.replaying.questions.asking import asks, question_of
from node.replaying.questions.lent import Links, lent
from node.replaying.questions.question import Comparison, Question, compared

__all__ = ["Comparison", "Links", "Question", "asks", "compared", "lent", "question_of"]
