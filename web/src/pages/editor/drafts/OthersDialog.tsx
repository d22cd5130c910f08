/** What others are drawing of the same workflow. */

import { ReactFlowProvider } from "@xyflow/react"
import { useMemo, useState } from "react"
import { at, type Definition, type Workflow } from "../../../api"
import type { Listed } from "../../../drafts/courier"
import { ago } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import { useNow, useQuery } from "../../../live"
import { Dialog, ProblemNote } from "../../../parts/basics"
import { difference, edgeKey } from "../../../parts/difference"
import { nameOf } from "../../../session"
import { drawable } from "../story"
import { Changed } from "./Changed"
import { withoutPins } from "./merge"

export function OthersDialog({ id, drafts, onClose }: { id: string; drafts: Listed[]; onClose: () => void }) {
  const [chosen, setChosen] = useState(drafts[0]?.id)
  const draft = drafts.find((one) => one.id === chosen) ?? drafts[0]
  const now = useNow(10_000)
  return (
    <Dialog title={`Drafts of ${id} by others`} onClose={onClose} wide>
      <p>Whoever saves second gets both merged, and chooses where they touch.</p>
      {draft ? (
        <>
          <div className="field">
            <select
              aria-label="Whose draft"
              value={draft.id}
              onChange={({ target }) => setChosen(target.value)}
            >
              {drafts.map((one) => (
                <option key={one.id} value={one.id}>
                  {nameOf(one.by)}: from version {one.version}, changed {ago(one.changed_at, now)}
                </option>
              ))}
            </select>
          </div>
          <Look key={`${draft.id} ${draft.revision}`} id={id} draft={draft} />
        </>
      ) : (
        <p>It was saved or discarded meanwhile.</p>
      )}
    </Dialog>
  )
}

function Look({ id, draft }: { id: string; draft: Listed }) {
  const whole = useQuery<{ workflow: Definition }>(at("drafts", draft.id), { live: false })
  const base = useQuery<Workflow>(`${at("workflows", id)}?version=${draft.version}`, { live: false })
  const shown = useMemo(() => {
    if (!whole.data || !(base.data || base.error)) return undefined
    try {
      const before = withoutPins(drawable(base.data?.workflow ?? {}))
      const after = drawable(whole.data.workflow)
      return { before, after, ...difference(before, after) }
    } catch (error) {
      return (error as Error).message
    }
  }, [whole.data, base.data, base.error])
  if (!shown) return <ProblemNote problem={whole.error} />
  if (typeof shown === "string") return <p>It cannot be drawn: {shown}.</p>
  return (
    <>
      <div className="canvas draft-picture">
        {/* Of its own, or it would be drawn on the editor's canvas. */}
        <ReactFlowProvider>
          <Canvas
            definition={shown.union}
            look={(step) => ({ mark: shown.steps.get(step) })}
            edgeClass={(edge) => shown.edges.get(edgeKey(edge)) ?? ""}
          />
        </ReactFlowProvider>
      </div>
      <Changed title={`What ${nameOf(draft.by)} has changed`} before={shown.before} after={shown.after} />
    </>
  )
}
