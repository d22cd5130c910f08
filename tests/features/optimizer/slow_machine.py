"""A node that loads this takes longer for `grind`."""

from tests.features.optimizer import shaped_steps

shaped_steps.GRIND_S = 0.3
