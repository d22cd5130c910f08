/** Computes the line-by-line diff of two texts. */

export interface DiffLine {
  kind: "same" | "removed" | "added"
  text: string
}

/** A run of unchanged lines that is omitted from the diff. */
export interface Gap {
  left: number
}

const CONTEXT_LINES = 3
const TABLE_MAX = 4_000_000 // With more table entries, the differing section is shown as replaced.

const linesOf = (text: string) => {
  const lines = text.split(/\r\n?|\n/)
  if (lines.at(-1) === "") lines.pop()
  return lines
}

const withKind = (lines: string[], kind: DiffLine["kind"]): DiffLine[] =>
  lines.map((text) => ({ kind, text }))

export function lineDifference(before: string, after: string): (DiffLine | Gap)[] {
  const [old, next] = [linesOf(before), linesOf(after)]
  let head = 0
  while (head < old.length && head < next.length && old[head] === next[head]) head++
  let tail = 0
  while (
    tail < old.length - head &&
    tail < next.length - head &&
    old[old.length - 1 - tail] === next[next.length - 1 - tail]
  )
    tail++
  const middle = diffByLcs(old.slice(head, old.length - tail), next.slice(head, next.length - tail))
  return collapseUnchanged([
    ...withKind(next.slice(0, head), "same"),
    ...middle,
    ...withKind(next.slice(next.length - tail), "same"),
  ])
}

/** Diff two lists of lines by their longest common subsequence. */
function diffByLcs(old: string[], next: string[]): DiffLine[] {
  const width = next.length + 1
  if ((old.length + 1) * width > TABLE_MAX) return [...withKind(old, "removed"), ...withKind(next, "added")]
  const common = new Uint16Array((old.length + 1) * width) // `TABLE_MAX` ensures that lengths fit in 16 bits.
  for (let i = old.length - 1; i >= 0; i--)
    for (let j = next.length - 1; j >= 0; j--)
      common[i * width + j] =
        old[i] === next[j]
          ? common[(i + 1) * width + j + 1] + 1
          : Math.max(common[(i + 1) * width + j], common[i * width + j + 1])
  const found: DiffLine[] = []
  let [i, j] = [0, 0]
  while (i < old.length || j < next.length) {
    if (i < old.length && j < next.length && old[i] === next[j]) {
      found.push({ kind: "same", text: next[j++] })
      i++
    } else if (
      i < old.length &&
      (j === next.length || common[(i + 1) * width + j] >= common[i * width + j + 1])
    )
      found.push({ kind: "removed", text: old[i++] })
    else found.push({ kind: "added", text: next[j++] })
  }
  return found
}

function collapseUnchanged(lines: DiffLine[]): (DiffLine | Gap)[] {
  const isNear = new Uint8Array(lines.length)
  lines.forEach(({ kind }, index) => {
    if (kind !== "same") isNear.fill(1, Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1)
  })
  const found: (DiffLine | Gap)[] = []
  lines.forEach((line, index) => {
    const last = found.at(-1)
    if (isNear[index]) found.push(line)
    else if (last && "left" in last) last.left++
    else found.push({ left: 1 })
  })
  return found
}
