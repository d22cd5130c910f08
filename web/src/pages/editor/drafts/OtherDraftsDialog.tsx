/** A dialog that shows other users' drafts of the same workflow. */

import { ReactFlowProvider } from "@xyflow/react"
import { useMemo, useState } from "react"
import { apiPath, type Definition, type Workflow } from "../../../api"
import type { RemoteDraftSummary } from "../../../drafts/draftSync"
import { ago } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import { useNow, useQuery } from "../../../live"
import { Dialog, ProblemNote } from "../../../components/basics"
import { diffDefinitions, edgeKey } from "../../../components/diff/definitionDiff"
import { nameOf } from "../../../session"
import { normalizeForCanvas } from "../editHistory"
import { ChangeSummary } from "./ChangeSummary"
import { withoutPins } from "./merge"

export function OtherDraftsDialog({
  id,
  drafts,
  onClose,
}: {
  id: string
  drafts: RemoteDraftSummary[]
  onClose: () => void
}) {
  const [chosen, setChosen] = useState(drafts[0]?.id)
  const draft = drafts.find((one) => one.id === chosen) ?? drafts[0]
  const now = useNow(10_000)
  return (
    <Dialog title={`Other users' drafts of ${id}`} onClose={onClose} wide>
      <p>If someone saves before you, you can merge their changes with yours and resolve any conflicts.</p>
      {draft ? (
        <>
          <div className="field">
            <select aria-label="Draft" value={draft.id} onChange={({ target }) => setChosen(target.value)}>
              {drafts.map((one) => (
                <option key={one.id} value={one.id}>
                  {nameOf(one.by)}: based on version {one.version}, changed {ago(one.changed_at, now)}
                </option>
              ))}
            </select>
          </div>
          <DraftPreview key={`${draft.id} ${draft.revision}`} id={id} draft={draft} />
        </>
      ) : (
        <p>This draft has been saved or discarded.</p>
      )}
    </Dialog>
  )
}

function DraftPreview({ id, draft }: { id: string; draft: RemoteDraftSummary }) {
  const fullDraft = useQuery<{ workflow: Definition }>(apiPath("drafts", draft.id), { live: false })
  const base = useQuery<Workflow>(`${apiPath("workflows", id)}?version=${draft.version}`, { live: false })
  const shown = useMemo(() => {
    if (!fullDraft.data || !(base.data || base.error)) return undefined
    try {
      const before = withoutPins(normalizeForCanvas(base.data?.workflow ?? {}))
      const after = normalizeForCanvas(fullDraft.data.workflow)
      return { before, after, ...diffDefinitions(before, after) }
    } catch (error) {
      return (error as Error).message
    }
  }, [fullDraft.data, base.data, base.error])
  if (!shown) return <ProblemNote problem={fullDraft.error} />
  if (typeof shown === "string") return <p>This draft cannot be displayed: {shown}.</p>
  return (
    <>
      <div className="canvas draft-picture">
        {/* Without its own provider, this graph would appear on the editor's canvas. */}
        <ReactFlowProvider>
          <Canvas
            definition={shown.union}
            look={(step) => ({ mark: shown.steps.get(step) })}
            edgeClass={(edge) => shown.edges.get(edgeKey(edge)) ?? ""}
          />
        </ReactFlowProvider>
      </div>
      <ChangeSummary title={`Changes by ${nameOf(draft.by)}`} before={shown.before} after={shown.after} />
    </>
  )
}
