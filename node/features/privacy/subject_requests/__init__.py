"""Data subject requests: find a person's data, list who has read it, and export a copy.

    locations.py         on the leader: finds a subject's executions and key-value entries; read this first
    execution_values.py  on the leader: lists every value of an execution, as it is stored
    queries.py           serves both in bounded pages; reader.py fetches these on the node that got the request
    unclassified.py      searches unclassified values for a subject, or for the patterns in pii_patterns.py
    export.py            selects the exported values, using subject_filter.py
    document.py          writes the export's files, with pages.py for HTML and archive.py for the ZIP

Nothing here changes the state. The leader receives only the digest of a data subject, never the identifier.
"""

STABLE_ID = "people"
