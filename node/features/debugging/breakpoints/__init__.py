"""Breakpoints: a step of live executions is held for a while, so that somebody can look, correct and let go."""
