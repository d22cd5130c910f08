"""A step module that raises an error on import."""

1 / 0  # noqa: B018
