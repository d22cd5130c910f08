"""The supported standards, and the controls that at least one check maps to.

The descriptions are paraphrases, because the official texts are not freely licensed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple


class ComplianceStandard(NamedTuple):
    """A standard. `controls` maps control numbers to descriptions, in the standard's order."""

    title: str
    controls: Mapping[str, str]


STANDARDS: Final[Mapping[str, ComplianceStandard]] = {
    "soc2": ComplianceStandard(
        "SOC 2 (Trust Services Criteria of 2017)",
        {
            "CC6.1": "Authentication, keys and encryption protect the system",
            "CC6.2": "Registering and removing users",
            "CC6.3": "Least privilege and separation of duties",
            "CC6.4": "Physical access to the machines",
            "CC6.6": "Protection against external threats",
            "CC6.7": "Restrictions on data transfer",
            "CC6.8": "Only authorized software runs",
            "CC7.1": "Configuration changes are detected",
            "CC7.2": "Anomalies are detected",
            "CC7.4": "Incident response",
            "CC7.5": "Recovery from incidents",
            "CC8.1": "Changes are approved before they take effect",
            "A1.2": "Backups and redundancy",
            "A1.3": "Recovery is tested",
            "C1.1": "Confidential data is identified and retained",
            "C1.2": "Confidential data is destroyed",
            "PI1.3": "Processing follows its specification",
            "P4.2": "Retention of personal data",
            "P4.3": "Personal data is destroyed",
            "P5.1": "Data subjects can access their data",
            "P5.2": "Data subjects can have their data corrected",
        },
    ),
    "iso27001": ComplianceStandard(
        "ISO/IEC 27001:2022, Annex A",
        {
            "A.5.3": "Separation of duties",
            "A.5.14": "Restrictions on data transfer",
            "A.5.15": "Access control rules",
            "A.5.16": "Identities are managed throughout their life cycle",
            "A.5.17": "Management of passwords, tokens and other credentials",
            "A.5.18": "Access rights are granted, reviewed and revoked",
            "A.5.26": "Incident response",
            "A.5.28": "Reliable evidence is collected",
            "A.5.33": "Records are protected from loss and forgery",
            "A.5.34": "Protection of personal data",
            "A.7.2": "Physical access to the machines",
            "A.8.2": "Privileged access is restricted",
            "A.8.3": "Data access is limited to those who need it",
            "A.8.5": "Authentication is secure",
            "A.8.9": "Configuration is documented and monitored",
            "A.8.10": "Data is deleted when it is no longer needed",
            "A.8.12": "Data leaks are prevented",
            "A.8.13": "Backups are created and tested",
            "A.8.14": "Redundant machines",
            "A.8.15": "Logs are written, retained and reviewed",
            "A.8.16": "Anomalies are detected",
            "A.8.17": "Clocks are synchronized",
            "A.8.19": "Only authorized software runs",
            "A.8.20": "The network is protected",
            "A.8.24": "Encryption and key management",
            "A.8.32": "Changes are approved before they take effect",
        },
    ),
    "hipaa": ComplianceStandard(
        "HIPAA Security Rule, 45 CFR § 164.312",
        {
            "164.312(a)(1)": "Only authorized users and programs have access",
            "164.312(a)(2)(i)": "Each user has a unique ID",
            "164.312(a)(2)(ii)": "Emergency access",
            "164.312(a)(2)(iii)": "Idle sessions expire",
            "164.312(a)(2)(iv)": "Stored data is encrypted",
            "164.312(b)": "Activity is recorded and reviewed",
            "164.312(c)(1)": "Data is protected from improper changes and destruction",
            "164.312(d)": "Callers are authenticated",
            "164.312(e)(1)": "Data is protected in transit",
            "164.312(e)(2)(ii)": "Data is encrypted in transit",
        },
    ),
    "pci": ComplianceStandard(
        "PCI DSS 4.0.1, requirements 7, 8 and 10",
        {
            "7.2.2": "Users have only the privileges that they need",
            "7.2.3": "Privileges are approved by authorized staff",
            "7.2.4": "User privileges are reviewed",
            "7.2.5": "System accounts have only the privileges that they need",
            "7.2.5.1": "The privileges of system accounts are reviewed",
            "8.2.1": "Each user has a unique ID",
            "8.2.2": "Shared accounts are the exception",
            "8.2.4": "Accounts are created and changed with approval",
            "8.2.5": "Users who leave lose access immediately",
            "8.2.6": "Inactive accounts are removed within 90 days",
            "8.2.8": "Idle sessions expire",
            "8.3.1": "Callers are authenticated",
            "8.3.2": "Credentials are unreadable in transit and at rest",
            "8.3.4": "Failed login attempts are limited",
            "8.4.2": "Multi-factor authentication",
            "8.6.3": "The credentials of system accounts are rotated",
            "10.2.1": "Audit logging is enabled",
            "10.2.1.1": "Access to cardholder data is recorded",
            "10.2.1.2": "Administrative actions are recorded",
            "10.2.1.4": "Failed access attempts are recorded",
            "10.2.1.6": "Starts and stops of logging are recorded",
            "10.3.2": "The log is protected from changes",
            "10.3.3": "The log is promptly copied to another system",
            "10.3.4": "Changes to the log are detected",
            "10.4.1": "The log is reviewed daily",
            "10.5.1": "The log is retained for a year",
            "10.6.1": "Clocks are synchronized",
            "10.7.2": "Failures of security controls are detected",
        },
    ),
    "gdpr": ComplianceStandard(
        "GDPR, articles 5, 15 to 18, 30 and 32",
        {
            "5(1)(a)": "Processing has a legal basis, and data subjects are informed",
            "5(1)(b)": "Data is used only for the purpose for which it was collected",
            "5(1)(e)": "Data is retained no longer than needed",
            "5(1)(f)": "Data is protected from unauthorized access and loss",
            "5(2)": "Compliance can be demonstrated",
            "15": "Data subjects can access their data",
            "16": "Data subjects can have their data corrected",
            "17": "Data subjects can have their data erased",
            "18": "Data subjects can restrict processing",
            "30": "A record of processing activities",
            "32(1)(a)": "Encryption",
            "32(1)(b)": "Systems remain confidential, intact and available",
            "32(1)(c)": "Data can be restored",
            "32(1)(d)": "Safeguards are tested regularly",
            "32(4)": "Staff process data only as instructed",
        },
    ),
}
