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
            "CC6.1": "Logins, keys and encryption guard the system",
            "CC6.2": "Who gets a login, and when it is taken back",
            "CC6.3": "Rights fit the work, and duties are kept apart",
            "CC6.4": "Who gets to the machines",
            "CC6.6": "Defence against those outside",
            "CC6.7": "Where information may go",
            "CC6.8": "Only wanted software runs",
            "CC7.1": "Changed settings are noticed",
            "CC7.2": "What is unusual is noticed",
            "CC7.4": "Incidents are answered",
            "CC7.5": "Coming back after an incident",
            "CC8.1": "Changes are agreed to before they count",
            "A1.2": "Backups and spare machines",
            "A1.3": "Recovery is tried out",
            "C1.1": "Confidential data is known, and kept for its time",
            "C1.2": "Confidential data is destroyed",
            "PI1.3": "Work is done as it was laid down",
            "P4.2": "How long personal data stays",
            "P4.3": "Personal data is destroyed",
            "P5.1": "People see their data",
            "P5.2": "People have their data corrected",
        },
    ),
    "iso27001": ComplianceStandard(
        "ISO/IEC 27001:2022, Annex A",
        {
            "A.5.3": "Duties are kept apart",
            "A.5.14": "Where information may go",
            "A.5.15": "Rules for who gets at what",
            "A.5.16": "A login stands for one person, from first to last day",
            "A.5.17": "Care of passwords, tokens and the like",
            "A.5.18": "Rights are given, looked at again and taken back",
            "A.5.26": "Incidents are answered",
            "A.5.28": "Evidence that holds up",
            "A.5.33": "Records are neither lost nor forged",
            "A.5.34": "Care of personal data",
            "A.7.2": "Who gets to the machines",
            "A.8.2": "Rights of admins are kept small",
            "A.8.3": "Data opens only for who needs it",
            "A.8.5": "Logins are hard to fake",
            "A.8.9": "Settings are known and watched",
            "A.8.10": "Data goes when it is needed no more",
            "A.8.12": "Data does not leak",
            "A.8.13": "Backups are made and tried",
            "A.8.14": "Spare machines",
            "A.8.15": "A log is written, kept and read",
            "A.8.16": "What is unusual is noticed",
            "A.8.17": "Clocks agree",
            "A.8.19": "Only wanted software runs",
            "A.8.20": "The network is guarded",
            "A.8.24": "Encryption and its keys",
            "A.8.32": "Changes are agreed to before they count",
        },
    ),
    "hipaa": ComplianceStandard(
        "HIPAA Security Rule, 45 CFR § 164.312",
        {
            "164.312(a)(1)": "Only people and programs with the right get in",
            "164.312(a)(2)(i)": "Each user has a name of their own",
            "164.312(a)(2)(ii)": "A way in for emergencies",
            "164.312(a)(2)(iii)": "Idle sessions end",
            "164.312(a)(2)(iv)": "Stored data is encrypted",
            "164.312(b)": "What happens is recorded and looked at",
            "164.312(c)(1)": "Data is not wrongly changed or destroyed",
            "164.312(d)": "Callers prove who they are",
            "164.312(e)(1)": "Data is guarded on its way",
            "164.312(e)(2)(ii)": "Data is encrypted on its way",
        },
    ),
    "pci": ComplianceStandard(
        "PCI DSS 4.0.1, requirements 7, 8 and 10",
        {
            "7.2.2": "People have no more rights than their work needs",
            "7.2.3": "Somebody entitled approves rights",
            "7.2.4": "People's rights are looked at again",
            "7.2.5": "Programs have no more rights than they need",
            "7.2.5.1": "Programs' rights are looked at again",
            "8.2.1": "Each user has a name of their own",
            "8.2.2": "Shared accounts are the exception",
            "8.2.4": "Logins are made and changed with approval",
            "8.2.5": "Who leaves loses access at once",
            "8.2.6": "Unused logins go within 90 days",
            "8.2.8": "Idle sessions end",
            "8.3.1": "Callers prove who they are",
            "8.3.2": "Credentials are unreadable on the way and on disk",
            "8.3.4": "Guessing is cut short",
            "8.4.2": "More than one factor",
            "8.6.3": "Programs' credentials are replaced",
            "10.2.1": "The log is on",
            "10.2.1.1": "Looks at card data are recorded",
            "10.2.1.2": "What admins do is recorded",
            "10.2.1.4": "Failed tries are recorded",
            "10.2.1.6": "Starts and stops of logging are recorded",
            "10.3.2": "Nobody changes the log",
            "10.3.3": "The log is copied elsewhere without delay",
            "10.3.4": "A changed log is noticed",
            "10.4.1": "The log is looked at daily",
            "10.5.1": "The log is kept for a year",
            "10.6.1": "Clocks agree",
            "10.7.2": "Failing safeguards are noticed",
        },
    ),
    "gdpr": ComplianceStandard(
        "GDPR, articles 5, 15 to 18, 30 and 32",
        {
            "5(1)(a)": "There is a legal ground, and people are told",
            "5(1)(b)": "Data serves the purpose that it was taken for",
            "5(1)(e)": "Data stays no longer than needed",
            "5(1)(f)": "Data is safe from strangers and from loss",
            "5(2)": "All this can be shown",
            "15": "People see their data",
            "16": "People have their data corrected",
            "17": "People have their data erased",
            "18": "People have the use of their data stopped",
            "30": "A record of what is done with which data",
            "32(1)(a)": "Encryption",
            "32(1)(b)": "Systems stay closed, intact and up",
            "32(1)(c)": "Data can be brought back",
            "32(1)(d)": "Safeguards are tested again and again",
            "32(4)": "Staff use data only as they are told",
        },
    ),
}
