/** Indexes the manual by section, and searches its full text. */

import { type Block, parseSpans } from "../../components/markdown/parse"
import { href } from "../../route"
import { parsePage, sectionId } from "./source"

const WORDS_MAX = 8
const EXCERPT_BEFORE = 40
const EXCERPT_AFTER = 140
const KEYWORDS = /^<!-- keywords: (.*) -->$/m

interface Section {
  heading: string
  anchor: string
  text: string
}

export interface IndexedPage {
  path: string
  title: string
  keywords: string
  sections: Section[]
}

export interface ManualMatch {
  /** The path of the Markdown file below `docs/`. */
  path: string
  title: string
  /** The heading of the best section, or "" for the top of the page. */
  heading: string
  target: string
  excerpt: [before: string, match: string, after: string]
}

const plain = (markup: string): string =>
  parseSpans(markup)
    .map(({ kind, text }) => (kind === "text" || kind === "code" || kind === "break" ? text : plain(text)))
    .join("")

function textOf(block: Block): string {
  if (block.kind === "list") return block.items.flat().map(textOf).join(" ")
  if (block.kind === "table") return block.rows.map((row) => row.map(plain).join(" · ")).join(" | ")
  return block.kind === "code" ? block.text : plain(block.text)
}

/** Build the index from the Markdown of each page, by path. */
export const indexPages = (sources: Record<string, string>): IndexedPage[] =>
  Object.entries(sources).map(([path, source]) => {
    const sections: Section[] = [{ heading: "", anchor: "", text: "" }]
    let title = ""
    for (const block of parsePage(source)) {
      if (block.kind !== "heading") sections.at(-1)!.text += `${textOf(block).replace(/\s+/g, " ")} `
      else if (!title) title = plain(block.text)
      else
        sections.push({ heading: plain(block.text), anchor: block.id!.slice(sectionId("").length), text: "" })
    }
    return { path, title, keywords: KEYWORDS.exec(source)?.[1] ?? "", sections }
  })

/** Return a pattern for the words that start with this one. A plural also matches its singular. */
function patternOf(word: string): RegExp {
  const stem = word.replace(/(?<=\p{L}{3})s$/iu, "").replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&")
  return new RegExp(`${/^\w/.test(word) ? "(?<![a-z0-9])" : ""}${stem}[a-z]*`, "gi")
}

/** Return the best section of each page that has all the words, best page first. */
export function searchManual(pages: IndexedPage[], query: string): ManualMatch[] {
  const patterns = (query.replaceAll("`", "").match(/\S+/g) ?? []).slice(0, WORDS_MAX).map(patternOf)
  if (!patterns.length) return []
  const found = pages.flatMap((page) => {
    const scored = page.sections.map((section) => ({
      page,
      section,
      score: scoreOf(page, section, patterns),
    }))
    const best = scored.reduce((one, other) => (other.score > one.score ? other : one))
    return best.score ? [best] : []
  })
  return found
    .sort((one, other) => other.score - one.score)
    .map(({ page: { path, title }, section: { heading, anchor, text } }) => ({
      path,
      title,
      heading,
      target: href(["manual", ...path.replace(/\.md$/, "").split("/")], { section: anchor }),
      excerpt: excerptOf(text.trim(), patterns),
    }))
}

/** Return 0 if a word is missing. A word counts most in a short title, and least in the text. */
function scoreOf({ title, keywords }: IndexedPage, { heading, text }: Section, patterns: RegExp[]): number {
  let score = 0
  for (const pattern of patterns) {
    const count = (within: string) => within.match(pattern)?.length ?? 0
    const inName = heading
      ? (count(heading) ? 8 : 0) + Math.min(count(title), 1)
      : (count(title) ? 20 + 20 / title.length : 0) + (count(keywords) ? 8 : 0)
    const ofWord = inName + Math.min(count(text), heading || !count(title) ? 5 : 0)
    if (!ofWord) return 0
    score += ofWord
  }
  return score
}

function excerptOf(text: string, patterns: RegExp[]): ManualMatch["excerpt"] {
  const match = patterns.map((pattern) => text.matchAll(pattern).next().value).find(Boolean)
  const [start, end] = match ? [match.index, match.index + match[0].length] : [0, 0]
  const [before, after] = [text.slice(0, start), text.slice(end)]
  return [
    before.length > EXCERPT_BEFORE ? before.slice(-EXCERPT_BEFORE).replace(/^\S*\s?/, "…") : before,
    text.slice(start, end),
    after.length > EXCERPT_AFTER ? after.slice(0, EXCERPT_AFTER).replace(/\s\S*$|$/, "…") : after,
  ]
}
