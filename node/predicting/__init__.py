"""How long something will take, and how likely it is to fail: quantiles of what was seen. Pure (ADR 0059)."""
