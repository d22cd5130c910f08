"""A record of the history becomes rows. Pure: `timeline.py` reads the journal, `rows.py` writes it down."""
