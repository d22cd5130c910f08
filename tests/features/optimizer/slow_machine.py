"""Slows down the `grind` step on the node that loads this module."""

from tests.features.optimizer import shaped_steps

shaped_steps.GRIND_S = 0.3
