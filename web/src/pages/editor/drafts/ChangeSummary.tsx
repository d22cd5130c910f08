/** Shows the differences between two definitions, as a one-line summary and for each step. */

import { useMemo } from "react"
import type { Definition } from "../../../api"
import { More } from "../../../components/basics"
import { Changes } from "../../../components/diff/Changes"
import { diffDefinitions, type DiffStatus, summarizeDiff } from "../../../components/diff/definitionDiff"

const NAMED_MAX = 30

export function ChangeSummary({
  title,
  before,
  after,
}: {
  title: string
  before: Definition
  after: Definition
}) {
  const diff = useMemo(() => diffDefinitions(before, after), [before, after])
  const namesWithChange = (changes: Map<string, DiffStatus>, kind: DiffStatus) =>
    [...changes].filter(([, mark]) => mark === kind).map(([key]) => key.replace(/\0.*\0/, " → "))
  return (
    <section className="draft-changed" aria-label={title} tabIndex={0}>
      <h3>{title}</h3>
      <small>{summarizeDiff(diff)}</small>
      {(["added", "removed"] as const).map((mark) => {
        const names = [...namesWithChange(diff.steps, mark), ...namesWithChange(diff.edges, mark)]
        return (
          names.length > 0 && (
            <div key={mark}>
              {mark === "added" ? "Added" : "Removed"}:{" "}
              <span className="mono">{names.slice(0, NAMED_MAX).join(", ")}</span>
              <More left={names.length - NAMED_MAX} of="name" />
            </div>
          )
        )
      })}
      <Changes of={diff} />
    </section>
  )
}
