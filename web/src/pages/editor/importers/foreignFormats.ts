/** Detects the workflow files of other engines, and sends them to the server for conversion. */

import { apiFetch, type Definition } from "../../../api"
import { fromJson } from "../../../json"

export interface Construct {
  name: string
  kind: string
  verdict: "same" | "different" | "not_carried_over"
  how?: string
  workflow?: string
  steps?: string[]
  /** The messages of its placeholder steps at the time of the import. */
  placeholders?: string[]
}

export interface Prerequisite {
  kind: string
  name: string
  about: string
  type?: string
}

export interface ImportResult {
  engine: string
  /** The converted workflows by ID, with the main one first. */
  workflows: Record<string, Definition>
  constructs: Construct[]
  to_make: Prerequisite[]
  files: Record<string, string>
}

const NATIVE_KEY = /^(nodes|edges|language|workflow_id|inputs)$/i
const NATIVE_YAML_LINE =
  /^[ \t]*["']?(nodes|edges)["']?[ \t]*:|^["']?(language|workflow_id|inputs)["']?[ \t]*:/im
const FOREIGN_YAML_LINE = /^["']?(document|do|States|connections)["']?[ \t]*:/m

/**
 * Return whether a file comes from another engine.
 *
 * Malformed JSON counts as native, so that the user sees its syntax error. A `nodes` key is not enough to decide,
 * because n8n has one too.
 */
export function isForeign(text: string, name: string): boolean {
  if (/\.py$/i.test(name)) return true
  if (!/^\s*[{[]/.test(text)) return FOREIGN_YAML_LINE.test(text) || !NATIVE_YAML_LINE.test(text)
  try {
    const found = JSON.parse(text) as object
    const keys = Object.keys(found)
    if (Array.isArray(found) || (keys.includes("connections") && !keys.includes("edges"))) return true
    return keys.length > 0 && !keys.some((key) => NATIVE_KEY.test(key))
  } catch {
    return false
  }
}

/** Convert the text of a file on the server. Throws if the server rejects it. */
export async function importFile(name: string, text: string): Promise<ImportResult> {
  const init = { method: "POST", headers: { "Content-Type": "application/octet-stream" }, body: text }
  const response = await apiFetch(`/v1/imports?${new URLSearchParams({ name })}`, init)
  return fromJson(await response.text()) as unknown as ImportResult
}
