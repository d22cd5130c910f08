"""Exports, imported event logs, and file downloads for external copies of the tables.

Start with `api.py`.

table_export.py, xes_writer.py, ocel_writer.py     write an export file, in a reader process
xes_reader.py, case_converter.py, xes_import.py    convert a log into a part, in a reader process
state.py, log_replicator.py                        list the logs, and copy them to each voter
"""
