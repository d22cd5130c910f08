/** Converts the Markdown source of a manual page, and its links, for display in the console. */

import { type Block, parseBlocks } from "../../components/markdown/parse"
import { href } from "../../route"

const FRONT_MATTER = /^---\n[^]*?\n---\n/
const CODE = /^ *```[^]*?^ *```|`[^`]+`/
const DEFINITION = /^\[([\w-]+)\]: (\S+)$/gm
const HIDDEN = /<!--[^]*?-->|<picture>[^]*?<\/picture>|^<\/?div\b.*|!\[[^\]]*\]\([^)]*\)|^\[[\w-]+\]: \S+$/
const REFERENCE = /\]\[([\w-]+)\]/
const MARKUP = new RegExp(`(${CODE.source})|${REFERENCE.source}|${HIDDEN.source}`, "gm")

export const sectionId = (anchor: string) => `section-${anchor}`

/** Parse a page without its comments, images and layout markup. Headings get the anchors that GitHub gives them. */
export function parsePage(source: string): Block[] {
  const urls = new Map([...source.matchAll(DEFINITION)].map(([, name, url]) => [name, url]))
  const text = source.replace(FRONT_MATTER, "").replace(MARKUP, (whole, code?: string, name?: string) => {
    if (name) return urls.has(name) ? `](${urls.get(name)})` : whole
    return code ?? ""
  })
  const counts = new Map<string, number>()
  return parseBlocks(text).map((block) => {
    if (block.kind !== "heading") return block
    const anchor = block.text
      .toLowerCase()
      .replace(/\]\([^)]*\)|[^\p{L}\p{N}_ -]/gu, "")
      .replaceAll(" ", "-")
    const count = counts.get(anchor) ?? 0
    counts.set(anchor, count + 1)
    return { ...block, id: sectionId(count ? `${anchor}-${count}` : anchor) }
  })
}

/** Return the console URL for a link on the page at `path`, or undefined if its target is not in the manual. */
export function resolveLink(path: string, target: string): string | undefined {
  const [file, section] = target.split("#")
  const parts = path.split("/")
  if (file) {
    if (!file.endsWith(".md")) return undefined
    parts.pop()
    for (const part of file.slice(0, -".md".length).split("/")) {
      if (part !== "..") parts.push(part)
      else if (!parts.pop()) return undefined
    }
  }
  return href(["manual", ...parts], { section })
}
