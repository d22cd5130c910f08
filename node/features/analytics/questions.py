"""What any node asks the leader: the folders below have it."""

from node.features.analytics.exchange.questions import *  # noqa: F403
from node.features.analytics.goals.questions import *  # noqa: F403
from node.features.analytics.saved.questions import *  # noqa: F403
