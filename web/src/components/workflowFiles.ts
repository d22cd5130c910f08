/** Reads workflow files, either exported from the Thaiyyal editor or written in JSON or YAML. */

import { type Definition, type Json, readYaml } from "../api"
import { checkSize } from "../files"
import { fromJson, isLongNumber, textOf } from "../json"
import { SAVE_AS_UTF8, tryDecodeText } from "./textDecoding"
import { go } from "../route"
import type { ValidationIssue } from "./useValidation"

export const WORKFLOW_FILE_TYPES = ".json,.yaml,.yml,.py,application/json,application/yaml"

interface ParsedWorkflow {
  definition: Definition
  /** Warnings about the source text that cannot be derived from the parsed definition. */
  warnings: ValidationIssue[]
}

/** Return the text of a workflow file. Throws if the file is too large, is not text, or is empty. */
export async function readWorkflowText(file: File): Promise<string> {
  checkSize(file.size)
  const text = tryDecodeText(new Uint8Array(await file.arrayBuffer()))
  if (text === undefined)
    throw new Error(`it is not UTF-8 text. Choose a JSON, YAML or Python file. ${SAVE_AS_UTF8}`)
  if (!text.trim()) throw new Error("the file is empty.")
  return text
}

/** Parse text as a definition that the canvas can show. */
export async function parseWorkflowText(text: string): Promise<ParsedWorkflow> {
  const { definition, warnings } = await read(text)
  const deduplicated = withUniqueIds(definition)
  return { ...deduplicated, warnings: [...deduplicated.warnings, ...warnings] }
}

/** Parse JSON or YAML, and throw if it is invalid. The node parses YAML, so that the result matches the CLI. */
async function read(text: string): Promise<ParsedWorkflow> {
  if (/^\s*[{[]/.test(text)) return normalizeDefinition(parseJson(text))
  const { workflow, problems } = await readYaml(text)
  if (!workflow) throw new Error(problems[0].message)
  return normalizeDefinition(workflow)
}

function parseJson(text: string) {
  try {
    return fromJson(text)
  } catch (error) {
    throw new Error(`it is not valid JSON (${(error as Error).message})`)
  }
}

const isList = (value: unknown): value is object[] =>
  Array.isArray(value) && value.every((one) => typeof one === "object" && one !== null)

/** Normalize the case of keys. Language version 1 ignores their case, but the canvas does not. */
function normalizeKeyCase<T>(found: T, keys: string[]): T {
  const names = new Map(keys.map((key) => [key.toLowerCase(), key]))
  return Object.fromEntries(
    Object.entries(found as object).map(([key, value]) => [names.get(key.toLowerCase()) ?? key, value]),
  ) as T
}

/** Convert scalars to strings, with a warning. `id: 1` and `sourceHandle: true` are easy mistakes to make. */
function coerceToStrings<T>(found: T, keys: string[], where: string, warnings: ValidationIssue[]): T {
  return keys.reduce((one, key) => {
    const value = (one as Record<string, Json | undefined>)[key]
    if (value === undefined || value === null || typeof value === "string") return one
    if (typeof value === "object" && !isLongNumber(value))
      throw new Error(`\`${where}.${key}\` must be a string`)
    const message = `\`${where}.${key}\` must be a string, so it was converted to "${textOf(value)}"`
    warnings.push({ step: "", field: "", path: "", message })
    return { ...one, [key]: textOf(value) }
  }, found)
}

const EDGE_KEYS = ["source", "target", "sourceHandle", "condition"]
const NO_STEPS = "The file has no `nodes`, so there are no steps to run. Check that it is a workflow."

/** Convert a workflow that the node accepts to the form that the canvas needs. Throws for other values. */
export function normalizeDefinition(found: unknown): ParsedWorkflow {
  if (typeof found !== "object" || found === null || Array.isArray(found))
    throw new Error("a workflow must be an object")
  const isVersion1 = (found as Definition).language !== 2
  const tidy = <T>(one: T, keys: string[]) => (isVersion1 ? normalizeKeyCase(one, keys) : one)
  const definition = tidy(found as Definition, ["nodes", "edges", "language"])
  const { nodes, edges } = definition
  if (!isList(nodes ?? [])) throw new Error("`nodes` must be a list of steps")
  if (!isList(edges ?? [])) throw new Error("`edges` must be a list of edges")
  const warnings: ValidationIssue[] = nodes ? [] : [{ step: "", field: "", path: "", message: NO_STEPS }]
  return {
    definition: {
      ...definition,
      nodes: (nodes ?? []).map((node, at) =>
        coerceToStrings(tidy(node, ["id", "type", "data"]), ["id", "type"], `nodes[${at}]`, warnings),
      ),
      edges: (edges ?? []).map((edge, at) =>
        coerceToStrings(tidy(edge, EDGE_KEYS), EDGE_KEYS, `edges[${at}]`, warnings),
      ),
    },
    warnings,
  }
}

/** Replace missing and duplicate step IDs. The canvas would otherwise show one of those steps and edit all of them. */
export function withUniqueIds(definition: Definition): ParsedWorkflow {
  const known = new Set(definition.nodes!.map(({ id }) => id))
  const seen = new Set<string>()
  const warnings: ValidationIssue[] = []
  const nodes = definition.nodes!.map((node) => {
    let { id } = node
    if (!id || seen.has(id)) {
      const base = id || node.type || "step"
      id = base
      for (let number = 2; known.has(id); number++) id = `${base}_${number}`
      known.add(id)
      const why = node.id
        ? `another step has the ID ${node.id}, and the edges connect to that step`
        : "the step had no ID"
      warnings.push({ step: id, field: "", path: "", message: `is a new ID: ${why}` })
    }
    seen.add(id)
    return id === node.id ? node : { ...node, id }
  })
  return { definition: warnings.length ? { ...definition, nodes } : definition, warnings }
}

let pendingFile: File | undefined

/** Shows a file in the editor, from any other page. */
export function openInEditor(file: File) {
  pendingFile = file
  go(["editor"], { draft: "new" })
}

/** Return and clear the file that another page passed to `openInEditor`. */
export function takePendingFile(): File | undefined {
  const file = pendingFile
  pendingFile = undefined
  return file
}
