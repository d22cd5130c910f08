"""What is replicated: the folders below have it."""

from node.features.analytics.exchange.state import *  # noqa: F403
from node.features.analytics.goals.state import *  # noqa: F403
from node.features.analytics.saved.state import *  # noqa: F403
