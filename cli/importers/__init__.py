"""The `import` command, which converts workflows from other engines.

Start with commands/import.py. output.py writes the converted files and prints the report.
"""
