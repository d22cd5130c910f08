/** Files of other engines: which are such, and what the node makes of one. */

import { ask, type Definition } from "../../../api"
import { fromJson } from "../../../json"

export interface Construct {
  name: string
  kind: string
  verdict: "same" | "different" | "not_carried_over"
  how?: string
  workflow?: string
  steps?: string[]
}

export interface Imported {
  engine: string
  /** By their ids, the main one first. */
  workflows: Record<string, Definition>
  constructs: Construct[]
  to_make: { kind: string; name: string; about: string; type?: string }[]
  files: Record<string, string>
}

const OWN_KEY = /^(nodes|edges|language|workflow_id|inputs)$/i
const OWN_LINE = /^[ \t]*["']?(nodes|edges)["']?[ \t]*:|^["']?(language|workflow_id|inputs)["']?[ \t]*:/im
const OTHERS_LINE = /^["']?(document|do|States|connections)["']?[ \t]*:/m

/** What is no JSON, and was meant to be, counts as ours: it is told what is wrong with it. n8n has `nodes` too. */
export function isForeign(text: string, name: string): boolean {
  if (/\.py$/i.test(name)) return true
  if (!/^\s*[{[]/.test(text)) return OTHERS_LINE.test(text) || !OWN_LINE.test(text)
  try {
    const found = JSON.parse(text) as object
    const keys = Object.keys(found)
    if (Array.isArray(found) || (keys.includes("connections") && !keys.includes("edges"))) return true
    return keys.length > 0 && !keys.some((key) => OWN_KEY.test(key))
  } catch {
    return false
  }
}

/** Throws what the node has against it. */
export async function imported(file: File): Promise<Imported> {
  const init = { method: "POST", headers: { "Content-Type": "application/octet-stream" }, body: file }
  const answer = await ask(`/v1/imports?${new URLSearchParams({ name: file.name })}`, init)
  return fromJson(await answer.text()) as unknown as Imported
}
