"""Lists everything that rejects new executions or keeps accepted work from starting."""
