"""A person's data: where it is, who has seen it, and a copy to hand out.

    traces.py     at the leader: the executions and kept values that a subject's rows lead to, and whose a row is
    holdings.py   at the leader: every value of an execution, with its place, as it is stored
    questions.py  both in bounded pages; reading.py goes through these at the node that was asked
    unmarked.py   the search for a subject, and the check by the forms of forms.py
    export.py     what is handed out, by sifting.py; document.py and pages.py write it, archive.py packs it

Nothing here changes the state. The leader never hears a subject, only its digest.
"""

STABLE_ID = "people"
