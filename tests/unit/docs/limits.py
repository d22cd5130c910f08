"""The tables of docs/limits.md, made from the settings in the code and what is written beside them.

`python -m tests.unit.docs.limits` writes them anew; test_operations.py checks that they are current. What a setting
means is its docstring or the comment on its line: this file has no words of its own but the knobs.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import io
import re
import tokenize
from collections.abc import Iterator, Mapping
from enum import Enum
from pathlib import Path
from typing import Any, Final

import msgspec

from cli import bundle_seals, pool_options
from cli.dap import framing as dap
from cli.dap import leases, stops
from cli.replay import taking
from gossip.distance import places_max
from gossip.settings import Settings as GossipSettings
from node import clocks
from node.api import holding, issuer
from node.api.access_settings import AccessSettings
from node.api.server import ApiSettings
from node.bundles import file_limits as bundle_files
from node.bundles import job as bundle_job
from node.bundles import making as bundle_making
from node.bundles import names as value_names
from node.bundles import reading as bundle_reading
from node.cluster import (
    asking,
    distances,
    facts,
    lens,
    placing,
    rotating,
    silence,
    steering,
    trust_wire,
    voters_clocks,
)
from node.cluster.autopilot import AutopilotSettings
from node.cluster.control_settings import ControlSettings
from node.cluster.engine_server import ServerSettings
from node.cluster.forward import ForwardSettings
from node.cluster.name_settings import NameSettings
from node.cluster.near import keeping_up, reading, vicinity
from node.cluster.near.keeping_up import PaceSettings
from node.cluster.near.vicinity import VicinitySettings
from node.cluster.payloads.relaying import relayed_max
from node.cluster.payloads.service import PayloadSettings
from node.coordinator import feed, too_big
from node.coordinator.leader import expected, needs, usual_times
from node.coordinator.leader.breakpoints import lent_bytes_max
from node.coordinator.leader.leases import LONGER_S
from node.coordinator.leader.remote import RemoteSettings
from node.coordinator.replay import changes as differences
from node.coordinator.replay import moment, sight, step_values
from node.coordinator.replay.forking import forecast
from node.coordinator.replay.origins import clues, tree
from node.coordinator.replay.process import limits as replays
from node.coordinator.run import asking as open_questions
from node.coordinator.settings import FLOW_LIMITS
from node.coordinator.settings import Settings as CoordinatorSettings
from node.coordinator.state import breakpoints, node_time, usage
from node.coordinator.state import regions as region_rows
from node.coordinator.state.limits import Limits
from node.coordinator.state.store import recording_rows
from node.features.access.background import AccessServiceSettings
from node.features.analytics import limits as analytics
from node.features.analytics.exchange import limits as exchange
from node.features.analytics.goals import state as goals
from node.features.analytics.saved import state as saved
from node.features.breakpoints.questions import condition_chars_max
from node.features.bundles import api as bundles
from node.features.connections import forms, trying
from node.features.connections import state as connections
from node.features.cost.budgets import state as budgets
from node.features.cost.budgets import watching
from node.features.cost.budgets.under_way import expected_of_budgets_max
from node.features.cost.prices import reading as prices
from node.features.cost.report import questions as bills
from node.features.cost.sizes import questions as sizes
from node.features.decisions import questions as decisions
from node.features.drafts import api as drafts
from node.features.graphql import background as resolvers
from node.features.graphql import changes, sockets
from node.features.graphql import state as documents
from node.features.importing import background as imports
from node.features.login import api as login
from node.features.members import api as members
from node.features.moments import api as moments
from node.features.optimizing import rows as suggestions
from node.features.optimizing.expecting.inquiries import usual_rows_max
from node.features.optimizing.expecting.part import usual_days_max
from node.features.optimizing.finding import attempts_looked_at_max, found_by_rule_max
from node.features.optimizing.inquiries import other_versions_max, rule_s_max
from node.features.optimizing.offers import offers_max
from node.features.optimizing.office import looks_waiting_max
from node.features.optimizing.paper import outcome as paper
from node.features.optimizing.questions import look_s_max
from node.features.optimizing.rules._graph import steps_reshaped_max
from node.features.optimizing.rules.concurrency import limits_looked_at_max
from node.features.optimizing.rules.order import lanes_max
from node.features.optimizing.rules.placement import classes_compared_max
from node.features.optimizing.rules.rule import steps_looked_at_max
from node.features.optimizing.trying.acting import absent_s_max
from node.features.optimizing.trying.inquiries import compared_executions_max
from node.features.packages import adding, folders
from node.features.packages import state as packages
from node.features.reach import state as reach
from node.features.regions.drills import phases as drills
from node.features.regions.drills import words as drill_words
from node.features.schedules.triggers import ledger, peeking
from node.features.schedules.triggers import rows as triggers
from node.features.secrets import fetching, places, store
from node.features.step_logs.store import StepLogSettings
from node.features.step_names import signing as step_names
from node.features.templates import api as gallery
from node.features.templates import over_git, renewing, stored
from node.features.templates import state as catalogues
from node.features.templates.publishing import api as publishing
from node.features.templates.publishing import finding
from node.features.templates.using import filling
from node.features.trials import background as trials
from node.features.workflows import questions as signers
from node.graphql import limits as graphql
from node.identity import authority, join_client
from node.links import calls, door
from node.links.settings import ClassLimits, LinkSettings
from node.predicting import left as time_left
from node.predicting import runs as courses
from node.predicting import steps as step_times
from node.process import peer
from node.process.settings import ClusterSettings, NodeSettings
from node.replaying import editions, scene
from node.replaying import fields as differing
from node.replaying import findings as replay_findings
from node.replaying import replay as replay_of_one
from node.replaying.runners import limits as replaying
from node.rights import rules, step_faults
from node.sampling import local as local_trials
from node.telemetry.tracing import TraceSettings
from node.worker import lobby, secret_stores
from node.worker.agent import AgentSettings, longer_s_max
from node.worker.settings import WorkerSettings
from raft import snapshots
from raft.journal import JournalSettings
from raft.settings import Settings as RaftSettings
from thaiyyal import meters
from thaiyyal.client import RetrySettings
from thaiyyal.host.wire import message_values_max
from workflow import resources
from workflow.breakpoints import condition_work_max
from workflow.importing import building, report
from workflow.level2 import questions
from workflow.regions import region_name_chars_max, regions_max
from workflow.steps.base import Settings as LanguageSettings
from workflow.templates import index, packed, parameters, template
from workflow.trials import verdicts

DOCUMENT: Final = Path(__file__).parents[3] / "docs" / "limits.md"
_REGION: Final = re.compile(r"(<!-- limits: (\w+) -->\n).*?(<!-- end of limits -->)", re.DOTALL)

KNOBS: Final[Mapping[str, str]] = {
    "node.slots": "--slots",
    "coordinator.audit_disk_bytes": "--audit-disk",
    "coordinator.audit_archive": "--audit-archive",
    "coordinator.audit_tsa": "--audit-tsa",
    "node.slots_max": "--slots-max",
    "node.drain_s": "--drain-time",
    "node.stop_timeout_s": "--drain-time",
    "worker.user": "--runner-user",
    "node.master_keys": "--master-key-file",
    "node.encrypt_payloads": "--encrypt-payloads",
    "cluster.host": "--cluster",
    "cluster.port": "--cluster",
    "cluster.advertise": "--advertise",
    "cluster.join": "--join",
    "cluster.token": "--token",
    "cluster.role": "--role",
    "cluster.queues": "--queues",
    "cluster.labels": "--labels",
    "cluster.site": "--region",
    "cluster.voters": "--voters",
    "cluster.certificate_life_s": "--certificate-life",
    "cluster.own_pki": "--tls-cert",
    "cluster.replace_after_s": "--replace-after",
    "cluster.home_after_s": "--home-after",
    "cluster.insecure": "--insecure",
    "api.host": "--api",
    "api.public_urls": "--public-url",
    "api.port": "--api",
    "names.issuer": "--identity-issuer",
    "names.life_s": "--identity-life",
    "names.notice_s": "--identity-notice",
    "names.key_life_s": "--identity-key-life",
    "access.open": "--api-open",
    "access.insecure": "--api-insecure",
    "access.tls": "--api-tls",
    "access.tls_cert": "--api-tls-cert",
    "access.tls_key": "--api-tls-key",
    "access.client_ca": "--api-client-ca",
    "access.oidc_issuer": "--oidc-issuer",
    "access.oidc_audience": "--oidc-audience",
    "access.oidc_claim": "--oidc-claim",
    "access.oidc_grants": "--oidc-grant",
    "access.oidc_client_id": "--oidc-client-id",
    "access.oidc_client_secret_file": "--oidc-client-secret-file",
    "worker.load": "--load",
    "worker.resources": "--resources",
    "tracing.endpoint": "--otlp",
    "tracing.sample": "--trace-sample",
    "worker.http_clients": "--http-clients",
    "worker.secret_stores": "--secret-stores",
    "worker.proxies.http": "--http-proxy",
    "worker.proxies.https": "--http-proxy",
    "autopilot.voters": "--voters",
    "autopilot.home_after_s": "--home-after",
    "autopilot.replace_after_s": "--replace-after",
    "state.dead_letters.keep_s": "--limit",
    "state.dead_letters.count_max": "--limit",
    **{f"coordinator.{name}": "--limit" for name in FLOW_LIMITS if not name.startswith("dead_letters_")},
}
"""`table.setting` -> the option of `start` that sets it. What is not here has no option."""

CLASSES: Final[Mapping[str, type]] = {
    "node": NodeSettings,
    "cluster": ClusterSettings,
    "api": ApiSettings,
    "access": AccessSettings,
    "names": NameSettings,
    "access_tokens": AccessServiceSettings,
    "coordinator": CoordinatorSettings,
    "state": Limits,
    "payloads": PayloadSettings,
    "step_logs": StepLogSettings,
    "tracing": TraceSettings,
    "worker": WorkerSettings,
    "leases_leader": RemoteSettings,
    "leases_worker": AgentSettings,
    "autopilot": AutopilotSettings,
    "control": ControlSettings,
    "forward": ForwardSettings,
    "forward_leader": ServerSettings,
    "near_reads": PaceSettings,
    "cut_off": VicinitySettings,
    "raft": RaftSettings,
    "journal": JournalSettings,
    "links": LinkSettings,
    "gossip": GossipSettings,
    "client": RetrySettings,
}

CONSTANTS: Final[tuple[tuple[str, Any, str], ...]] = (
    ("READY_WAIT_S", peer.READY_WAIT_S, "`start` waits so long for a leader, then goes on waiting behind"),
    ("ADVICE_S", join_client.ADVICE_S, "a node that is not ready for so long says why, and what to type"),
    ("LOOK_S", clocks.LOOK_S, "what came due while a machine slept is noticed so long after it woke"),
    (
        "running_told_max",
        keeping_up.running_told_max,
        "with more attempts running, the leader shows their status",
    ),
    (
        "ends_told_max",
        keeping_up.ends_told_max,
        "executions whose expected ends a replica shows: those read last",
    ),
    (
        "changed_kept_max",
        reading.changed_kept_max,
        "things of which a node remembers that it has changed them",
    ),
    ("places_max", vicinity.places_max, "nodes of which a node remembers the region"),
    ("addresses_told_max", vicinity.addresses_told_max, "of the region that a node names when it is cut off"),
    ("relayed_max", relayed_max, "chunks that a node fetches for its region at once; more wait"),
    ("STEP_DOWN_S", peer.STEP_DOWN_S, "at a stop: for leadership to go to another voter"),
    ("REPORTS_S", peer.REPORTS_S, "at a stop: until the leader has taken the last reports"),
    ("distances.ASK_S", distances.ASK_S, "for another region to tell its round trips"),
    ("round_trip_s_max", distances.round_trip_s_max, "more, in another node's words, is no round trip"),
    ("LONGER_S", LONGER_S, "by which leases and a take-over are longer in a cluster over regions"),
    ("longer_s_max", longer_s_max, "by which a leader may lengthen a worker's lease"),
    ("places_max", places_max, "regions whose distance gossip remembers"),
    ("GOSSIP_LEAVE_S", peer.GOSSIP_LEAVE_S, "at a stop: to tell the others"),
    ("LOGINS_PER_S_MAX", login.LOGINS_PER_S_MAX, "requests of one address to log in, or to renew a login"),
    (
        "CALLS_MAX",
        issuer.CALLS_MAX,
        "logins that wait for the OpenID Connect issuer at once; more are refused",
    ),
    ("rules_max", rules.rules_max, "rules of access of one tenant, and of all tenants together"),
    ("rule_ports_max", step_faults.rule_ports_max, "ports that these name for steps"),
    ("rule_addresses_max", step_faults.rule_addresses_max, "addresses that they permit to steps"),
    ("rule_folders_max", step_faults.rule_folders_max, "folders that they name for steps"),
    ("rules_bytes_max", rules.rules_bytes_max, "of their text"),
    ("rule_parts_max", rules.rule_parts_max, "operators and brackets of one rule; a list counts once"),
    (
        "names_per_s_max",
        step_names.names_per_s_max,
        "tokens and certificates that one attempt gets in a second",
    ),
    ("stores_max", secret_stores.stores_max, "that a node declares for linked secrets"),
    ("place_chars_max", places.place_chars_max, "of where a secret is linked to"),
    ("fields_max", store.fields_max, "of one linked secret"),
    ("reads_max", fetching.reads_max, "of one node at one store at once; further ones wait"),
    ("remembered_max", fetching.remembered_max, "fixed secrets in a node's memory; then the oldest goes"),
    ("waiting_max", lobby.waiting_max, "tasks at a node that wait for stores and leave their room to others"),
    (
        "stand_ins_max",
        lobby.stand_ins_max,
        "runners beyond the slots, for those in which steps wait for stores",
    ),
    ("form_fields_max", questions.form_fields_max, "fields of an approval's form"),
    ("shown_max", questions.shown_max, "values that an approval shows"),
    ("reminders_max", open_questions.reminders_max, "reminders of one question; then it waits on in silence"),
    ("talk_max", open_questions.talk_max, "times that one question is handed on, asked back or replied to"),
    (
        "closed_max",
        open_questions.closed_max,
        "questions that an execution keeps when they are over: the last ones",
    ),
    ("query_s_max", analytics.query_s_max, "of a query of analytics"),
    ("query_memory_bytes_max", analytics.query_memory_bytes_max, "of its process"),
    (
        "query_disk_bytes_max",
        analytics.query_disk_bytes_max,
        "that it may put aside while it sorts and groups",
    ),
    ("query_chars_max", analytics.query_chars_max, "of its SQL"),
    ("answer_rows_max", analytics.answer_rows_max, "of its answer"),
    ("queries_of_tenant_max", analytics.queries_of_tenant_max, "of them at a time, on one node"),
    ("queries_max", analytics.queries_max, "the same of all tenants"),
    (
        "entries_of_workflow_max",
        suggestions.entries_of_workflow_max,
        "suggestions, answers and outcomes of a workflow; old outcomes go first",
    ),
    ("entries_max", suggestions.entries_max, "the same of the cluster; the tenant with the most loses some"),
    (
        "suggestion_bytes_max",
        suggestions.suggestion_bytes_max,
        "of one suggestion; a larger one is a fault of its rule",
    ),
    (
        "suggested_bytes_of_workflow_max",
        suggestions.suggested_bytes_of_workflow_max,
        "of those of a workflow; the newest are left out",
    ),
    (
        "suggested_bytes_max",
        suggestions.suggested_bytes_max,
        "the same of the cluster; the tenant with the most loses some",
    ),
    ("tried_at_once_max", suggestions.tried_at_once_max, "suggestions that one call tries"),
    ("looks_waiting_max", looks_waiting_max, "workflows of a tenant that wait for a look that was asked for"),
    ("look_s_max", look_s_max, "that a call waits for its look"),
    ("compared_executions_max", compared_executions_max, "of each version, by which a promise is judged"),
    (
        "absent_s_max",
        absent_s_max,
        "that `optimize auto` acts for a login other than a token or the node's own user",
    ),
    ("usual_days_max", usual_days_max, "in which the executions have ended that tell usual times"),
    ("replayed_executions_max", paper.replayed_executions_max, "by a what-if: the last ones"),
    (
        "replayed_attempts_max",
        paper.replayed_attempts_max,
        "of these; fewer at a higher rate, or above 10 workers",
    ),
    ("replayed_steps_max", paper.replayed_steps_max, "and edges that one replay comes by, skipped ones too"),
    (
        "attempts_beside_max",
        paper.attempts_beside_max,
        "of other work meanwhile; with more, fewer are replayed",
    ),
    ("paper_workers_max", paper.paper_workers_max, "in a what-if"),
    ("paper_slots_max", paper.paper_slots_max, "of each of these"),
    ("paper_rate_max", paper.paper_rate_max, "times the recorded arrivals; a hundredth of them at least"),
    ("rule_s_max", rule_s_max, "of one rule; what it has found until then counts"),
    ("attempts_looked_at_max", attempts_looked_at_max, "of a workflow, by one rule: the newest"),
    ("steps_looked_at_max", steps_looked_at_max, "by one rule: those with the most time"),
    ("limits_looked_at_max", limits_looked_at_max, "loops and limits, by the rule `concurrency`"),
    ("found_by_rule_max", found_by_rule_max, "suggestions of one rule in one look"),
    (
        "other_versions_max",
        other_versions_max,
        "whose history counts for the steps that are the same in them",
    ),
    (
        "offers_max",
        offers_max,
        "different members that suggestions weigh; with more, no step is placed or enlarged",
    ),
    (
        "steps_reshaped_max",
        steps_reshaped_max,
        "of a workflow that gets suggestions of `order`, `cache` and `batch`",
    ),
    ("lanes_max", lanes_max, "rows of steps that one suggestion lets run at once"),
    (
        "classes_compared_max",
        classes_compared_max,
        "of nodes that may take a step; with more it is not placed",
    ),
    ("usual_rows_max", usual_rows_max, "attempts in these, of one workflow"),
    ("usual_workflows_max", usual_times.usual_workflows_max, "versions whose usual times a leader has"),
    ("usual_bytes_max", usual_times.usual_bytes_max, "of these; those asked for least lately go"),
    ("usual_wanted_max", usual_times.usual_wanted_max, "versions that wait for theirs"),
    ("expectations_per_s_max", expected.expectations_per_s_max, "expected ends that a leader works out"),
    ("expectations_at_once_max", expected.expectations_at_once_max, "the same at once; others go without"),
    ("expected_tasks_max", expected.expected_tasks_max, "of a draining node that tell when it is empty"),
    ("expected_of_budgets_max", expected_of_budgets_max, "expected ends for one answer about budgets"),
    ("export_bytes_max", exchange.export_bytes_max, "of an export of analytics"),
    ("upload_bytes_max", exchange.upload_bytes_max, "of an event log that is imported"),
    ("logs_of_tenant_max", exchange.logs_of_tenant_max, "imported logs"),
    ("goals_max", goals.goals_max, "of a tenant"),
    ("saved_queries_max", saved.saved_queries_max, "of a tenant"),
    ("dashboards_max", saved.dashboards_max, "of a tenant"),
    ("names_max", resources.names_max, "that a step asks for, and that a node offers"),
    ("meters_max", meters.meters_max, "names that one attempt tells `ctx.meter`; with more the step fails"),
    ("amount_max", int(meters.amount_max), "of one meter in one attempt"),
    ("NAMES_MAX", usage.NAMES_MAX, "meters, and kinds of node, of one workflow on one day"),
    ("warnings_max", too_big.warnings_max, "of one workflow, about steps that no member could take"),
    ("price_rows_max", prices.price_rows_max, "of the price list, of nodes and meters together"),
    ("labels_max", prices.labels_max, "of one row"),
    ("price_max", prices.price_max, "of one row"),
    ("prices_bytes_max", prices.prices_bytes_max, "of the price list"),
    ("budgets_max", budgets.budgets_max, "of all tenants; more are refused"),
    ("LET_GO_AT_ONCE", watching.LET_GO_AT_ONCE, "executions that a budget has held go on by one command"),
    (
        "cost_lines_max",
        bills.cost_lines_max,
        "of one day of an export, and amounts that a report has split by step, tag or execution",
    ),
    (
        "unpriced_max",
        bills.unpriced_max,
        "nodes, classes and meters without a price that a report names, each",
    ),
    ("steps_max", sizes.steps_max, "in an answer of `cost sizes`; it says how many are left out"),
    ("COUNT_EVERY_S", node_time.COUNT_EVERY_S, "the time for which nodes were up is counted so often"),
    (
        "SPAN_S_MAX",
        node_time.SPAN_S_MAX,
        "of a longer time without a count the rest is not paid for: the cluster was down",
    ),
    (
        "needs_max",
        needs.needs_max,
        "lines of what runs and waits that `autoscale --pool` reads: those with most attempts",
    ),
    ("within_s_max", members.within_s_max, "of `drain --within`"),
    ("pools_max", pool_options.pools_max, "of one `autoscale`"),
    ("KEPT_BYTES_MAX", holding.KEPT_BYTES_MAX, "of the body of a call that waits for others to agree"),
    ("ROLES_ASKED_MAX", decisions.ROLES_ASKED_MAX, "requests of one person for a role that wait at a time"),
    ("signatures_max", signers.signatures_max, "of a workflow file, in one call"),
    ("kept_connections_max", connections.kept_connections_max, "connections of all tenants"),
    ("connection_bytes_max", forms.connection_bytes_max, "of the fields of a connection that are no secrets"),
    ("credentials_bytes_max", forms.credentials_bytes_max, "of its secret fields together"),
    (
        "tenant_connections_bytes_max",
        connections.tenant_connections_bytes_max,
        "of all connections of a tenant",
    ),
    ("all_connections_bytes_max", connections.all_connections_bytes_max, "of those of all tenants"),
    ("allowed_max", connections.allowed_max, "addresses and folders that are allowed for one connection"),
    ("test_s_max", trying.test_s_max, "for the test of a connection on one node"),
    ("tests_max", trying.tests_max, "tests of one tenant's connections at once"),
    ("all_tests_max", trying.all_tests_max, "the same of all tenants"),
    ("packages_max", packages.packages_max, "step packages; each version counts"),
    ("package_bytes_max", packages.package_bytes_max, "wheels of one version, for all kinds of machines"),
    ("wheel_bytes_max", packages.wheel_bytes_max, "of one wheel"),
    ("wheels_max", packages.wheels_max, "of one version of a package"),
    ("described_bytes_max", packages.described_bytes_max, "what a package says of its steps and wheels"),
    ("unpacked_bytes_max", adding.unpacked_bytes_max, "of the wheels that are added together"),
    ("unpacked_files_max", adding.unpacked_files_max, "in the wheels that are added together"),
    ("unpack_s_max", folders.unpack_s_max, "to unpack and compile a package on a node"),
    ("triggers_max", triggers.TRIGGERS_MAX, "schedules of a cluster that messages start"),
    ("partitions_max", triggers.PARTITIONS_MAX, "of all triggers"),
    ("partitions_per_trigger_max", triggers.PARTITIONS_PER_TRIGGER_MAX, "with more it fails"),
    ("astray_max", ledger.ASTRAY_MAX, "unacknowledged ids of a partition; then the oldest is forgotten"),
    ("message_values_max", message_values_max, "of a trigger; one of more is refused, and kept as text"),
    ("dry_runs_max", peeking.DRY_RUNS_MAX, "of triggers, at once on one node"),
    ("draft_bytes_max", drafts.draft_bytes_max, "of a draft at the cluster, with its way back and forth"),
    ("step_things_max", reach.step_things_max, "kept of what one step reaches for, by action"),
    ("workflow_things_max", reach.workflow_things_max, "of a workflow; then the step with most gives way"),
    ("tenant_things_max", reach.tenant_things_max, "of a tenant; then the workflow with most"),
    ("things_max", reach.things_max, "of all tenants; then the tenant with most"),
    ("processes_max", trials.processes_max, "that compute expressions for editors, at one node"),
    ("jobs_max", trials.jobs_max, "requests that they compute or that wait for them; more are refused"),
    ("jobs_of_caller_max", trials.jobs_of_caller_max, "the same of one caller"),
    ("answer_s_max", trials.answer_s_max, "such a process that says nothing for so long is ended"),
    ("fetched_bytes_max", trials.fetched_bytes_max, "of executions' values, for one such request"),
    ("MOVES_MAX", recording_rows.MOVES_MAX, "of one recording; then its execution goes on unrecorded"),
    (
        "computations_max",
        replays.computations_max,
        "moments, origins and forks that the leader computes at once",
    ),
    ("waiting_max", replays.waiting_max, "requests that wait for their turn at that; more are refused"),
    ("turn_s_max", replays.turn_s_max, "for such a turn; then the request is refused"),
    (
        "job_s_max",
        replays.job_s_max,
        "for one of them, beside computing its executions from their recordings",
    ),
    (
        "timelines_s_max",
        replays.timelines_s_max,
        "for that; it goes on when the request is told to come back",
    ),
    ("memory_bytes_max", replays.memory_bytes_max, "address space of a process that computes moments"),
    (
        "timelines_max",
        replays.timelines_max,
        "executions that it keeps computed; then the one used longest ago goes",
    ),
    ("timeline_bytes_max", replays.timeline_bytes_max, "of their recordings; likewise"),
    ("fetched_bytes_max", replays.fetched_bytes_max, "of big values, for one request about a moment"),
    ("answer_bytes_max", replays.answer_bytes_max, "of its answer"),
    (
        "replay_s_max",
        replaying.replay_s_max,
        "`replay`: for one execution, unless `--timeout` says otherwise",
    ),
    ("start_s_max", replaying.start_s_max, "for the start of one of its processes, with the user's modules"),
    ("memory_bytes_max", replaying.memory_bytes_max, "that such a process can write to; then the step fails"),
    ("ahead_max", replaying.ahead_max, "executions that it begins while an earlier one has not ended"),
    (
        "tasks_beyond_max",
        scene.tasks_beyond_max,
        "of a replay, beyond twice the recorded moves; then it ends",
    ),
    ("bytes_beyond_max", scene.bytes_beyond_max, "of its results, beyond twice the recorded ones; likewise"),
    ("depth_max", replay_of_one.depth_max, "levels of its children; likewise"),
    ("differences_max", replay_findings.differences_max, "that its verdict lists; the others are counted"),
    ("editions_max", editions.editions_max, "definitions that its process keeps compiled"),
    ("fields_max", differing.fields_max, "places that a replay tells of two values that differ"),
    ("fields_counted_max", differing.fields_counted_max, "further ones that it counts"),
    ("field_chars_max", differing.field_chars_max, "of each side of such a place, about; the rest is cut"),
    ("busy_s_max", taking.busy_s_max, "that it waits for a cluster that answers 429; then it ends"),
    ("breakpoints_max", breakpoints.breakpoints_max, "of a tenant: 409"),
    ("breakpoint_s_max", breakpoints.breakpoint_s_max, "from the making of a breakpoint to its end"),
    ("held_executions_max", breakpoints.held_executions_max, "the highest `most` of a breakpoint: 422"),
    ("held_rounds_max", breakpoints.held_rounds_max, "that it holds of one execution; further ones pass"),
    ("condition_chars_max", condition_chars_max, "of its condition: 422"),
    ("condition_work_max", condition_work_max, "elements that this goes through; above, it holds nothing"),
    ("lent_bytes_max", lent_bytes_max, "of results that only conditions read; above, they are missing"),
    ("message_bytes_max", dap.message_bytes_max, "`dap`: of a message of the editor; a bigger one ends it"),
    ("stops_max", stops.stops_max, "steps that it goes through in one replay; more are refused"),
    ("lease_s_max", leases.lease_s_max, "that a breakpoint of its `attach` outlives the editor"),
    ("bundle_bytes_max", bundle_job.bundle_bytes_max, "of the ZIP of a bundle that is exported: 413"),
    ("opened_bytes_max", bundle_making.opened_bytes_max, "of the big values of one execution in it: 413"),
    ("executions_max", bundle_making.executions_max, "in it; further children are left out"),
    ("sources_bytes_max", bundle_making.sources_bytes_max, "of its records and recordings; likewise"),
    ("left_out_max", bundle_making.left_out_max, "children that it names as left out"),
    ("log_lines_max", bundles.log_lines_max, "of steps in it; it has the last ones"),
    ("log_bytes_max", bundles.log_bytes_max, "of these; likewise"),
    ("names_max", value_names.names_max, "values that are named for it: 400"),
    ("name_chars_max", value_names.name_chars_max, "of such a name: 400"),
    ("file_bytes_max", bundle_files.file_bytes_max, "of the file of a bundle; a bigger one is not opened"),
    (
        "unpacked_bytes_max",
        bundle_files.unpacked_bytes_max,
        "of its JSON; then it is neither made nor opened",
    ),
    ("files_max", bundle_files.files_max, "in its ZIP, two for each execution; likewise"),
    ("parsed_bytes_max", bundle_files.parsed_bytes_max, "that its JSON takes in memory; likewise"),
    ("events_max", bundle_files.events_max, "times that its histories name a step; likewise"),
    ("rounds_max", bundle_files.rounds_max, "of all its loops; likewise"),
    (
        "open_tasks_max",
        bundle_files.open_tasks_max,
        "tasks of the rounds that one loop begins at once; likewise",
    ),
    ("timelines_s_max", bundle_files.timelines_s_max, "processor time for computing a bundle's executions"),
    ("plans_max", bundle_reading.plans_max, "definitions of bundles that a process keeps compiled"),
    ("recipients_max", bundle_seals.recipients_max, "keys that a bundle is sealed for"),
    ("expression_chars_max", moments.expression_chars_max, "of an expression at a moment"),
    ("path_depth_max", moments.path_depth_max, "loops in each other, in the `path` of a moment"),
    ("SHOWN_PARTS_MAX", sight.SHOWN_PARTS_MAX, "fields and elements of a value that is computed at a moment"),
    ("SHOWN_BYTES_MAX", sight.SHOWN_BYTES_MAX, "of all such values of one answer"),
    ("CHANGED_MAX", differences.CHANGED_MAX, "changes that a moment lists; then `changed_more`"),
    ("ROUNDS_MAX", moment.ROUNDS_MAX, "rounds that a moment lists; `rounds_total` counts all"),
    ("GOT_MAX", step_values.GOT_MAX, "values that a moment lists of what a step got"),
    ("LINES_MAX", tree.LINES_MAX, "of the origin of a value; a line that is cut short has `more`"),
    ("DEPTH_MAX", tree.DEPTH_MAX, "levels of these lines"),
    ("PASSES_MAX", tree.PASSES_MAX, "results that an origin goes through"),
    ("EXECUTIONS_MAX", clues.EXECUTIONS_MAX, "that an origin looks into"),
    ("forecast_items_max", forecast.forecast_items_max, "of each list of a fork's dry run; `counts` has all"),
    ("document_bytes_max", graphql.document_bytes_max, "of a document of GraphQL"),
    ("tokens_max", graphql.tokens_max, "of a document of GraphQL"),
    ("depth_max", graphql.depth_max, "levels of a document of GraphQL"),
    ("aliases_max", graphql.aliases_max, "of a document of GraphQL"),
    ("fields_max", graphql.fields_max, "of a document of GraphQL, with its fragments written out"),
    ("mutations_max", graphql.mutations_max, "of a document of GraphQL"),
    ("cost_max", graphql.cost_max, "objects that a query of GraphQL may read"),
    ("COMPUTED_COST", graphql.COMPUTED_COST, "of these, for each field that is computed from a recording"),
    ("variables_bytes_max", graphql.variables_bytes_max, "of its variables, each as often as it is used"),
    ("subscription_bytes_max", graphql.subscription_bytes_max, "of the variables of a subscription"),
    (
        "address_bytes_max",
        graphql.address_bytes_max,
        "of a field's arguments that its route has in its address",
    ),
    ("asked_bytes_max", graphql.asked_bytes_max, "of the arguments of all fields of one level"),
    ("query_s_max", graphql.query_s_max, "for a query of GraphQL, beside what it asks to wait"),
    ("reads_max", graphql.reads_max, "operations of the API that one query asks for"),
    ("read_bytes_max", graphql.read_bytes_max, "of their answers"),
    ("values_max", graphql.values_max, "of one answer of GraphQL"),
    ("answer_bytes_max", graphql.answer_bytes_max, "of one answer of GraphQL"),
    ("errors_max", graphql.errors_max, "that one answer of GraphQL tells; the rest is counted"),
    ("memory_bytes_max", graphql.memory_bytes_max, "of the process that resolves GraphQL; then it ends"),
    ("jobs_max", resolvers.jobs_max, "requests of GraphQL under way at one node; more are refused"),
    ("jobs_of_caller_max", resolvers.jobs_of_caller_max, "the same of one caller"),
    ("rounds_max", changes.rounds_max, "messages of subscriptions that a node makes at once; others wait"),
    ("feed_bytes_max", feed.feed_bytes_max, "of the last changes on each voter; then the oldest go"),
    ("socket_message_bytes_max", sockets.socket_message_bytes_max, "of what a client sends on a websocket"),
    ("socket_operations_max", sockets.socket_operations_max, "of one websocket at once"),
    ("strangers_max", sockets.strangers_max, "websockets of a node's API that have not logged in yet"),
    ("documents_max", documents.documents_max, "trusted documents of a tenant"),
    ("documents_bytes_max", documents.documents_bytes_max, "of their texts"),
    ("catalogues_max", catalogues.catalogues_max, "of the cluster, and of each tenant"),
    ("all_catalogues_max", catalogues.all_catalogues_max, "of all of them together"),
    ("templates_max", index.templates_max, "of one catalogue"),
    ("files_max", index.files_max, "of one catalogue"),
    ("catalogue_bytes_max", index.catalogue_bytes_max, "of the files of its templates"),
    ("wheels_max", index.wheels_max, "files under its `packages/`"),
    ("wheels_bytes_max", index.wheels_bytes_max, "of these together"),
    (
        "template_bytes_max",
        packed.template_bytes_max,
        "of the files of one template; a bigger one is left out",
    ),
    ("FILE_BYTES_MAX", template.FILE_BYTES_MAX, "of one file of a template"),
    ("part_bytes_max", gallery.part_bytes_max, "of one part of a folder that is sent as a catalogue"),
    ("pack_bytes_max", over_git.pack_bytes_max, "of a catalogue's commit, as Git sends it"),
    ("unpacked_bytes_max", over_git.unpacked_bytes_max, "of that commit, unpacked"),
    ("fetch_s_max", renewing.fetch_s_max, "to fetch and check a catalogue"),
    ("fetches_max", renewing.fetches_max, "catalogues that a node fetches at once"),
    (
        "waiting_of_owner_max",
        renewing.waiting_of_owner_max,
        "fetches of one tenant at a node; one of them runs",
    ),
    ("waiting_max", renewing.waiting_max, "fetches that run or wait at a node; more are refused"),
    (
        "opened_bytes_max",
        stored.opened_bytes_max,
        "of the cards of catalogues in a node's memory; then those used longest ago go",
    ),
    (
        "query_chars_max",
        gallery.query_chars_max,
        "of the words of a search for templates, and of each filter",
    ),
    ("PARAMETERS_MAX", parameters.PARAMETERS_MAX, "of a template"),
    ("PLACES_MAX", parameters.PLACES_MAX, "of one parameter"),
    ("ANSWERS_BYTES_MAX", parameters.ANSWERS_BYTES_MAX, "of the answers to a template"),
    (
        "job_s_max",
        filling.job_s_max,
        "to check answers, merge, and run the samples of an update, for one request",
    ),
    ("jobs_max", filling.jobs_max, "such requests at one node; more are refused"),
    ("jobs_of_caller_max", filling.jobs_of_caller_max, "the same of one caller"),
    (
        "searched_texts_max",
        publishing.searched_texts_max,
        "in which one request looks for the tenant's secrets",
    ),
    ("searched_chars_max", finding.searched_chars_max, "of these texts together"),
    ("searches_max", finding.searches_max, "such requests at one node; more are refused"),
    ("trial_s_max", local_trials.trial_s_max, "of a trial on a sample without a node"),
    ("differences_max", verdicts.differences_max, "that the verdict of a trial on a sample lists"),
    ("steps_told_max", verdicts.steps_told_max, "runs of steps that it lists; `steps_total` counts all"),
    ("value_bytes_max", verdicts.value_bytes_max, "of one step's value there; a bigger one is left out"),
    ("values_bytes_max", verdicts.values_bytes_max, "of all these values; further ones are left out"),
    ("SOURCE_BYTES_MAX", report.SOURCE_BYTES_MAX, "of a file to import"),
    ("WORKFLOWS_MAX", building.WORKFLOWS_MAX, "that one import gives"),
    ("STEPS_IN_ALL_MAX", building.STEPS_IN_ALL_MAX, "of these together"),
    ("import_s_max", imports.import_s_max, "of an import at a node"),
    ("processes_max", imports.processes_max, "imports that a node runs at once"),
    ("imports_max", imports.imports_max, "that run or wait; more are refused"),
    ("imports_of_caller_max", imports.imports_of_caller_max, "the same of one caller"),
    ("KEPT_MAX", snapshots.KEPT_MAX, "snapshots kept"),
    ("WINDOW_CHUNKS", calls.WINDOW_CHUNKS, "chunks under way in one stream between nodes"),
    ("SERVED_MAX", calls.SERVED_MAX, "calls of other nodes carried out at once; more are refused"),
    ("LINK_WAIT_S", calls.LINK_WAIT_S, "a call waits so long for its link"),
    (
        "DOOR_PATIENCE_S",
        door.DOOR_PATIENCE_S,
        "a node that has just started waits so long for a leader's word, then lets in whom its own list knows",
    ),
    ("TRY_TIMEOUT_S", asking.TRY_TIMEOUT_S, "one attempt at a leader of a membership call"),
    ("FACTS_AGE_MAX_S", facts.FACTS_AGE_MAX_S, "what a node told of itself is believed so long"),
    ("FACTS_MAX", facts.FACTS_MAX, "nodes whose facts are kept"),
    (
        "CLOCK_AGE_MAX_S",
        voters_clocks.CLOCK_AGE_MAX_S,
        "so long the clock of a voter that is away counts for what `until` goes by",
    ),
    (
        "CLOCKS_WAIT_S",
        voters_clocks.CLOCKS_WAIT_S,
        "a new leader waits so long for the clocks of a majority, then goes by those that it knows",
    ),
    ("predicting.attempts_max", step_times.attempts_max, "last attempts that tell the times of a step"),
    (
        "predicting.groups_max",
        step_times.groups_max,
        "types, steps and classes of input size of a workflow that have times; classes are left out first",
    ),
    ("predicting.runs_read_max", courses.runs_read_max, "last executions that tell an expected end"),
    ("predicting.runs_max", courses.runs_max, "of these in the sample that the leader holds"),
    ("predicting.visits_max", courses.visits_max, "steps of all executions in that sample"),
    (
        "predicting.steps_told_max",
        courses.steps_told_max,
        "steps of a workflow in it, those that take the most time; in others the age tells the end",
    ),
    ("predicting.open_steps_max", time_left.open_steps_max, "open steps of an execution that tell its end"),
    ("JOINING_S", lens.JOINING_S, "a node that was admitted and has not reported is `joining` so long"),
    ("ACTIONS_PER_LOOK_MAX", steering.ACTIONS_PER_LOOK_MAX, "changes of voters in one look of the autopilot"),
    ("STEPS_MAX", placing.STEPS_MAX, "changes of voters that the autopilot looks ahead, with regions"),
    ("regions_max", regions_max, "of a cluster; a node that names one more is refused"),
    ("region_name_chars_max", region_name_chars_max, "of `--region` and `--home`"),
    ("drill_s_min", region_rows.drill_s_min, "the shortest drill of a region"),
    ("drill_s_max", region_rows.drill_s_max, "the longest"),
    ("drills_kept_max", region_rows.drills_kept_max, "reports of drills; the oldest is forgotten"),
    ("drill.prepare_s_max", drills.prepare_s_max, "for the writes in its region; then it is called off"),
    (
        "drill.hold_s_max",
        drills.hold_s_max,
        "all writes wait for those that run, before it changes the leader",
    ),
    ("drill.return_s_max", drills.return_s_max, "for its nodes to be up again; then it ends, and names them"),
    ("drill.PATIENCE_S", drill_words.PATIENCE_S, "a silent node that no leader tells to go on speaks again"),
    (
        "drill.ELECTION_PATIENCE_S",
        drill_words.ELECTION_PATIENCE_S,
        "the same while the next leader is elected",
    ),
    ("drill.tasks_told_max", drill_words.tasks_told_max, "tasks that a silent node names; more are counted"),
    ("drill.word_bytes_max", silence.word_bytes_max, "of a word to a silent node, and of its answer"),
    ("CERTIFICATE_DAYS", authority.CERTIFICATE_DAYS, "life of a node's certificate, in days"),
    ("AUTHORITY_DAYS", authority.AUTHORITY_DAYS, "life of the cluster's CA, in days"),
    (
        "GOSSIP_PATIENCE_S",
        rotating.GOSSIP_PATIENCE_S,
        "a new gossip key waits so long for a node that does not take it",
    ),
    ("REMOVED_MAX", trust_wire.REMOVED_MAX, "removed nodes that workers are told of, the newest"),
)


def settings() -> dict[str, set[str]]:
    """Setting -> the defaults that it has, as the tables write them; a name may be in several tables."""
    found: dict[str, set[str]] = {}
    for table in CLASSES:
        for name, default, _ in rows(table):
            found.setdefault(name.rpartition(".")[2], set()).add(default)
    for name, value, _ in CONSTANTS:
        found.setdefault(name, set()).add(written(name, value))
    return found


def rows(table: str) -> Iterator[tuple[str, str, str]]:
    """Name, default, meaning of each setting of a table; `links.raft.frame_bytes_max` for what is in a group."""
    yield from _rows_of(CLASSES[table](data_dir=Path()) if table == "node" else CLASSES[table](), "")


def _rows_of(settings: Any, prefix: str) -> Iterator[tuple[str, str, str]]:
    meanings = _meanings(type(settings))
    for name, default in _defaults(settings):
        if default is None or isinstance(default, bool | int | float | str | tuple | dict | Enum):
            yield prefix + name, written(name, default), meanings.get(name, "")
        elif type(default) not in CLASSES.values() and type(default) is not LanguageSettings:
            yield from _rows_of(default, f"{prefix}{name}.")


def grouped(cls: type) -> set[type]:
    """`cls` and the groups of settings in it that have no table of their own."""
    found = {cls}
    if cls is not NodeSettings:
        for _, default in _defaults(cls()):
            if isinstance(default, msgspec.Struct) and type(default) not in CLASSES.values():
                found |= grouped(type(default)) if type(default) is not ClassLimits else {ClassLimits}
    return found


def _defaults(settings: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(settings, msgspec.Struct):
        names = [info.name for info in msgspec.structs.fields(settings)]
    else:
        names = [
            item.name for item in dataclasses.fields(settings) if item.name not in ("data_dir", "command")
        ]
    for name in names:
        yield name, "one per CPU" if name == "slots" else getattr(settings, name)


def _meanings(cls: type) -> dict[str, str]:
    """What is written beside each field: a docstring under it, or a comment on its line."""
    lines = inspect.getsource(cls)
    comments = {
        token.start[0]: token.string.lstrip("# ")
        for token in tokenize.generate_tokens(io.StringIO(lines).readline)
        if token.type == tokenize.COMMENT
    }
    (tree,) = ast.parse(lines).body
    assert isinstance(tree, ast.ClassDef)
    found: dict[str, str] = {}
    for here, below in zip(tree.body, [*tree.body[1:], None], strict=True):
        if not isinstance(here, ast.AnnAssign) or not isinstance(here.target, ast.Name):
            continue
        span = range(here.lineno, (here.end_lineno or here.lineno) + 1)
        text = next((comments[line] for line in span if line in comments), "")
        if (
            isinstance(below, ast.Expr)
            and isinstance(below.value, ast.Constant)
            and isinstance(below.value.value, str)
        ):
            text = below.value.value
        found[here.target.id] = " ".join(text.split()).rstrip(".")
    return found


def written(name: str, value: Any) -> str:
    """A default as people write it: `32 MiB`, `5 min`, `200,000`."""
    if value is None or value in ((), "", {}):
        return "none"
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, int | float):
        if "bytes_per_s" in name:
            return written("bytes", value) + " per s"
        if "bytes" in name.lower():
            return _in_units(value, ((1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")), "bytes")
        if name.lower().endswith(("_s", "_s_max")) and "per_s" not in name:
            return _in_units(value, ((86_400, "d"), (3_600, "h"), (60, "min")), "s")
        return f"{value:,}" if value == int(value) and name != "port" else f"{value:g}"
    return str(value)


def _in_units(value: float, units: tuple[tuple[int, str], ...], least: str) -> str:
    for size, unit in units:
        if value >= size and value % size == 0:
            return f"{value / size:,.0f} {unit}"
    return f"{value:,.0f} {least}" if value == int(value) else f"{value:g} {least}"


def table(name: str) -> str:
    """One table of the document."""
    if name == "constants":
        lines = ["| constant | value | |", "| --- | --- | --- |"]
        lines += [f"| `{label}` | {written(label, value)} | {about} |" for label, value, about in CONSTANTS]
        return "\n".join(lines) + "\n"
    listed = list(rows(name))
    knobs = [KNOBS.get(f"{name}.{setting}", "") for setting, _, _ in listed]
    with_knobs = any(knobs)
    lines = ["| setting | default | option | |" if with_knobs else "| setting | default | |"]
    lines.append("| --- | --- | --- | --- |" if with_knobs else "| --- | --- | --- |")
    for (setting, default, meaning), knob in zip(listed, knobs, strict=True):
        option = f" {f'`{knob}`' if knob else '–'} |" if with_knobs else ""
        lines.append(f"| `{setting}` | {default} |{option} {meaning.replace('|', '/')} |")
    return "\n".join(lines) + "\n"


def renewed(text: str) -> str:
    """The document with every table as it is now."""
    return _REGION.sub(lambda region: region[1] + table(region[2]) + region[3], text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
