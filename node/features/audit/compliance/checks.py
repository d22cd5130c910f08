"""Defines every compliance check, its source of evidence, and the controls that it maps to.

A check claims only what its evidence shows. Its `limit` states what a reader might wrongly infer. The thresholds in
days are chosen by this project and are the same for all standards.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from node.json_fields import Internal

EvidenceBasis = Literal["log", "state", "none"]

OPERATOR: Final = "whoever runs the cluster"
_ISSUER: Final = "whoever runs the issuer of logins"
_CONTROLLER: Final = "whoever answers for the personal data"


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
_KEYS, _STEPS, _DATA = "Secrets and keys", "What steps reach", "Personal data"
_CLUSTER, _LOG = "The cluster", "The audit log"
_INTERVENTIONS: Final = "Manual interventions"
_ADMINISTERED: Final = "That is access, workflows, secrets, data and members; not starts, nor reads."
_LAST_HOURS: Final = "The last two hours, and records that are in no segment yet, are not looked at."
_EARLIER_ONE: Final = "If the period has none, the last one before it counts."

CHECKS: Final = (
    ComplianceCheck(
        "login-needed",
        _LOGINS,
        "Nothing was administered without a login.",
        "log",
        _controls(soc2="CC6.1", iso27001="A.8.5", hipaa="164.312(d)", pci="8.2.1 8.3.1", gdpr="32(1)(b)"),
        "changes",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "own-login",
        _LOGINS,
        "Access was given under a login of one's own, not under the account that runs a node.",
        "log",
        _controls(soc2="CC6.2", iso27001="A.5.16", hipaa="164.312(a)(2)(i)", pci="8.2.1 8.2.2"),
        "tokens, roles and rules given",
        "Whether people share a token cannot be seen.",
    ),
    ComplianceCheck(
        "no-recovery",
        _LOGINS,
        "Nothing was administered with a recovery token, which no rule binds.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.8.2", hipaa="164.312(a)(2)(ii)", pci="8.2.2 10.2.1.2"),
        "changes",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "failed-logins",
        _LOGINS,
        "No address failed to log in 10 times or more in one hour of the clock.",
        "log",
        _controls(soc2="CC6.6 CC7.2", iso27001="A.8.5 A.8.16", hipaa="164.312(d)", pci="8.3.4 10.2.1.4"),
        "failed logins",
        "Failures at the issuer of logins are in its own log. Behind a proxy all have its address.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "tokens-expire",
        _LOGINS,
        "No API token is good for more than a year, and none of an admin for more than 90 days.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.5.17 A.8.2", hipaa="164.312(d)", pci="8.6.3"),
        "tokens",
    ),
    ComplianceCheck(
        "tokens-used",
        _LOGINS,
        "No API token that is still good has been idle for 90 days.",
        "state",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="8.2.6"),
        "tokens",
        "Only the last use of a token is known.",
    ),
    ComplianceCheck(
        "second-factor",
        _LOGINS,
        "People log in with a second factor, and their idle sessions end.",
        "none",
        _controls(soc2="CC6.1", iso27001="A.8.5", hipaa="164.312(a)(2)(iii) 164.312(d)", pci="8.2.8 8.4.2"),
        shown_by=_ISSUER,
    ),
    ComplianceCheck(
        "leavers",
        _LOGINS,
        "People get their login and groups by approval, and lose them when they leave.",
        "none",
        _controls(soc2="CC6.2", iso27001="A.5.16", hipaa="164.312(a)(1)", pci="8.2.4 8.2.5", gdpr="32(4)"),
        shown_by=_ISSUER,
    ),
    ComplianceCheck(
        "denied-calls",
        _RIGHTS,
        "No caller was denied 10 times or more in one hour of the clock.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.16", hipaa="164.312(b)", pci="10.2.1.4", gdpr="32(1)(b)"),
        "denied calls",
        "Calls of a flood that are only counted have no caller: their record is an exception of the cluster.",
    ),
    ComplianceCheck(
        "rules-agreed",
        _RIGHTS,
        "Every change of the rules of access had a second person.",
        "log",
        _controls(soc2="CC6.3 CC8.1", iso27001="A.5.3 A.5.15", hipaa="164.312(a)(1)", pci="7.2.3"),
        "changes of rules",
    ),
    ComplianceCheck(
        "roles-agreed",
        _RIGHTS,
        "Nobody gave a role to their own login without a second person.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.5.3 A.5.18", hipaa="164.312(a)(1)", pci="7.2.3 8.2.4"),
        "roles given",
        "A role given to a group that the giver is in is not seen as their own.",
    ),
    ComplianceCheck(
        "admins-briefly",
        _RIGHTS,
        "No role for a time makes somebody admin for more than a day.",
        "state",
        _controls(soc2="CC6.3", iso27001="A.8.2", hipaa="164.312(a)(1)", pci="7.2.2"),
        "roles for a time",
        "Roles that were taken back are not in the state any more.",
    ),
    ComplianceCheck(
        "reviews-held",
        _RIGHTS,
        "No more than 92 days passed without an answer in an access review.",
        "log",
        _controls(soc2="CC6.2 CC6.3", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.4", gdpr="32(1)(d)"),
        "answers",
        f"A review has the people whom the cluster has seen; the issuer may let in more. {_EARLIER_ONE}",
    ),
    ComplianceCheck(
        "tokens-reviewed",
        _RIGHTS,
        "Every API token older than 92 days was kept by a review in the last 92 days of the period.",
        "state",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.5.1", gdpr="32(1)(d)"),
        "tokens",
    ),
    ComplianceCheck(
        "reviews-by-others",
        _RIGHTS,
        "No login kept its own access in a review.",
        "log",
        _controls(soc2="CC6.3", iso27001="A.5.3", pci="7.2.4"),
        "answers",
    ),
    ComplianceCheck(
        "reviews-followed",
        _RIGHTS,
        "Nobody whose access a review had taken away administered anything afterwards.",
        "log",
        _controls(soc2="CC6.2", iso27001="A.5.18", hipaa="164.312(a)(1)", pci="7.2.4 8.2.5", gdpr="32(4)"),
        "logins taken away",
        _ADMINISTERED,
    ),
    ComplianceCheck(
        "workflows-agreed",
        _CHANGES,
        "Every change of a protected workflow had a second person, who agreed to it or signed it.",
        "log",
        _controls(soc2="CC8.1", iso27001="A.5.3 A.8.32", hipaa="164.312(c)(1)", gdpr="32(1)(b)"),
        "changes of protected workflows",
        "The log has no texts of rules. A workflow counts as protected from when a change of it first had to wait, "
        "or from when the rules of the state were put, if they ask for an agreement. Releases, rollbacks and "
        "moves of labels are changes; what a release does by itself is none.",
    ),
    ComplianceCheck(
        "workflows-signed",
        _CHANGES,
        "A workflow that had a signed version got no unsigned one.",
        "log",
        _controls(soc2="CC6.8 CC8.1", iso27001="A.8.19 A.8.32", hipaa="164.312(c)(1)"),
        "versions of signed workflows",
    ),
    ComplianceCheck(
        "urgent-agreed",
        _CHANGES,
        "Somebody agreed within a day to every call that went ahead as urgent.",
        "log",
        _controls(soc2="CC8.1", iso27001="A.8.32", hipaa="164.312(a)(2)(ii)", pci="7.2.3"),
        "urgent calls",
        "A call counts in the period in which it was answered, or its day ran out.",
    ),
    ComplianceCheck(
        "skips-agreed",
        _INTERVENTIONS,
        "No step was skipped, and no dead letter purged, without a second person.",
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
        "No secret that the cluster keeps has gone unwritten for more than a year.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.5.17", hipaa="164.312(d)", pci="8.6.3"),
        "secrets",
        "To set the same value again, or to seal it under a new master key, counts as writing. Linked secrets are "
        "their store's. Of one that was written after the period, only the log tells the time before.",
    ),
    ComplianceCheck(
        "data-keys",
        _KEYS,
        "Every tenant with workflows has a data key, and its newest is at most a year old.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.8.24", hipaa="164.312(a)(2)(iv)", gdpr="32(1)(a)"),
        "tenants",
        "Unmarked values are sealed under it only by nodes that run with --encrypt-payloads.",
    ),
    ComplianceCheck(
        "one-master-key",
        _KEYS,
        "No secret or key is left under another master key than the one used last.",
        "state",
        _controls(soc2="CC6.1", iso27001="A.8.24", hipaa="164.312(a)(2)(iv)", pci="8.3.2", gdpr="32(1)(a)"),
        "secrets and keys",
        of_cluster=True,
    ),
    ComplianceCheck(
        "trust-replaced",
        _KEYS,
        "No replacement of the cluster's CA or gossip keys is due or half done.",
        "state",
        _controls(soc2="CC6.1 CC6.7", iso27001="A.8.24", hipaa="164.312(e)(1)", gdpr="32(1)(a)"),
        "kinds of keys",
        of_cluster=True,
    ),
    ComplianceCheck(
        "transport",
        _KEYS,
        "Calls to the API, and of steps to other systems, are encrypted all the way.",
        "none",
        _controls(soc2="CC6.7", iso27001="A.8.20", hipaa="164.312(e)(2)(ii)", pci="8.3.2", gdpr="32(1)(a)"),
        shown_by="whoever runs the network and its proxies",
    ),
    ComplianceCheck(
        "steps-walled",
        _STEPS,
        "In every tenant with workflows, rules say where steps may connect; so its Python steps run behind walls.",
        "state",
        _controls(soc2="CC6.6 CC6.7", iso27001="A.8.12 A.8.20", hipaa="164.312(e)(1)", gdpr="5(1)(f)"),
        "tenants",
        "How much these rules permit is not judged.",
    ),
    ComplianceCheck(
        "steps-secrets",
        _STEPS,
        "In every tenant with secrets, rules say which steps may read them.",
        "state",
        _controls(soc2="CC6.3", iso27001="A.8.3", hipaa="164.312(a)(1)", pci="7.2.5"),
        "tenants",
        "How much these rules permit is not judged.",
    ),
    ComplianceCheck(
        "steps-refused",
        _STEPS,
        "No step reached for something that the rules refuse it.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.12 A.8.16", hipaa="164.312(b)", pci="10.2.1.4", gdpr="5(1)(f)"),
        "refusals",
        "Equal refusals are one exception, with the first record.",
    ),
    ComplianceCheck(
        "reads-with-reason",
        _DATA,
        "Whoever saw marked values gave a reason.",
        "log",
        _controls(
            soc2="C1.1", iso27001="A.5.34 A.8.3", hipaa="164.312(b)", pci="10.2.1.1", gdpr="5(1)(b) 32(4)"
        ),
        "looks",
        "Whether it was a good one is not judged. Values that nobody has marked leave no record.",
    ),
    ComplianceCheck(
        "erasures-in-time",
        _DATA,
        "Every erasure was done, or withdrawn, within 30 days.",
        "log",
        _controls(soc2="C1.2 P4.3", iso27001="A.5.34 A.8.10", gdpr="17"),
        "erasures",
        "From when the cluster was asked, in the period in which it ended or its time ran out. A hold may be the "
        "reason for an exception.",
    ),
    ComplianceCheck(
        "erasures-whole",
        _DATA,
        "No receipt of an erasure names a node that left before its disk was scrubbed.",
        "log",
        _controls(soc2="C1.2 P4.3", iso27001="A.8.10", gdpr="5(2) 17"),
        "receipts",
        "Backups, and the hosts that steps sent data to, are not reached by an erasure.",
    ),
    ComplianceCheck(
        "marks-kept",
        _DATA,
        "No marks or class were deleted, and no hold released, without a second person.",
        "log",
        _controls(soc2="C1.1", iso27001="A.5.33 A.5.34", hipaa="164.312(c)(1)", gdpr="5(1)(f) 18"),
        "deletions and releases",
    ),
    ComplianceCheck(
        "classes-expire",
        _DATA,
        "Every class of data that a workflow handles has a time of its own after which it is erased.",
        "state",
        _controls(soc2="C1.1 P4.2", iso27001="A.8.10", gdpr="5(1)(e) 30"),
        "classes",
    ),
    ComplianceCheck(
        "holds-end",
        _DATA,
        "No hold has kept data from erasure for more than a year.",
        "state",
        _controls(soc2="P4.2", iso27001="A.8.10", gdpr="5(1)(e) 18"),
        "holds",
    ),
    ComplianceCheck(
        "subjects-named",
        _DATA,
        "Every workflow with marked data says whom it is about, so that a person's data is found and erased.",
        "state",
        _controls(soc2="P4.3 P5.1", iso27001="A.5.34", gdpr="15 17"),
        "workflows with marked data",
    ),
    ComplianceCheck(
        "recipients-named",
        _DATA,
        "No workflow sends marked data to an address that is computed while it runs.",
        "state",
        _controls(soc2="CC6.7", iso27001="A.5.14 A.8.12", hipaa="164.312(e)(1)", gdpr="15 30"),
        "workflows with marked data",
        "Where Python steps send it is up to the rules about steps.",
    ),
    ComplianceCheck(
        "lawful",
        _DATA,
        "All personal data is marked, has a purpose and a legal ground, and people are told of it.",
        "none",
        _controls(soc2="C1.1", iso27001="A.5.34", gdpr="5(1)(a) 5(1)(b) 30"),
        shown_by=_CONTROLLER,
    ),
    ComplianceCheck(
        "requests-answered",
        _DATA,
        "People who ask to see, correct or restrict their data get an answer in time.",
        "none",
        _controls(soc2="P5.1 P5.2", iso27001="A.5.34", gdpr="15 16 18"),
        shown_by=_CONTROLLER,
    ),
    ComplianceCheck(
        "backups-taken",
        _CLUSTER,
        "No more than 7 days passed without a backup being begun.",
        "log",
        _controls(soc2="A1.2", iso27001="A.8.13", hipaa="164.312(c)(1)", gdpr="32(1)(c)"),
        "backups",
        f"Whether it was read to its end, and where it is kept, cannot be seen. {_EARLIER_ONE}",
        of_cluster=True,
    ),
    ComplianceCheck(
        "three-voters",
        _CLUSTER,
        "At least three members may vote, so that one can fail.",
        "state",
        _controls(soc2="A1.2", iso27001="A.8.14", gdpr="32(1)(b)"),
        "members",
        "Whether they share a machine or a room cannot be seen.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "joins-refused",
        _CLUSTER,
        "No node tried to join and was refused.",
        "log",
        _controls(soc2="CC6.6 CC7.2", iso27001="A.8.16 A.8.20", hipaa="164.312(d)", pci="10.2.1.4"),
        "joins",
        "Equal refusals are one exception, with the first record.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "settings-same",
        _CLUSTER,
        "No node started with other settings, or another release, than it had before.",
        "log",
        _controls(soc2="CC7.1 CC8.1", iso27001="A.8.9 A.8.32", pci="10.2.1.2", gdpr="32(1)(b)"),
        "changes of settings",
        "Who agreed to such a change is not known here. A node's first start is not a change, but the records of "
        "releases up to 0.22 do not distinguish it from one. Releases up to 0.11 did not record settings.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "no-rollback",
        _CLUSTER,
        "The cluster did not go on from a backup, or from one voter, which may lose changes and their records.",
        "log",
        _controls(soc2="CC7.5", iso27001="A.5.33", hipaa="164.312(c)(1)", pci="10.2.1.6", gdpr="5(1)(f)"),
        "restores and recoveries",
        "Releases up to 0.11 did not record it.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "restores-tried",
        _CLUSTER,
        "A backup was restored for a trial, and incidents were answered by a plan.",
        "none",
        _controls(soc2="CC7.4 CC7.5 A1.3", iso27001="A.5.26 A.8.13", gdpr="32(1)(c) 32(1)(d)"),
        shown_by=OPERATOR,
    ),
    ComplianceCheck(
        "machines",
        _CLUSTER,
        "Machines, disks and master keys are guarded, and the clocks are set.",
        "none",
        _controls(
            soc2="CC6.4", iso27001="A.7.2 A.8.17", hipaa="164.312(a)(1)", pci="10.6.1", gdpr="32(1)(b)"
        ),
        shown_by="whoever runs the machines",
    ),
    ComplianceCheck(
        "log-whole",
        _LOG,
        "No record of the period is gone.",
        "log",
        _controls(
            soc2="CC7.2", iso27001="A.5.33 A.8.15", hipaa="164.312(b)", pci="10.2.1 10.5.1", gdpr="5(2)"
        ),
        "days",
    ),
    ComplianceCheck(
        "log-kept",
        _LOG,
        "The leader is set to keep records for a year.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.8.15", hipaa="164.312(b)", pci="10.5.1", gdpr="5(2)"),
        "settings",
        "Without an archive a full disk, or audit_keep_max, ends that sooner.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-archived",
        _LOG,
        "The records of the 92 days up to the period's end are in an archive.",
        "state",
        _controls(
            soc2="CC7.2", iso27001="A.5.33 A.8.15", hipaa="164.312(b)", pci="10.3.3 10.5.1", gdpr="5(2)"
        ),
        "segments",
        f"{_LAST_HOURS} That the archive still has them, and who can change it, is up to its store.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-stamped",
        _LOG,
        "The records of the 92 days up to the period's end got a time stamp from outside within a day.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.5.28 A.5.33", hipaa="164.312(b)", pci="10.3.2", gdpr="5(2)"),
        "segments",
        f"{_LAST_HOURS} Whether the authority is to be trusted is not judged.",
        of_cluster=True,
    ),
    ComplianceCheck(
        "log-streamed",
        _LOG,
        "A stream that is not paused is set to send records to another system.",
        "state",
        _controls(soc2="CC7.2", iso27001="A.8.15 A.8.16", hipaa="164.312(b)", pci="10.3.3 10.4.1"),
        "streams",
        "What its filter leaves out, and whether somebody looks at it there, is not judged.",
    ),
    ComplianceCheck(
        "log-uninterrupted",
        _LOG,
        "No archive, time stamping or stream of the log failed, or was stopped.",
        "log",
        _controls(soc2="CC7.2", iso27001="A.8.15", hipaa="164.312(b)", pci="10.2.1.6 10.7.2"),
        "starts, stops and failures",
        "A tenant's report sees that tenant's streams alone.",
    ),
    ComplianceCheck(
        "log-verified",
        _LOG,
        "The log is unchanged, as verify.py finds on a copy that the cluster cannot write to, and it is read daily.",
        "none",
        _controls(
            soc2="CC7.2",
            iso27001="A.5.28 A.8.15",
            hipaa="164.312(b)",
            pci="10.3.2 10.3.4 10.4.1",
            gdpr="5(2)",
        ),
        shown_by="the auditor, and whoever watches the log: the cluster's own word proves nothing here",
    ),
)
