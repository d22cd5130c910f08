"""The stored API tokens, quotas, access policies and change requests."""

from node.coordinator.state.auth import api_tokens
from node.coordinator.state.auth.access import (
    API_TOKENS,
    NO_QUOTA,
    QUOTA_ADMISSION_FIELDS,
    QUOTA_SCHEDULING_FIELDS,
    Quota,
)
from node.coordinator.state.auth.api_tokens import ALL_TENANTS, EXTERNAL_LOGIN_PREFIXES, ApiToken, new_secret
from node.coordinator.state.auth.change_requests import (
    AGREED,
    DONE,
    DUE_S,
    EXPIRED,
    WAITING,
    ChangeApproval,
    ChangeRequest,
    RequiredApproval,
)
from node.coordinator.state.auth.rbac import ALL, GRANTS, PolicyText, TemporaryGrant
from node.coordinator.state.auth.target_versions import (
    EXECUTIONS,
    changed_text,
    moves_since,
    row_version,
    version_of,
    void_reason,
)
