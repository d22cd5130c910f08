"""Compiles and validates workflow definitions."""

from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.oversized_steps import MemberResources, find_oversized_steps, member_resources_of
from node.coordinator.payload_validation import CheckReport, check_payload, problems_max
from node.coordinator.remote_step_types import PythonStep, python_steps
from node.coordinator.shared_keys import SharedKeys, registration_key_problems
