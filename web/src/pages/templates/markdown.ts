/** Parses the Markdown of a README into blocks and spans. HTML and unknown syntax remain plain text. */

export type Block =
  | { kind: "heading" | "paragraph" | "code"; text: string }
  | { kind: "list"; isNumbered: boolean; items: string[] }
  | { kind: "table"; head: string[]; rows: string[][] }

export interface Span {
  kind: "text" | "code" | "strong" | "emphasis" | "link"
  text: string
  target?: string
}

const FENCE = /^ {0,3}(```|~~~)/
const HEADING = /^#{1,6} +/
const ITEM = /^ {0,8}(?:[-*+]|(\d{1,9})[.)]) +/
const TABLE_SEPARATOR = /^[ :|-]+$/

const cellsOf = (line: string) =>
  line
    .trim()
    .replace(/^\||(?<!\\)\|$/g, "")
    .split(/(?<!\\)\|/)
    .map((cell) => cell.trim().replaceAll("\\|", "|"))

export function parseBlocks(text: string): Block[] {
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
    const [fence, item, last] = [FENCE.exec(line), ITEM.exec(line), blocks.at(-1)]
    if (!line.trim()) continue
    if (fence) {
      blocks.push({
        kind: "code",
        text: takeWhile((one) => !one.trimStart().startsWith(fence[1])).join("\n"),
      })
      at++
    } else if (HEADING.test(line)) blocks.push({ kind: "heading", text: line.replace(HEADING, "") })
    else if (item) {
      const [isNumbered, rest] = [!!item[1], readParagraph(line.slice(item[0].length))]
      if (last?.kind === "list" && last.isNumbered === isNumbered) last.items.push(rest)
      else blocks.push({ kind: "list", isNumbered, items: [rest] })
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

const SPAN = /`([^`]+)`|\*\*([^*]+)\*\*|\*([^*\s][^*]*)\*|!?\[([^[\]]*)\]\(([^()[\]\s]+)\)/g

/** Parse inline markup. Only HTTP(S) URLs become links. Images become links too, so that nothing is fetched. */
export function parseSpans(text: string): Span[] {
  const spans: Span[] = []
  let end = 0
  for (const found of text.matchAll(SPAN)) {
    const [whole, code, strong, emphasis, title, target] = found
    spans.push({ kind: "text", text: text.slice(end, found.index) })
    end = found.index + whole.length
    if (code) spans.push({ kind: "code", text: code })
    else if (strong) spans.push({ kind: "strong", text: strong })
    else if (emphasis) spans.push({ kind: "emphasis", text: emphasis })
    else if (/^https?:\/\//i.test(target)) spans.push({ kind: "link", text: title || target, target })
    else spans.push({ kind: "text", text: title })
  }
  return [...spans, { kind: "text" as const, text: text.slice(end) }].filter((span) => span.text)
}
