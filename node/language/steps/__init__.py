"""The built-in step types of language version 1.

Start with `base.py` (the step function interface), then `registry.py` (the table of all types). In this package, "the
original engine" is the Go implementation whose results and error messages these steps reproduce.

- Step functions, by family: `inputs_outputs`, `operations`, `data`, `extract_transform`, `control`, `arrays` (with an
  expression per element), `array_shapes` (without), `state`, `resilience`, `schema` and `http`.
- Go-compatible helpers: `casing`, `csv_text`, `json_text`, `xml_text`, `regexp` and `golang`.
- HTTP helpers: `uris` (URL syntax), `url_rules` (allowed destinations), `http_refusals` and `retry_after`.

Step functions do no I/O themselves. Only two await: `http` uses the client and `retry` the sleep function of
`Services`.
"""
