"""Re-exports the extensions that the sub-packages define."""

from node.features.triggers.failure_handlers.extension import FailureRecorder, HandlerBlockers  # noqa: F401
