import { expect, test } from "vitest"
import { isForeign } from "./foreignFormats"

test.each([
  ["n8n.json", '{"nodes": [], "connections": {}}'],
  ["flows.json", '[{"id": "a", "type": "inject"}]'],
  ["machine.json", '{"StartAt": "A", "States": {}}'],
  ["machine.yaml", "StartAt: A\nStates:\n  A:\n    Result:\n      nodes: 3\n"],
  ["flow.yaml", "document:\r\n  dsl: 1.0.0\r\ndo: []\r\n"],
  ["dag.py", "nodes: list = []\n"],
])("%s is imported", (name, text) => expect(isForeign(text, name)).toBe(true))

test.each([
  '{"Nodes": []}',
  '{"nodes": [], "edges": [], "connections": {}}',
  "{}",
  '{"nodes": [',
  "# by hand\nlanguage: 2\nnodes: []\n",
  "  nodes: []\n",
])("%j is opened as it is", (text) => expect(isForeign(text, "drawn")).toBe(false))
