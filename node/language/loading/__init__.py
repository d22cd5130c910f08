"""Parses workflow files and payloads into definitions.

Start with `loader.py`. `source.py` and `yaml_parser.py` convert files to JSON, and `go_json.py` reproduces the decoding
rules of the original Go engine.
"""
