"""Workflows of other engines are imported, run, and compared with what those engines give."""
