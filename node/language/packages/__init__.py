"""Step packages as the language knows them: by what they say of themselves (`described.py`), never by their code."""
