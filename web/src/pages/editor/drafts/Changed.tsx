/** What somebody has made of a version: in a line, and step by step. */

import { useMemo } from "react"
import type { Definition } from "../../../api"
import { More } from "../../../parts/basics"
import { Changes } from "../../../parts/Changes"
import { difference, type Mark, told } from "../../../parts/difference"

const NAMED_MAX = 30

export function Changed({ title, before, after }: { title: string; before: Definition; after: Definition }) {
  const found = useMemo(() => difference(before, after), [before, after])
  const marked = (marks: Map<string, Mark>, wanted: Mark) =>
    [...marks].filter(([, mark]) => mark === wanted).map(([key]) => key.replace(/\0.*\0/, " → "))
  return (
    <section className="draft-changed" aria-label={title} tabIndex={0}>
      <h3>{title}</h3>
      <small>{told(found)}</small>
      {(["added", "removed"] as const).map((mark) => {
        const names = [...marked(found.steps, mark), ...marked(found.edges, mark)]
        return (
          names.length > 0 && (
            <div key={mark}>
              {mark}: <span className="mono">{names.slice(0, NAMED_MAX).join(", ")}</span>
              <More left={names.length - NAMED_MAX} of="name" />
            </div>
          )
        )
      })}
      <Changes of={found} />
    </section>
  )
}
