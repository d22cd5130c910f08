"""Checks on the leader what a caller may do."""

from node.coordinator.leader.security.authorization_context import (
    caller_cache_key,
    grant_applies_to,
    is_barred,
    raise_denied,
)
from node.coordinator.leader.security.authorizer import Authorizer, workflow_of
from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.leader.security.token_permission import may_create_tokens
