/** Parses Markdown into blocks and spans. HTML other than `<br>` and unknown syntax remain plain text. */

export type Block =
  | { kind: "heading"; text: string; level: number; id?: string }
  | { kind: "paragraph" | "code"; text: string }
  | { kind: "list"; start?: number; items: Block[][] } // Only a numbered list has a `start`.
  | { kind: "table"; head: string[]; rows: string[][] }

export interface Span {
  kind: "text" | "code" | "strong" | "emphasis" | "link" | "break"
  text: string
  target?: string
}

const FENCE = /^ {0,3}(```|~~~)/
const HEADING = /^(#{1,6}) +/
const ITEM = /^ {0,8}(?:[-*+]|(\d{1,9})[.)]) +/
const LIST_DEPTH_MAX = 6
const TABLE_SEPARATOR = /^[ :|-]+$/

const cellsOf = (line: string) =>
  line
    .trim()
    .replace(/^\||(?<!\\)\|$/g, "")
    .split(/(?<!\\)\|/)
    .map((cell) => cell.trim().replaceAll("\\|", "|"))

export function parseBlocks(text: string, depth = 0): Block[] {
  const lines = text.split(/\r\n?|\n/)
  const blocks: Block[] = []
  let at = 0
  const takeWhile = (isPart: (line: string) => boolean) => {
    const start = at
    while (at < lines.length && isPart(lines[at])) at++
    return lines.slice(start, at)
  }
  const isContinuation = (line: string) =>
    !!line.trim() && ![FENCE, HEADING, ITEM].some((one) => one.test(line))
  const readParagraph = (first: string) =>
    [first, ...takeWhile(isContinuation)].map((line) => line.trim()).join(" ")
  while (at < lines.length) {
    const line = lines[at++]
    const [fence, heading, item] = [FENCE, HEADING, ITEM].map((one) => one.exec(line))
    if (!line.trim()) continue
    if (fence) {
      blocks.push({
        kind: "code",
        text: takeWhile((one) => !one.trimStart().startsWith(fence[1])).join("\n"),
      })
      at++
    } else if (heading)
      blocks.push({ kind: "heading", text: line.slice(heading[0].length), level: heading[1].length })
    else if (item && depth < LIST_DEPTH_MAX) {
      const [width, start, last] = [item[0].length, item[1] ? Number(item[1]) : undefined, blocks.at(-1)]
      const first = readParagraph(line.slice(width))
      const rest = takeWhile((one) => !one.slice(0, width).trim()).map((one) => one.slice(width))
      const content = parseBlocks([first, ...rest].join("\n"), depth + 1)
      if (last?.kind === "list" && typeof last.start === typeof start) last.items.push(content)
      else blocks.push({ kind: "list", start, items: [content] })
    } else if (line.includes("|") && TABLE_SEPARATOR.test(lines[at] ?? "") && lines[at].includes("-")) {
      at++
      blocks.push({
        kind: "table",
        head: cellsOf(line),
        rows: takeWhile((one) => one.includes("|")).map(cellsOf),
      })
    } else blocks.push({ kind: "paragraph", text: readParagraph(line) })
  }
  return blocks
}

const SPAN =
  /`([^`]+)`|\*\*((?:`[^`]+`|[^*`]|\*[^*`]+\*)+?)\*\*(?!\*)|\*(?!\s)((?:`[^`]+`|[^*`])+)\*|!?\[((?:`[^`]+`|[^[\]`])*)\]\(([^()[\]\s]+)\)|<br>/g

/**
 * Parse inline markup. The text of a link or of emphasis can contain more markup.
 *
 * Only HTTP(S) URLs, and targets for which `resolve` returns a URL, become links. Images become links too, so that
 * nothing is fetched.
 */
export function parseSpans(text: string, resolve?: (target: string) => string | undefined): Span[] {
  const spans: Span[] = []
  let end = 0
  for (const found of text.matchAll(SPAN)) {
    const [whole, code, strong, emphasis, title, target] = found
    spans.push({ kind: "text", text: text.slice(end, found.index) })
    end = found.index + whole.length
    if (code) spans.push({ kind: "code", text: code })
    else if (strong) spans.push({ kind: "strong", text: strong })
    else if (emphasis) spans.push({ kind: "emphasis", text: emphasis })
    else if (!target) spans.push({ kind: "break", text: "\n" })
    else {
      const url = /^https?:\/\//i.test(target) ? target : resolve?.(target)
      spans.push(...(url ? [{ kind: "link" as const, text: title || url, target: url }] : parseSpans(title)))
    }
  }
  return [...spans, { kind: "text" as const, text: text.slice(end) }].filter((span) => span.text)
}
