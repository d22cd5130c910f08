"""The names of the cluster feature levels, and what each level added.

Code uses these names instead of numbers. A level that added unrelated things has several names, so that each check
shows its reason. The numbers are stored and sent between nodes, so they never change.

node/coordinator/state/feature_levels.py explains how a cluster raises its level, and defines the highest supported one.
This module imports nothing from the project, so that the lower layers can use it.
"""

from __future__ import annotations

from typing import Final

BASE_LEVEL: Final = 1
"""Everything in release 0.1.0."""
UNANNOUNCED_LEVEL: Final = 1
"""The level that a node assumes until a leader announces the cluster's level."""

EXTENDED_FIELDS_LEVEL: Final = 2
"""New fields of commands and rows (noted at each field). Below this level, the fields keep their defaults."""
EXTENDED_VALUES_LEVEL: Final = 2
"""New kinds of values. Below this level, values use the format of release 0.1.0 (`codec.use_legacy_encoding`)."""
IDEMPOTENCY_KEYS_LEVEL: Final = 2
"""Idempotency keys are unquoted, and are stored in the history."""
LOOP_CHECKS_LEVEL: Final = 2
"""A loop's length is checked before it starts, and an iteration that completes while being stopped has a result."""
EXPRESSIONS_0_2_LEVEL: Final = 2
"""The expression functions of policy keys behave as in release 0.2.0, instead of 0.1.0."""

RESUMABLE_LOOPS_LEVEL: Final = 3
"""Loops that continue after a failure."""
LONG_LOOPS_LEVEL: Final = 3
"""Loops that are longer than the history, and size limits for their items and results."""
IN_DOUBT_WRITES_LEVEL: Final = 3
"""Tracking of writes whose outcome is unknown."""
EXPRESSIONS_0_3_LEVEL: Final = 3
"""The expression functions of policy keys no longer emulate release 0.2.0."""

TRIGGERS_LEVEL: Final = 4
"""Executions started by triggers."""
EARLY_SLOT_RELEASE_LEVEL: Final = 4
"""An execution frees its concurrency slots when it ends, instead of at the end of the batch."""
RESUME_AFTER_RESTORE_LEVEL: Final = 4
"""The command that resumes a cluster after a backup is restored."""

APPROVAL_QUORUM_LEVEL: Final = 5
"""Approvals with several approvers, and the facts about callers that are needed to tell people apart."""
CHANGE_REQUESTS_LEVEL: Final = 5
"""Change requests."""
ACCESS_POLICIES_LEVEL: Final = 5
"""Access policies and temporary grants."""

APPROVAL_FORMS_LEVEL: Final = 6
"""Approval forms, reminders and delegation, and the recipients of signed links."""
STEP_ADDRESSING_LEVEL: Final = 6
"""Signals are routed by step as well as by name, and approvals are listed with their loop paths."""
INPUT_FORMS_LEVEL: Final = 6
"""The `title`, `choices` and `format` of workflow inputs."""
DRAFTS_LEVEL: Final = 6
"""Drafts, and registration that is conditional on a workflow's version or hash."""
TEST_RUNS_LEVEL: Final = 6
"""Test runs."""

STEP_POLICIES_LEVEL: Final = 7
"""Step policies. Older nodes would not enforce them."""
EGRESS_LOG_LEVEL: Final = 7
"""The egress log."""
WORKLOAD_IDENTITY_LEVEL: Final = 7
"""Workload identity."""
LINKED_SECRETS_LEVEL: Final = 7
"""Secrets that are linked to an external store."""
SIGNED_WORKFLOWS_LEVEL: Final = 7
"""Signed workflows, and policies that refer to signers."""
ERROR_PORT_VARIABLES_LEVEL: Final = 7
"""Variables downstream of an error port."""

CLASSIFICATION_LEVEL: Final = 8
"""Data classes and key rows."""
DATA_SUBJECTS_LEVEL: Final = 8
"""Data subject requests and erasure."""
EXECUTION_INPUTS_LEVEL: Final = 8
"""Reading an execution together with its inputs."""
LOOP_FAILURE_ATTRIBUTION_LEVEL: Final = 8
"""A loop's failure is not attributed to the step after it."""

AUDIT_LOG_LEVEL: Final = 9
"""Audit log segments and their readers."""
COMPLIANCE_LEVEL: Final = 9
"""Compliance reports and access reviews."""

LABELS_LEVEL: Final = 10
"""Workflow labels and canary releases.

Below this level, `live` is the newest version, and a previously registered definition does not become live again.
"""
MIGRATIONS_LEVEL: Final = 10
"""Migration of executions to another version."""
POLICY_LABELS_LEVEL: Final = 10
"""A workflow's `policy.labels`, which apply to all of its steps."""
INHERITED_DOUBT_LEVEL: Final = 10
"""A write stays in doubt when its segment is reopened, or when a retry cannot build its request."""

PACKAGES_LEVEL: Final = 11
"""Step packages and their triggers."""
CONNECTIONS_LEVEL: Final = 11
"""Connections."""

GRAPHQL_LEVEL: Final = 12
"""GraphQL: batched reads, the change feed, trusted documents, and tokens restricted to those."""

ANALYTICS_LEVEL: Final = 13
"""Analytics: each attempt's node and waits in the journal, SLOs, saved queries and imported logs."""

COST_LEVEL: Final = 14
"""Steps with `resources`, occupied and metered usage, node uptime, CPU and memory quotas, shares, prices, budgets."""

RECORDING_LEVEL: Final = 15
"""Recordings of executions, and forks from any event."""

TEMPLATES_LEVEL: Final = 16
"""Template catalogues, and test runs on sample data."""

BREAKPOINTS_LEVEL: Final = 17
"""Breakpoints."""

OPTIMIZING_LEVEL: Final = 18
"""Optimizer suggestions and experiments. Read attempts record a hash of their input."""

REGIONS_LEVEL: Final = 19
"""Regions, their drains and drills, and steps that name a region."""

LEVEL_0_22: Final = 19
"""The level of release 0.22.0."""

LEVEL_0_23: Final = 20
"""All formats and rules that version 0.23 adds."""
PARTIAL_MASKS_LEVEL: Final = 20
"""Texts are masked in parts."""

LEVEL_0_24: Final = 21
"""All formats and rules that version 0.24 adds."""
