"""Defines every compliance check, its source of evidence, and the controls that it maps to.

A check claims only what its evidence shows. Its `limit` states what a reader might wrongly infer. The thresholds in
days are chosen by this project and are the same for all standards.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from node.schema.json_fields import Internal

EvidenceBasis = Literal["log", "state", "none"]

OPERATOR: Final = "the cluster's operator"
_ISSUER: Final = "the operator of the identity provider"
_CONTROLLER: Final = "the data controller"


class ComplianceCheck(NamedTuple):
    """The definition of one check.

    `counts` names the items that it examines. If `of_cluster` is set, a tenant's report leaves the check to the
    operator. `shown_by` names who must provide the evidence when the cluster cannot.
    """

    id: str
    topic: Internal[str]
    says: str
    basis: EvidenceBasis
    controls: Mapping[str, tuple[str, ...]]
    counts: Internal[str] = ""
    limit: Internal[str] = ""
    of_cluster: Internal[bool] = False
    shown_by: Internal[str] = ""


def _controls(**controls: str) -> dict[str, tuple[str, ...]]:
    return {standard: tuple(numbers.split()) for standard, numbers in controls.items()}


_LOGINS, _RIGHTS, _CHANGES = "Logins", "Rights", "Changes"
_KEYS, _STEPS, _DATA = "Secrets and keys", "Step permissions", "Personal data"
_CLUSTER, _LOG = "The cluster", "The audit log"
_INTERVENTIONS: Final = "Manual interventions"
_ADMINISTERED: Final = (
    "This covers changes to access, workflows, secrets, data and members. It excludes starts and reads."
)
_LAST_HOURS: Final = "The check excludes the last two hours, and records that are not yet in a segment."
_EARLIER_ONE: Final = "If there is none in the period, the most recent earlier one counts."

CHECKS: Final = (
    ComplianceCheck(
        "login-needed",
        _LOGINS,
        "Every administrative change was authenticated.",
        "log",
        _controls(soc2="CC6.1", iso27001="A.8.5", hipaa="164.312(d)", pci="8.2.1 8.3.1", gdpr="32(1)(b)"),
        "changes",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "own-login",
        _LOGINS,
        "Access was granted with an individual login, not with the account that runs a node.",
        "log",
        _controls(soc2="CC6.2", iso27001="A.5.16", hipaa="164.312(a)(2)(i)", pci="8.2.1 8.2.2"),
        "token, role and rule assignments",
        "The check cannot detect shared tokens.",
    ),
    ComplianceCheck(
        "no-recovery",
        _LOGINS,
        "No administrative change used a recovery token, which bypasses access rules.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.8.2", hipaa="164.312(a)(2)(ii)", pci="8.2.2 10.2.1.2"),
        "changes",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "failed-logins",
        _LOGINS,
        "No IP address had 10 or more failed logins in one clock hour.",
        "log",
        _controls(soc2="CC6.6 CC7.2", iso27001="A.8.5 A.8.16", hipaa="164.312(d)", pci="8.3.4 10.2.1.4"),
        "failed logins",
        "Failures at the identity provider appear only in its own log. Behind a proxy, all callers have the "
        "proxy's IP address.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "tokens-expire",
        _LOGINS,
        "No API token is valid for more than a year, and no admin token for more than 90 days.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.5.17 A.8.2", hipaa="164.312(d)", pci="8.6.3"),
        "tokens",
    ),
    ComplianceCheck(
        "tokens-used",
        _LOGINS,
        "No valid API token has been unused for 90 days.",
        "state",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="8.2.6"),
        "tokens",
        "Only the last use of a token is known.",
    ),
    ComplianceCheck(
        "second-factor",
        _LOGINS,
        "Users log in with a second factor, and idle sessions expire.",
        "none",
        _controls(soc2="CC6.1", iso27001="A.8.5", hipaa="164.312(a)(2)(iii) 164.312(d)", pci="8.2.8 8.4.2"),
        shown_by=_ISSUER,
    ),
    ComplianceCheck(
        "leavers",
        _LOGINS,
        "Logins and group memberships require approval, and are removed when a user leaves.",
        "none",
        _controls(soc2="CC6.2", iso27001="A.5.16", hipaa="164.312(a)(1)", pci="8.2.4 8.2.5", gdpr="32(4)"),
        shown_by=_ISSUER,
    ),
    ComplianceCheck(
        "denied-calls",
        _RIGHTS,
        "No caller was denied 10 or more times in one clock hour.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.16", hipaa="164.312(b)", pci="10.2.1.4", gdpr="32(1)(b)"),
        "denied calls",
        "During a flood, denied calls are only counted, without their callers. Such a record is an "
        "exception for the cluster.",
    ),
    ComplianceCheck(
        "rules-agreed",
        _RIGHTS,
        "A second person approved every change to the access rules.",
        "log",
        _controls(soc2="CC6.3 CC8.1", iso27001="A.5.3 A.5.15", hipaa="164.312(a)(1)", pci="7.2.3"),
        "rule changes",
    ),
    ComplianceCheck(
        "roles-agreed",
        _RIGHTS,
        "No user granted a role to their own login without a second person's approval.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.5.3 A.5.18", hipaa="164.312(a)(1)", pci="7.2.3 8.2.4"),
        "role grants",
        "A grant to a group that includes the granting user is not detected as a self-grant.",
    ),
    ComplianceCheck(
        "admins-briefly",
        _RIGHTS,
        "No temporary grant gives the admin role for more than a day.",
        "state",
        _controls(soc2="CC6.3", iso27001="A.8.2", hipaa="164.312(a)(1)", pci="7.2.2"),
        "temporary grants",
        "Revoked grants are no longer in the cluster state.",
    ),
    ComplianceCheck(
        "reviews-held",
        _RIGHTS,
        "No more than 92 days passed without an access review decision.",
        "log",
        _controls(soc2="CC6.2 CC6.3", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.4", gdpr="32(1)(d)"),
        "answers",
        "A review lists only the users that the cluster has seen; the identity provider may admit others. "
        f"{_EARLIER_ONE}",
    ),
    ComplianceCheck(
        "tokens-reviewed",
        _RIGHTS,
        "Every API token older than 92 days was confirmed by a review in the last 92 days of the period.",
        "state",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.5.1", gdpr="32(1)(d)"),
        "tokens",
    ),
    ComplianceCheck(
        "reviews-by-others",
        _RIGHTS,
        "No user confirmed their own access in a review.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.5.3", pci="7.2.4"),
        "answers",
    ),
    ComplianceCheck(
        "reviews-followed",
        _RIGHTS,
        "No user made an administrative change after a review revoked their access.",
        "log",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.4 8.2.5", gdpr="32(4)"),
        "revoked logins",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "workflows-agreed",
        _CHANGES,
        "A second person approved or signed every change to a protected workflow.",
        "log",
        _controls(soc2="CC8.1", iso27001="A.5.3 A.8.32", hipaa="164.312(c)(1)", gdpr="32(1)(b)"),
        "changes to protected workflows",
        "The audit log does not contain the text of rules. A workflow counts as protected from the first "
        "time that a change to it needed approval, or from the time that the current rules were set, if "
        "they require approval. Releases, rollbacks and label moves count as changes; the automatic actions "
        "of a release do not.",
    ),
    ComplianceCheck(
        "workflows-signed",
        _CHANGES,
        "No unsigned version was registered for a workflow that had a signed version.",
        "log",
        _controls(soc2="CC6.8 CC8.1", iso27001="A.8.19 A.8.32", hipaa="164.312(c)(1)"),
        "versions of signed workflows",
    ),
    ComplianceCheck(
        "urgent-agreed",
        _CHANGES,
        "Every break-glass call was approved within a day.",
        "log",
        _controls(soc2="CC8.1", iso27001="A.8.32", hipaa="164.312(a)(2)(ii)", pci="7.2.3"),
        "break-glass calls",
        "A call counts in the period in which it was approved or rejected, or in which its one-day deadline passed.",
    ),
    ComplianceCheck(
        "skips-agreed",
        _INTERVENTIONS,
        "A second person approved every skipped step and every purged dead letter.",
        "log",
        _controls(soc2="PI1.3", iso27001="A.5.3", hipaa="164.312(c)(1)", pci="10.2.1.2", gdpr="32(1)(b)"),
        "skips and purges",
        "Releases up to 0.22 recorded a skip in a failed execution as a retry, which is not counted.",
    ),
    ComplianceCheck(
        "edits-agreed",
        _INTERVENTIONS,
        "A second person approved every edited input, supplied result, fork with changes and migration.",
        "log",
        _controls(
            soc2="CC8.1 PI1.3",
            iso27001="A.5.3 A.8.32",
            hipaa="164.312(c)(1)",
            pci="10.2.1.2",
            gdpr="32(1)(b)",
        ),
        "edits, results, forks and migrations",
        "Releases up to 0.22 did not record whether a fork or a redrive changed anything, so those are not counted.",
    ),
    ComplianceCheck(
        "secrets-replaced",
        _KEYS,
        "Every secret that the cluster stores was updated within the last year.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.5.17", hipaa="164.312(d)", pci="8.6.3"),
        "secrets",
        "Setting the same value again, or re-encrypting it with a new master key, counts as an update. "
        "Linked secrets are the responsibility of their external store. If a secret was updated after the "
        "period, its previous update is known only from the audit log.",
    ),
    ComplianceCheck(
        "data-keys",
        _KEYS,
        "Every tenant with workflows has a data key, and its newest key is at most a year old.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.8.24", hipaa="164.312(a)(2)(iv)", gdpr="32(1)(a)"),
        "tenants",
        "Unclassified values are encrypted with this key only on nodes that run with --encrypt-payloads.",
    ),
    ComplianceCheck(
        "one-master-key",
        _KEYS,
        "Every secret and key is encrypted with the most recently used master key.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.8.24", hipaa="164.312(a)(2)(iv)", pci="8.3.2", gdpr="32(1)(a)"),
        "secrets and keys",
        of_cluster=True,
    ),
    ComplianceCheck(
        "trust-replaced",
        _KEYS,
        "No rotation of the cluster's CA or gossip keys is pending or incomplete.",
        "state",
        _controls(soc2="CC6.1 CC6.7", iso27001="A.8.24", hipaa="164.312(e)(1)", gdpr="32(1)(a)"),
        "key types",
        of_cluster=True,
    ),
    ComplianceCheck(
        "transport",
        _KEYS,
        "API calls, and calls from steps to other systems, are encrypted end to end.",
        "none",
        _controls(soc2="CC6.7", iso27001="A.8.20", hipaa="164.312(e)(2)(ii)", pci="8.3.2", gdpr="32(1)(a)"),
        shown_by="the operator of the network and its proxies",
    ),
    ComplianceCheck(
        "steps-walled",
        _STEPS,
        "Every tenant with workflows has an egress policy, so its Python steps run in a sandbox.",
        "state",
        _controls(soc2="CC6.6 CC6.7", iso27001="A.8.12 A.8.20", hipaa="164.312(e)(1)", gdpr="5(1)(f)"),
        "tenants",
        "The check does not assess how permissive the rules are.",
    ),
    ComplianceCheck(
        "steps-secrets",
        _STEPS,
        "Every tenant with secrets has rules that control which steps may read them.",
        "state",
        _controls(soc2="CC6.3", iso27001="A.8.3", hipaa="164.312(a)(1)", pci="7.2.5"),
        "tenants",
        "The check does not assess how permissive the rules are.",
    ),
    ComplianceCheck(
        "steps-refused",
        _STEPS,
        "No step attempted an access that the rules deny.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.12 A.8.16", hipaa="164.312(b)", pci="10.2.1.4", gdpr="5(1)(f)"),
        "refusals",
        "Identical denials count as one exception, which cites the first record.",
    ),
    ComplianceCheck(
        "reads-with-reason",
        _DATA,
        "Every user who viewed classified data gave a reason.",
        "log",
        _controls(
            soc2="C1.1", iso27001="A.5.34 A.8.3", hipaa="164.312(b)", pci="10.2.1.1", gdpr="5(1)(b) 32(4)"
        ),
        "looks",
        "The check does not assess the reason. Viewing unclassified values leaves no record.",
    ),
    ComplianceCheck(
        "erasures-in-time",
        _DATA,
        "Every erasure was completed or withdrawn within 30 days.",
        "log",
        _controls(soc2="C1.2 P4.3", iso27001="A.5.34 A.8.10", gdpr="17"),
        "erasures",
        "The 30 days start when the cluster receives the request. An erasure counts in the period in which "
        "it ended or became overdue. A legal hold may explain an exception.",
    ),
    ComplianceCheck(
        "erasures-whole",
        _DATA,
        "No erasure receipt lists a node that left before its disk was scrubbed.",
        "log",
        _controls(soc2="C1.2 P4.3", iso27001="A.8.10", gdpr="5(2) 17"),
        "receipts",
        "An erasure does not affect backups, or the hosts that steps sent data to.",
    ),
    ComplianceCheck(
        "marks-kept",
        _DATA,
        "A second person approved every deletion of a classification or data class, and every release of a legal hold.",
        "log",
        _controls(soc2="C1.1", iso27001="A.5.33 A.5.34", hipaa="164.312(c)(1)", gdpr="5(1)(f) 18"),
        "deletions and releases",
    ),
    ComplianceCheck(
        "classes-expire",
        _DATA,
        "Every data class that a workflow handles has its own retention period.",
        "state",
        _controls(soc2="C1.1 P4.2", iso27001="A.8.10", gdpr="5(1)(e) 30"),
        "classes",
    ),
    ComplianceCheck(
        "holds-end",
        _DATA,
        "No legal hold has prevented erasure for more than a year.",
        "state",
        _controls(soc2="P4.2", iso27001="A.8.10", gdpr="5(1)(e) 18"),
        "holds",
    ),
    ComplianceCheck(
        "subjects-named",
        _DATA,
        "Every workflow with classified data identifies its data subjects, so that their data can be found and erased.",
        "state",
        _controls(soc2="P4.3 P5.1", iso27001="A.5.34", gdpr="15 17"),
        "workflows with classified data",
    ),
    ComplianceCheck(
        "recipients-named",
        _DATA,
        "No workflow sends classified data to a URL that is computed at run time.",
        "state",
        _controls(soc2="CC6.7", iso27001="A.5.14 A.8.12", hipaa="164.312(e)(1)", gdpr="15 30"),
        "workflows with classified data",
        "For Python steps, the egress policy determines the destinations.",
    ),
    ComplianceCheck(
        "lawful",
        _DATA,
        "All personal data is classified and has a purpose and a legal basis, and data subjects are informed.",
        "none",
        _controls(soc2="C1.1", iso27001="A.5.34", gdpr="5(1)(a) 5(1)(b) 30"),
        shown_by=_CONTROLLER,
    ),
    ComplianceCheck(
        "requests-answered",
        _DATA,
        "Requests to access, correct or restrict personal data get a timely response.",
        "none",
        _controls(soc2="P5.1 P5.2", iso27001="A.5.34", gdpr="15 16 18"),
        shown_by=_CONTROLLER,
    ),
    ComplianceCheck(
        "backups-taken",
        _CLUSTER,
        "A backup was started at least every 7 days.",
        "log",
        _controls(soc2="A1.2", iso27001="A.8.13", hipaa="164.312(c)(1)", gdpr="32(1)(c)"),
        "backups",
        f"The check cannot tell whether a backup was downloaded completely, or where it is stored. {_EARLIER_ONE}",
        of_cluster=True,
    ),
    ComplianceCheck(
        "three-voters",
        _CLUSTER,
        "The cluster has at least three voters, so it tolerates the failure of one.",
        "state",
        _controls(soc2="A1.2", iso27001="A.8.14", gdpr="32(1)(b)"),
        "members",
        "The check cannot tell whether the voters share a machine or a location.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "joins-refused",
        _CLUSTER,
        "No attempt to join the cluster was rejected.",
        "log",
        _controls(soc2="CC6.6 CC7.2", iso27001="A.8.16 A.8.20", hipaa="164.312(d)", pci="10.2.1.4"),
        "joins",
        "Identical denials count as one exception, which cites the first record.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "settings-same",
        _CLUSTER,
        "No node restarted with different settings or a different release.",
        "log",
        _controls(soc2="CC7.1 CC8.1", iso27001="A.8.9 A.8.32", pci="10.2.1.2", gdpr="32(1)(b)"),
        "setting changes",
        "The cluster does not know who approved such a change. A node's first start is not a change, but "
        "the records of releases up to 0.22 do not distinguish it from one.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "no-rollback",
        _CLUSTER,
        "The cluster was not restored from a backup or recovered from one voter. Either can lose changes "
        "and their records.",
        "log",
        _controls(soc2="CC7.5", iso27001="A.5.33", hipaa="164.312(c)(1)", pci="10.2.1.6", gdpr="5(1)(f)"),
        "restores and recoveries",
        "The check does not show what the restore or recovery lost.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "restores-tried",
        _CLUSTER,
        "A backup restore was tested, and incidents were handled according to a plan.",
        "none",
        _controls(soc2="CC7.4 CC7.5 A1.3", iso27001="A.5.26 A.8.13", gdpr="32(1)(c) 32(1)(d)"),
        shown_by=OPERATOR,
    ),
    ComplianceCheck(
        "machines",
        _CLUSTER,
        "Machines, disks and master keys are protected, and clocks are synchronized.",
        "none",
        _controls(
            soc2="CC6.4", iso27001="A.7.2 A.8.17", hipaa="164.312(a)(1)", pci="10.6.1", gdpr="32(1)(b)"
        ),
        shown_by="the operator of the machines",
    ),
    ComplianceCheck(
        "log-whole",
        _LOG,
        "No audit record of the period is missing.",
        "log",
        _controls(
            soc2="CC7.2", iso27001="A.5.33 A.8.15", hipaa="164.312(b)", pci="10.2.1 10.5.1", gdpr="5(2)"
        ),
        "days",
    ),
    ComplianceCheck(
        "log-kept",
        _LOG,
        "The leader is configured to retain audit records for a year.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.8.15", hipaa="164.312(b)", pci="10.5.1", gdpr="5(2)"),
        "settings",
        "Without an archive, --audit-disk or audit_keep_max can delete records sooner.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-archived",
        _LOG,
        "The records of the 92 days up to the period's end are archived.",
        "state",
        _controls(
            soc2="CC7.2", iso27001="A.5.33 A.8.15", hipaa="164.312(b)", pci="10.3.3 10.5.1", gdpr="5(2)"
        ),
        "segments",
        f"{_LAST_HOURS} The archive's storage determines whether the records still exist and who can change them.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-stamped",
        _LOG,
        "The records of the 92 days up to the period's end received an external timestamp within a day.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.5.28 A.5.33", hipaa="164.312(b)", pci="10.3.2", gdpr="5(2)"),
        "segments",
        f"{_LAST_HOURS} The check does not assess whether the timestamp authority is trustworthy.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-streamed",
        _LOG,
        "An active audit stream is configured to send records to another system.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.8.15 A.8.16", hipaa="164.312(b)", pci="10.3.3 10.4.1"),
        "streams",
        "The check does not assess the stream's filter, or whether anyone monitors the destination.",
    ),
    ComplianceCheck(
        "log-uninterrupted",
        _LOG,
        "No archiving, timestamping or streaming of the audit log failed or was stopped.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.15", hipaa="164.312(b)", pci="10.2.1.6 10.7.2"),
        "starts, stops and failures",
        "A tenant's report covers only that tenant's streams.",
    ),
    ComplianceCheck(
        "log-verified",
        _LOG,
        "Running verify.py on a copy that the cluster cannot write to shows that the audit log is "
        "unchanged, and the log is reviewed daily.",
        "none",
        _controls(
            soc2="CC7.2",
            iso27001="A.5.28 A.8.15",
            hipaa="164.312(b)",
            pci="10.3.2 10.3.4 10.4.1",
            gdpr="5(2)",
        ),
        shown_by="the auditor and the team that monitors the log, because the cluster cannot prove this about itself",
    ),
)
