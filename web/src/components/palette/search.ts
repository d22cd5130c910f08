/** Matches and ranks the entries of the command palette. */

import { containsText, searchForm } from "../textSearch"

const KINDS = ["page", "action", "workflow", "manual"] as const
const MATCHES_MAX = { page: Infinity, action: Infinity, workflow: 12, manual: 5 }

export interface Result {
  title: string
  about: string
  target: string
  summary?: string
}

export interface Searchable {
  kind: (typeof KINDS)[number]
  title: string
  keywords?: string
  /** A second name that counts like the title, such as a workflow's ID. */
  id?: string
}

/** Split text into lowercase words without a plural "s", so that "secret" and "secrets" are the same word. */
const wordsOf = (text: string) =>
  (searchForm(text).match(/[\p{L}\p{N}]+/gu) ?? []).map((word) => word.replace(/(?<=...)s$/, ""))

const [NONE, SUBSTRING, KEYWORD, NAME, EXACT] = [0, 1, 2, 3, 4]

function scoreOf({ kind, title, id = title, keywords = "" }: Searchable, query: string): number {
  const wanted = wordsOf(query)
  const hasAll = (text: string) => {
    const words = wordsOf(text)
    return wanted.every((prefix) => words.some((word) => word.startsWith(prefix)))
  }
  if (wanted.length) {
    if ([title, id].some((name) => wordsOf(name).join() === wanted.join())) return EXACT
    if (hasAll(`${title} ${id}`)) return NAME
    if (hasAll(`${title} ${keywords}`)) return KEYWORD
  }
  return kind === "workflow" && containsText(`${title} ${id}`, query) ? SUBSTRING : NONE
}

/**
 * Return the entries that match the text. An exact name comes first, followed by pages, actions and workflows.
 * Manual pages are always last. Without text, the result is all pages and actions, and the first workflows.
 */
export function search<T extends Searchable>(entries: T[], text: string): T[] {
  const query = searchForm(text)
  const scored = entries
    .map((entry) => ({ entry, score: query ? scoreOf(entry, query) : Number(entry.kind !== "manual") }))
    .filter(({ score }) => score > NONE)
    .sort((one, other) => other.score - one.score)
  const found = KINDS.flatMap((kind) =>
    scored.filter(({ entry }) => entry.kind === kind).slice(0, MATCHES_MAX[kind]),
  )
  const isExact = ({ entry, score }: (typeof found)[number]) => score === EXACT && entry.kind !== "manual"
  return [...found.filter(isExact), ...found.filter((one) => !isExact(one))].map(({ entry }) => entry)
}
