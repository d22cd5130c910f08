"""The constants that the limits reference (docs/reference/limits) lists, with their descriptions.

To document a constant, add it to a table below and run `python -m tests.unit.docs.limits`. A new table also needs a
`<!-- limits: TABLE -->` region on a page.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Final

# Table -> module that defines the constant -> name shown in the table -> description.
_DESCRIPTIONS: Final[Mapping[str, Mapping[str, Mapping[str, str]]]] = {
    "startup": {
        "node.process.peer": {
            "READY_WAIT_S": "Time that `start` waits for a leader before it continues in the background",
            "STEP_DOWN_S": "Timeout for transferring leadership at shutdown",
            "REPORTS_S": "Timeout for delivering the last task reports at shutdown",
            "GOSSIP_LEAVE_S": "Timeout for announcing a shutdown over gossip",
        },
        "node.supervisor": {
            "RESTART_S": "First delay before a failed service or partition is restarted; it then doubles",
            "RESTART_S_MAX": "Longest delay before such a restart",
            "STABLE_S": "Time without an error after which a service no longer counts as failing",
        },
        "node.identity.join_client": {"ADVICE_S": "Time after which a node that is not ready explains why"},
        "node.clocks": {
            "RECHECK_S": "Longest delay in noticing an expired deadline after the machine wakes from sleep"
        },
    },
    "workflow_functions": {
        "thaiyyal.workflows.guards": {
            "busy_s_max": "CPU time of a function between two events; it then fails with `function_stuck`",
            "blocked_s_max": "Time for which a function blocks between two events; it then fails in the same way",
        },
        "thaiyyal.workflows.turns": {
            "sessions_max": "Suspended functions in one step process; the longest idle one is discarded",
            "session_idle_s": "Idle time after which a suspended function is discarded; it is replayed when needed",
        },
        "thaiyyal.workflows.tasks.activity": {
            "cut_offs_max": "Source lines at which unfinished tasks are reported when a function ends or restarts"
        },
        "thaiyyal.workflows.definition": {
            "source_chars_max": "Length of the source files that a workflow version shows; further files are omitted"
        },
    },
    "replica_reads": {
        "node.cluster.rpc.leader_progress": {
            "running_reported_max": "Running attempts reported to a replica; with more, the leader serves their status",
            "etas_requested_max": "Most recently read executions whose ETA a replica tracks",
        },
        "node.features.regions.local_reads.router": {
            "changes_tracked_max": "Recently changed objects that a node tracks, to avoid stale reads of them"
        },
    },
    "partitions": {
        "node.features.regions.local_reads.topology": {
            "locations_max": "Nodes whose region a node remembers",
            "failover_urls_max": "URLs of another region that a partitioned node lists in its errors",
        },
    },
    "region_count": {
        "node.language.policies.regions": {
            "regions_max": "Regions per cluster; a node that would add another is rejected",
            "region_name_chars_max": "Length of a region name in `--region` and `--home`",
        },
    },
    "region_traffic": {
        "node.features.regions.payloads.relay": {
            "relayed_max": "Payload chunks that a node fetches for its region at once; others wait"
        },
        "node.features.regions.latency": {
            "distances.FETCH_TIMEOUT_S": "Timeout for another region to report its round-trip times",
            "round_trip_s_max": "Longest round-trip time that is accepted in such a report",
        },
        "node.features.regions.scheduling.leases": {
            "LEASE_EXTENSION_S": "Time added to worker leases and leader takeover in a multi-region cluster"
        },
        "node.worker.agent": {
            "lease_extension_s_max": "Longest lease extension that a worker accepts from a leader"
        },
        "gossip.distance": {"regions_max": "Regions whose round-trip time gossip remembers"},
    },
    "drills": {
        "node.features.regions.rows": {
            "drill_s_min": "Shortest drill",
            "drill_s_max": "Longest drill",
            "drills_kept_max": "Drill reports retained; the oldest is deleted first",
        },
        "node.features.regions.drills.phases": {
            "drill.prepare_s_max": "Wait for the region's nodes and running writes before a drill is cancelled",
            "drill.hold_s_max": "Longest cluster-wide pause of write steps before a drill changes the leader",
            "drill.return_s_max": "Wait for the region's nodes to return before a drill ends without them",
        },
        "node.features.regions.drills.protocol": {
            "drill.LEASE_S": "Time without a message from the leader after which a node ends its isolation",
            "drill.ELECTION_LEASE_S": "Replaces `drill.LEASE_S` while a new leader is elected",
            "drill.tasks_told_max": "Tasks that an isolated node lists in its report; the rest are counted",
        },
        "node.features.regions.drills.simulated_partition": {
            "drill.drill_message_bytes_max": "Size of a control message to an isolated node, and of its response"
        },
    },
    "logins": {
        "node.features.access.sso.api": {
            "LOGINS_PER_S_MAX": "Login and login renewal requests per second from one IP address"
        },
        "node.api.auth.oidc_client": {
            "CALLS_MAX": "Concurrent requests to the OIDC issuer; more are rejected"
        },
    },
    "sessions": {
        "node.features.access.sessions.state": {
            "IDLE_S": "Time without user activity after which a session ends",
            "LIFETIME_S": "Time after the login at which a session ends",
            "sessions_per_token_max": "Sessions of one credential; a further login ends the longest idle one",
            "sessions_max": "Sessions of the cluster; more are rejected",
            "revoked_jwts_max": "Revoked JWTs that have not expired yet; more revocations are rejected",
        },
    },
    "access_rules": {
        "node.authorization.policies": {
            "rules_max": "Rules in a rule set",
            "rules_bytes_max": "Size of a rule set's text",
            "rule_parts_max": "Operators and brackets in one rule; a list counts as one",
        },
        "node.authorization.step_validation": {
            "rule_ports_max": "Ports that a rule set names for steps",
            "rule_addresses_max": "IP addresses that a rule set permits for steps",
            "rule_folders_max": "Folders that a rule set names for steps",
        },
    },
    "identity_rate": {
        "node.features.access.workload_identity.signer": {
            "names_per_s_max": "Tokens and certificates issued to one attempt per second"
        },
    },
    "egress_log": {
        "node.features.access.egress_log.state": {
            "step_resources_max": "Entries per step and action, counted separately for allowed and denied",
            "workflow_resources_max": "Entries per workflow; the step with the most loses entries first",
            "tenant_resources_max": "Entries per tenant; the workflow with the most loses entries first",
            "resources_max": "Entries per cluster; the tenant with the most loses entries first",
        },
    },
    "linked_secrets": {
        "node.worker.broker.secret_stores": {"stores_max": "External secret stores configured on a node"},
        "node.features.secrets.locations": {
            "place_chars_max": "Length of a linked secret's location (`STORE:PATH#FIELD`)"
        },
        "node.features.secrets.store": {"fields_max": "Fields in one linked secret, including nested fields"},
        "node.features.secrets.fetcher": {
            "reads_max": "Concurrent reads from one node to one store; others wait",
            "remembered_max": "Secrets without a lease that a node caches; the oldest is evicted first",
        },
        "node.worker.scheduling.pending_secrets": {
            "waiting_max": "Tasks per node that can wait for a secret without using the node's capacity",
            "extra_runners_max": "Extra runners that a node starts while steps are waiting for secrets",
        },
    },
    "approvals": {
        "node.language.v2.steps.approval_forms": {
            "form_fields_max": "Fields in an approval form",
            "shown_max": "Values that an approval displays (`show`)",
        },
        "node.coordinator.run.approvals.approval_requests": {
            "reminders_max": "Reminders per approval; it then continues to wait without reminders",
            "talk_max": "Delegations, requests for information and replies per approval",
            "closed_max": "Most recent closed approvals that an execution retains",
        },
    },
    "change_requests": {
        "node.api.change_requests.capture": {
            "CAPTURED_BYTES_MAX": "Size of the request body in a change request"
        },
        "node.features.approvals.change_requests.queries": {
            "ROLES_ASKED_MAX": "Pending just-in-time access requests per user"
        },
    },
    "sql": {
        "node.features.analytics.limits": {
            "query_s_max": "Run time of a query",
            "query_memory_bytes_max": "Memory of a query's process",
            "query_disk_bytes_max": "Temporary disk space that a query uses for sorting and grouping",
            "query_chars_max": "Length of a query's SQL text",
            "answer_rows_max": "Rows in a query result",
            "queries_of_tenant_max": "Concurrent queries per tenant on one node; others wait",
            "queries_max": "Concurrent queries of all tenants on one node",
        },
    },
    "analytics_objects": {
        "node.features.analytics.slos.state": {"goals_max": "SLOs per tenant"},
        "node.features.analytics.saved_queries.state": {
            "saved_queries_max": "Saved queries per tenant",
            "dashboards_max": "Dashboards per tenant",
        },
    },
    "event_logs": {
        "node.features.analytics.exchange.limits": {
            "export_bytes_max": "Size of an analytics export",
            "upload_bytes_max": "Upload size of an imported event log",
            "logs_of_tenant_max": "Imported event logs per tenant",
        },
    },
    "suggestions": {
        "node.features.optimizer.rows": {
            "entries_of_workflow_max": "Suggestions, decisions and outcomes per workflow; old outcomes go first",
            "entries_max": "Suggestions, decisions and outcomes per cluster; the largest tenant's go first",
            "suggestion_bytes_max": "Size of one suggestion with its evidence; a larger one is discarded",
            "suggested_bytes_of_workflow_max": "Size of a workflow's open suggestions; the newest are omitted",
            "suggested_bytes_max": "Size of all open suggestions; the largest tenant's are deleted first",
            "tried_at_once_max": "Suggestions that one request can test",
        },
        "node.features.optimizer.experiments.analytics_queries": {
            "compared_executions_max": "Executions per version that are sampled to evaluate a tested suggestion"
        },
        "node.features.optimizer.experiments.delegation": {
            "absent_s_max": "Time for which automatic optimization acts for an SSO, certificate or anonymous login"
        },
    },
    "suggestion_analysis": {
        "node.features.optimizer.manager": {
            "looks_waiting_max": "Workflows per tenant that wait for a requested analysis; more get 429"
        },
        "node.features.optimizer.queries": {
            "look_s_max": "Time that a request waits for an analysis; it then gets 503"
        },
        "node.features.optimizer.analytics_queries": {
            "rule_s_max": "Run time of one rule; suggestions found until then are used",
            "other_versions_max": "Other versions of a workflow whose history is used for identical steps",
        },
        "node.features.optimizer.rule_runner": {
            "attempts_looked_at_max": "Most recent attempts of a workflow that one rule examines",
            "found_by_rule_max": "Suggestions from one rule in one analysis",
        },
        "node.features.optimizer.rules.rule": {
            "steps_looked_at_max": "Steps that one rule examines, starting with the most time-consuming"
        },
        "node.features.optimizer.rules.concurrency": {
            "limits_looked_at_max": "Loops and concurrency limits that the `concurrency` rule examines"
        },
        "node.features.optimizer.node_offers": {
            "offers_max": "Distinct node configurations; with more, no placement or larger size is suggested"
        },
        "node.features.optimizer.rules._graph": {
            "steps_reshaped_max": "Steps in a workflow that gets `order`, `cache` and `batch` suggestions"
        },
        "node.features.optimizer.rules.order": {
            "lanes_max": "Parallel branches that one `order` suggestion creates"
        },
        "node.features.optimizer.rules.placement": {
            "classes_compared_max": "Node classes that can run a step; with more, it gets no placement suggestion"
        },
    },
    "simulations": {
        "node.features.optimizer.simulation.messages": {
            "replayed_executions_max": "Most recent executions that are simulated",
            "replayed_attempts_max": "Attempts that are simulated; fewer at a higher rate or above 10 workers",
            "replayed_steps_max": "Steps and edges that one simulation visits, including skipped ones",
            "attempts_beside_max": "Attempts of other workloads; with more, fewer executions are simulated",
            "paper_workers_max": "Simulated workers",
            "paper_slots_max": "Slots per simulated worker",
            "paper_rate_max": "Highest multiple of the recorded arrival rate; the lowest is its reciprocal",
        },
    },
    "prediction_history": {
        "node.features.optimizer.estimates.service": {
            "usual_days_max": "Days of ended executions from which typical durations are computed"
        },
        "node.features.optimizer.estimates.analytics_queries": {
            "usual_rows_max": "Attempts that are read per workflow"
        },
        "node.coordinator.prediction.step_stats": {
            "predicting.attempts_max": "Most recent attempts from which a step's duration is predicted",
            "predicting.groups_max": "Step types, steps and input size classes with statistics, per workflow",
        },
        "node.coordinator.prediction.run_sample": {
            "predicting.runs_read_max": "Most recent executions from which an ETA is predicted",
            "predicting.runs_max": "Executions per workflow in the sample that the leader stores",
            "predicting.visits_max": "Total steps of all executions in a workflow's sample",
            "predicting.sampled_steps_max": "Most time-consuming steps of a workflow that its sample tracks",
        },
        "node.features.optimizer.estimates.remaining_time": {
            "predicting.open_steps_max": "Unfinished steps of an execution that are used for its ETA"
        },
    },
    "prediction_leader": {
        "node.coordinator.leader.reads.duration_cache": {
            "usual_workflows_max": "Workflow versions whose typical durations the leader caches",
            "usual_bytes_max": "Size of the cached durations; the least recently used are evicted",
            "usual_wanted_max": "Workflow versions that wait for their durations to be computed",
        },
        "node.features.optimizer.estimates.eta": {
            "expectations_per_s_max": "ETAs that the leader computes per second",
            "expectations_at_once_max": "Burst of ETAs that the leader computes; further responses have no ETA",
            "expected_tasks_max": "Running tasks on a draining node; with more, the drain has no ETA",
        },
        "node.features.cost.budgets.running_executions": {
            "etas_per_response_max": "Executions whose ETA is computed for one response about budgets"
        },
    },
    "resources": {
        "node.language.policies.resources": {
            "names_max": "Custom resources that one step requests or one node offers"
        },
        "node.coordinator.oversized_steps": {
            "warnings_max": "Warnings per workflow about steps that are too large for every node"
        },
    },
    "metering": {
        "thaiyyal.contract.meters": {
            "meters_max": "Meter names that one attempt passes to `ctx.meter`; with more, the step fails",
            "amount_max": "Total of one meter in one attempt",
        },
        "node.coordinator.state.cost.usage": {
            "NAMES_MAX": "Distinct meters, and distinct node classes, per workflow and day"
        },
        "node.coordinator.state.cost.node_time": {
            "COUNT_EVERY_S": "Interval at which node uptime is recorded",
            "SPAN_S_MAX": "Longest gap between uptime records that is charged; the rest counts as downtime",
        },
    },
    "prices": {
        "node.features.cost.prices.parser": {
            "price_rows_max": "Rows in the price list, for nodes and meters together",
            "labels_max": "Labels in one row of the price list",
            "price_max": "Highest price in one row",
            "prices_bytes_max": "Size of the price list",
        },
    },
    "cost_reports": {
        "node.features.cost.budgets.state": {"budgets_max": "Budgets per cluster; more are rejected"},
        "node.features.cost.budgets.monitor": {
            "RELEASES_PER_COMMAND": "Executions waiting for a budget that one Raft command releases"
        },
        "node.features.cost.report.queries": {
            "cost_lines_max": "Lines per day of an export, and amounts in a report by step, tag or execution",
            "unpriced_max": "Nodes, node classes and meters without a price that a report lists, each",
        },
        "node.features.cost.sizes.queries": {
            "steps_max": "Steps that `cost sizes` lists; the rest are counted"
        },
    },
    "autoscaling": {
        "node.features.queues.pool_demand": {
            "needs_max": "Groups of tasks with equal requirements that `cluster autoscale --pool` reads, largest first"
        },
        "cli.queues.pool_options": {"pools_max": "Node pools per `cluster autoscale` command"},
    },
    "signatures": {
        "node.features.workflows.registry.queries": {
            "signatures_max": "Signatures of one workflow file in a request"
        },
    },
    "connections": {
        "node.features.integrations.connections.state": {
            "kept_connections_max": "Connections per cluster",
            "tenant_connections_bytes_max": "Total size of a tenant's connections",
            "all_connections_bytes_max": "Total size of all connections in the cluster",
            "allowed_max": "Addresses and folders that are allowed for one connection",
        },
        "node.features.integrations.connections.validation": {
            "connection_bytes_max": "Size of a connection's non-secret fields",
            "credentials_bytes_max": "Total size of a connection's secret fields",
        },
        "node.features.integrations.connections.connection_tester": {
            "test_s_max": "Timeout of a connection test on one node",
            "tests_max": "Concurrent connection tests per tenant",
            "all_tests_max": "Concurrent connection tests of all tenants",
        },
    },
    "packages": {
        "node.features.integrations.packages.state": {
            "packages_max": "Package versions per cluster",
            "package_bytes_max": "Total size of a package version's wheels, for all platforms",
            "wheel_bytes_max": "Size of one wheel",
            "wheels_max": "Wheels per package version",
            "described_bytes_max": "Size of a package version's metadata about its steps and wheels",
        },
        "node.features.integrations.packages.installation": {
            "unpacked_bytes_max": "Unpacked size of the wheels that are added together",
            "unpacked_files_max": "Files in the wheels that are added together",
        },
        "node.features.integrations.packages.folders": {
            "unpack_s_max": "Timeout for unpacking and compiling a package on a node"
        },
    },
    "triggers": {
        "node.features.triggers.message_triggers.rows": {
            "triggers_max": "Message triggers per cluster",
            "partitions_max": "Partitions of all triggers together",
            "partitions_per_trigger_max": "Partitions per trigger; with more, the trigger fails",
        },
        "node.features.triggers.message_triggers.ledger": {
            "orphaned_ids_max": "Unacknowledged message IDs per partition that are remembered after interruptions"
        },
        "thaiyyal.host.wire": {
            "message_values_max": "Values in one message; a larger message is rejected and stored as text"
        },
        "node.features.triggers.message_triggers.dry_run": {
            "dry_runs_max": "Concurrent trigger dry runs per node"
        },
    },
    "heartbeats": {
        "node.worker.messages": {
            "heartbeat_bytes_max": "Size of a heartbeat's details; larger ones are dropped"
        },
        "node.coordinator.leader.workers.heartbeats": {
            "SAVE_INTERVAL_S": "Minimum time between two saved heartbeats of one attempt",
            "SAVE_CHECK_S": "Interval between rounds of saving",
            "save_bytes_max": "Size of the heartbeats that one round saves; the others wait",
        },
    },
    "business_keys": {
        "node.coordinator.run.lifecycle.business_keys": {
            "key_waiters_max": "Executions that wait for one key. Further starts get 429 `overloaded`",
            "batch_bytes_max": "Size of the inputs at which a batch starts early. Payloads do not count",
        },
        "node.language.policies.policy": {"batch_size_max": "Largest `batch.size`"},
        "node.coordinator.leader.admission.start_options": {
            "start_delay_s_max": "Longest time until `start_at`"
        },
    },
    "drafts": {
        "node.features.editor.drafts.api": {
            "draft_bytes_max": "Size of a saved draft, including its undo and redo history"
        },
    },
    "previews": {
        "node.features.editor.test_runs.background": {
            "processes_max": "Processes per node that evaluate expressions for the editor",
            "jobs_max": "Running and queued requests per node; more are rejected",
            "jobs_of_caller_max": "Running and queued requests per caller",
            "answer_s_max": "Time without a response after which a process is stopped",
            "fetched_bytes_max": "Size of the execution values that one request reads",
        },
    },
    "test_runs": {
        "node.features.editor.test_runs.sample_runs.local": {
            "sample_run_s_max": "Run time of a test run on sample data without a node"
        },
        "node.features.editor.test_runs.planning.verdicts": {
            "differences_max": "Differences from the expected result that a test run lists",
            "reported_step_runs_max": "Step runs that a test run lists; `steps_total` counts all",
            "value_bytes_max": "Size of one step's value in the result; a larger value is omitted",
            "values_bytes_max": "Total size of step values in the result; further values are omitted",
        },
    },
    "imports": {
        "node.features.importers.converters.report": {"SOURCE_BYTES_MAX": "Size of a file to import"},
        "node.features.importers.converters.builder": {
            "WORKFLOWS_MAX": "Workflows that one import creates",
            "TOTAL_STEPS_MAX": "Total steps that one import creates",
        },
        "node.features.importers.background": {
            "import_s_max": "Run time of an import on a node",
            "processes_max": "Concurrent imports per node",
            "imports_max": "Running and queued imports per node; more are rejected",
            "imports_of_caller_max": "Running and queued imports per caller",
        },
    },
    "local_variables": {
        "thaiyyal.workflows.inspection": {
            "tasks_max": "Tasks of a workflow function that are shown",
            "frames_max": "Frames shown for one task",
            "items_max": "Variables of a frame, and items of a collection or object",
            "chars_max": "Length of a string",
            "depth_max": "Nesting of a value",
            "parts_max": "Values in one response; further collections show only their type",
        },
        "node.api.shared.function_replays": {
            "replays_max": "Functions that the leader replays at once; others wait",
            "replayed_bytes_max": "Inputs and history of a function that is inspected, forked or migrated",
        },
    },
    "past_states": {
        "node.coordinator.state.store.recording_rows": {
            "MOVES_MAX": "Entries (moves) in one recording; the execution then continues unrecorded"
        },
        "node.features.debugging.time_travel.api": {
            "expression_chars_max": "Length of an expression that is evaluated on a past state",
            "path_depth_max": "Nested loops in the `path` of a request",
        },
        "node.features.debugging.recordings.inspector": {
            "SHOWN_PARTS_MAX": "Fields and elements in one computed value",
            "SHOWN_BYTES_MAX": "Total size of the computed values in one response",
        },
        "node.features.debugging.recordings.changes": {
            "CHANGED_MAX": "Changes listed for one event; `changed_more` indicates that there are more"
        },
        "node.features.debugging.recordings.state_at_event": {
            "ROUNDS_MAX": "Loop iterations listed for one event; `rounds_total` counts all"
        },
        "node.features.debugging.recordings.iteration_results": {
            "iteration_results_max": "Results of loop iterations listed with `iterations=true`, and compared in the "
            "console",
            "iteration_results_bytes_max": "Size of those results, without large values; `total` counts all",
        },
        "node.features.debugging.recordings.step_values": {
            "INPUT_VALUES_MAX": "Input values listed for one step"
        },
        "node.features.debugging.recordings.forks.forecast": {
            "forecast_items_max": "Items in each list of a fork's dry run; `counts` has the totals"
        },
    },
    "lineage": {
        "node.features.debugging.recordings.lineage.tree": {
            "LINES_MAX": "Lines in a lineage response; a truncated line has `more`",
            "DEPTH_MAX": "Nesting depth of a lineage response",
            "PASSES_MAX": "Step results that one request examines",
        },
        "node.features.debugging.recordings.lineage.clues": {
            "EXECUTIONS_MAX": "Executions that one request examines"
        },
    },
    "state_computation": {
        "node.features.debugging.recordings.process.limits": {
            "computations_max": "Concurrent computations of past states, lineage and forks",
            "waiting_max": "Requests that wait for a free process; more are rejected",
            "turn_s_max": "Wait for a free process before a request is rejected",
            "job_s_max": "Run time of one request, excluding the time to recompute its executions",
            "timelines_s_max": "Time to recompute a request's executions, which continues after a 429",
            "memory_bytes_max": "Address space of one process",
            "timelines_max": "Recomputed executions cached per process; the least recently used is evicted",
            "timeline_bytes_max": "Total recording size of the executions that one process caches",
            "fetched_bytes_max": "Size of the large values that one request reads",
            "answer_bytes_max": "Size of one response",
        },
    },
    "breakpoints": {
        "node.features.debugging.breakpoints.table": {
            "breakpoints_max": "Breakpoints per tenant; more get 409",
            "breakpoint_s_max": "Lifetime of a breakpoint, including extensions",
            "held_executions_max": "Highest `most`, the number of executions that a breakpoint pauses at once",
            "held_rounds_max": "Loop iterations that a breakpoint pauses per execution; others continue",
        },
        "node.features.debugging.breakpoints.queries": {
            "condition_chars_max": "Length of a breakpoint's condition; a longer one gets 422"
        },
        "node.language.runtime.breakpoints": {
            "condition_work_max": "Elements and tokens that a condition processes; above it, the step does not pause"
        },
        "node.features.debugging.breakpoints.tasks": {
            "condition_inputs_bytes_max": "Size of the results sent with a task only for conditions; "
            "above it, none are sent"
        },
    },
    "debug_adapter": {
        "cli.debugging.dap.framing": {
            "message_bytes_max": "Size of a message from the IDE; a larger one ends the session"
        },
        "cli.debugging.dap.stops": {"stops_max": "Steps that the IDE can step through in one replay"},
        "cli.debugging.dap.leases": {
            "lease_s_max": "Time for which an `attach` breakpoint outlives its debug session"
        },
    },
    "replays": {
        "node.features.debugging.replay.runners.limits": {
            "replay_s_max": "Run time for one execution and its children, unless `--timeout` is set",
            "start_s_max": "Startup time of a replay process, including the import of your modules",
            "memory_bytes_max": "Writable memory of a replay process; above it, the step fails",
            "ahead_max": "Executions that can start while an earlier one is unfinished",
        },
        "node.features.debugging.replay.context": {
            "tasks_beyond_max": "Tasks allowed in addition to twice the recorded moves",
            "bytes_beyond_max": "Size of results allowed in addition to twice the recorded size",
        },
        "node.features.debugging.replay.replay": {"depth_max": "Nesting depth of child executions"},
        "node.features.debugging.replay.definitions": {
            "editions_max": "Compiled workflow definitions cached per process"
        },
        "cli.debugging.replay.bundle_sources": {
            "busy_s_max": "Time for which `replay` retries while the cluster returns 429"
        },
    },
    "replay_differences": {
        "node.features.debugging.replay.findings": {
            "differences_max": "Differences listed per execution; the rest are counted"
        },
        "node.features.debugging.replay.value_diff": {
            "fields_max": "Differing fields listed for a pair of values",
            "fields_counted_max": "Further differing fields that are counted",
            "field_chars_max": "Approximate length shown of each side of a difference",
        },
    },
    "bundle_export": {
        "node.features.debugging.bundles.format.job": {
            "bundle_bytes_max": "Size of an exported ZIP file; a larger one gets 413"
        },
        "node.features.debugging.bundles.format.builder": {
            "opened_bytes_max": "Size of one execution's large and encrypted values; more gets 413",
            "executions_max": "Executions per bundle; further child executions are omitted",
            "sources_bytes_max": "Size of the stored executions and recordings; further children are omitted",
            "left_out_max": "Omitted child executions that a bundle lists",
        },
        "node.features.debugging.bundles.api": {
            "log_lines_max": "Step log lines per bundle; the most recent are included",
            "log_bytes_max": "Size of the step logs in a bundle",
        },
        "node.features.debugging.bundles.format.value_selectors": {
            "names_max": "Values that an export request selects by name; more get 400",
            "name_chars_max": "Length of a selected value's name; a longer one gets 400",
        },
        "cli.debugging.bundle_encryption": {"recipients_max": "Public keys for which a bundle is encrypted"},
    },
    "bundle_files": {
        "node.features.debugging.bundles.format.file_limits": {
            "file_bytes_max": "Size of a bundle file that can be opened",
            "unpacked_bytes_max": "Unpacked size of all files in a bundle",
            "files_max": "Files and folders in the ZIP file; each execution has two files",
            "parsed_bytes_max": "Estimated memory for a bundle's parsed JSON",
            "events_max": "References to steps in a bundle's execution histories",
            "rounds_max": "Total iterations of all loops in a bundle",
            "open_tasks_max": "Tasks in the iterations that one loop starts at once",
            "timelines_s_max": "CPU time to recompute a bundle's executions",
        },
        "node.features.debugging.bundles.format.reader": {
            "plans_max": "Compiled workflow definitions cached per process"
        },
    },
    "graphql_documents": {
        "node.features.graphql.resolver.limits": {
            "document_bytes_max": "Size of a document",
            "tokens_max": "Lexical tokens in a document",
            "depth_max": "Nesting depth of a document",
            "aliases_max": "Aliases in a document",
            "fields_max": "Fields in a document, with fragments expanded",
            "mutations_max": "Mutations in a document",
            "variables_bytes_max": "Size of the variables, counting each use of a variable",
            "address_bytes_max": "Size of a field's arguments that go into the URL of its API route",
            "asked_bytes_max": "Total size of the arguments of all fields at one nesting level",
        },
        "node.features.graphql.state": {
            "documents_max": "Trusted documents per tenant",
            "documents_bytes_max": "Total size of a tenant's trusted documents",
        },
    },
    "graphql_queries": {
        "node.features.graphql.resolver.limits": {
            "cost_max": "Query cost: the number of objects that a query can read",
            "COMPUTED_COST": "Cost of each field that is computed from a recording",
            "query_s_max": "Run time of a query, excluding the wait requested with `waitS`",
            "reads_max": "Internal API requests per query",
            "read_bytes_max": "Total size of the internal API responses per query",
            "values_max": "Values in one response",
            "answer_bytes_max": "Size of one response",
            "errors_max": "Errors listed in one response; the rest are counted",
            "memory_bytes_max": "Address space of the process that resolves queries",
        },
        "node.features.graphql.background": {
            "jobs_max": "Concurrent requests per node; more are rejected",
            "jobs_of_caller_max": "Concurrent requests per caller",
        },
    },
    "graphql_subscriptions": {
        "node.features.graphql.resolver.limits": {
            "subscription_bytes_max": "Size of a subscription's variables"
        },
        "node.features.graphql.changes": {
            "rounds_max": "Subscription messages that a node builds at once; others wait"
        },
        "node.coordinator.change_feed": {
            "feed_bytes_max": "Memory for recent changes on each voter; the oldest are dropped first"
        },
        "node.features.graphql.sockets": {
            "socket_message_bytes_max": "Size of a WebSocket message from a client",
            "socket_operations_max": "Concurrent operations per WebSocket",
            "strangers_max": "WebSockets per node that have not authenticated yet",
        },
    },
    "templates": {
        "node.features.templates.format.packed": {
            "template_bytes_max": "Total size of a template's files; a larger template is omitted"
        },
        "node.features.templates.format.template": {"FILE_BYTES_MAX": "Size of one file in a template"},
        "node.features.templates.format.parameters": {
            "PARAMETERS_MAX": "Parameters per template",
            "TARGETS_MAX": "Paths in the workflow that one parameter sets",
            "ANSWERS_BYTES_MAX": "Total size of the parameter values in one request",
        },
        "node.features.templates.api": {
            "query_chars_max": "Length of a search query, and of each search filter"
        },
        "node.features.templates.instantiation.job_runner": {
            "job_s_max": "Time per request to validate parameters, merge an update and run its samples",
            "jobs_max": "Running and queued validation or merge requests per node; more are rejected",
            "jobs_of_caller_max": "Running and queued validation or merge requests per caller",
        },
    },
    "catalogues": {
        "node.features.templates.state": {
            "catalogues_max": "Catalogues per tenant, and cluster-wide catalogues",
            "all_catalogues_max": "Total catalogues of the cluster and all tenants",
        },
        "node.features.templates.format.index": {
            "templates_max": "Templates per catalogue",
            "files_max": "Files per catalogue",
            "catalogue_bytes_max": "Total size of a catalogue's template files",
            "wheels_max": "Files in a catalogue's `packages/` folder",
            "wheels_bytes_max": "Total size of a catalogue's `packages/` folder",
        },
        "node.features.templates.storage": {
            "opened_bytes_max": "Size of the catalogue listings cached per node; least recently used go first"
        },
    },
    "catalogue_fetches": {
        "node.features.templates.api": {"part_bytes_max": "Size of one part of an uploaded catalogue folder"},
        "node.features.templates.git_source": {
            "pack_bytes_max": "Download size of a catalogue's Git commit",
            "unpacked_bytes_max": "Unpacked size of a catalogue's Git commit",
        },
        "node.features.templates.catalogue_sync": {
            "fetch_s_max": "Timeout for fetching and validating a catalogue",
            "fetches_max": "Concurrent fetches per node",
            "waiting_of_owner_max": "Running and queued fetches per tenant on a node; one runs at a time",
            "waiting_max": "Running and queued fetches per node; more are rejected",
        },
    },
    "secret_scans": {
        "node.features.templates.publishing.api": {
            "searched_texts_max": "Strings that one request scans for the tenant's secrets"
        },
        "node.features.templates.publishing.secret_search": {
            "searched_chars_max": "Total length of the strings in one request",
            "searches_max": "Concurrent scans per node; more are rejected",
        },
    },
    "snapshots": {
        "raft.snapshots": {
            "RETAINED_MAX": "Snapshots retained on disk",
            "LARGE_BYTES": "Size above which snapshots are taken less often, and only the newest is retained",
        },
    },
    "peer_calls": {
        "node.peers.rpc": {
            "WINDOW_CHUNKS": "Chunks in flight in one stream between nodes",
            "SERVED_MAX": "Concurrent requests and streams that a node serves for its peers; more are rejected",
            "CONNECT_WAIT_S": "Time that a request waits for its peer connection to open",
        },
        "node.peers.admission": {
            "ADMISSION_WAIT_S": "Wait for a leader at startup before a node admits peers from its own member list"
        },
    },
    "members": {
        "node.features.cluster.members.api": {
            "within_s_max": "Longest deadline for `cluster drain --within`"
        },
        "node.cluster.rpc.leader_client": {
            "TRY_TIMEOUT_S": "Timeout of one attempt to send a membership request to the leader"
        },
        "node.cluster.membership.facts": {
            "FACTS_AGE_MAX_S": "Age after which the leader ignores a node's status report",
            "FACTS_MAX": "Nodes whose status reports the leader stores",
        },
        "node.cluster.membership.observer": {
            "JOINING_S": "Time for which an admitted node that has not reported is shown as `joining`"
        },
        "node.cluster.membership.controller": {
            "ACTIONS_PER_CHECK_MAX": "Voter changes in one autopilot check"
        },
        "node.features.regions.autopilot.voter_placement": {
            "STEPS_MAX": "Voter changes that the autopilot plans ahead in a multi-region cluster"
        },
    },
    "clocks": {
        "node.cluster.membership.quorum_clock": {
            "CLOCK_AGE_MAX_S": "Time for which an absent voter's last clock reading still counts",
            "CLOCKS_WAIT_S": "Wait for a majority's clock readings before a new leader uses those it has",
        },
    },
    "certificates": {
        "node.identity.authority": {
            "CERTIFICATE_DAYS": "Default lifetime of a node certificate, in days",
            "AUTHORITY_DAYS": "Lifetime of the cluster's certificate authority (CA), in days",
        },
        "node.cluster.pki.rotation_controller": {
            "GOSSIP_PATIENCE_S": "Time that a key rotation waits for a node to accept the new gossip key"
        },
        "node.cluster.pki.trust_wire": {
            "REMOVED_MAX": "Most recently removed nodes that the leader reports to workers"
        },
    },
}


def _value(module: str, label: str) -> float:
    """Return a constant's value. Its label may add a prefix (`drill.`) or spell an uppercase name in lowercase."""
    names = vars(import_module(module))
    name = label.rpartition(".")[2]
    value: float = names[name if name in names else name.upper()]
    return value


CONSTANTS: Final[Mapping[str, tuple[tuple[str, float, str], ...]]] = {
    table: tuple(
        (label, _value(module, label), description)
        for module, constants in modules.items()
        for label, description in constants.items()
    )
    for table, modules in _DESCRIPTIONS.items()
}
"""The name, value and description of each constant, by table."""
