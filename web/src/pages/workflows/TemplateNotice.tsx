/** Shows the template that a workflow was created from, and whether it has been updated or withdrawn. */

import { LayoutTemplate } from "lucide-react"
import { lazy, Suspense, useState } from "react"
import { apiPath } from "../../api"
import { useQuery } from "../../live"
import { ProblemNote } from "../../components/basics"
import { type Labels, LIVE } from "../../releases/labels"
import { IfPermitted } from "../../session"
import { fullName, type TemplateOrigin, templateHref } from "../../templates/types"
import type { OpenLabelAction } from "./LabelActionDialog"

const UpdateDialog = lazy(() => import("./TemplateUpdateDialog"))

/** The prefix of the reason that the node records for a template update. */
const UPDATE_REASON_PREFIX = "updated to "

export default function TemplateNotice({
  id,
  known,
  openAction,
}: {
  id: string
  known: Labels | undefined
  openAction: OpenLabelAction
}) {
  const { data, error } = useQuery<TemplateOrigin>(apiPath("workflows", id, "template"), { gap_ms: 2000 })
  const [isUpdating, setUpdating] = useState(false)
  if (error?.status === 404) return null // The live version has no template.
  if (!data) return <ProblemNote problem={error} />
  const { origin, state, newest, withdrawn } = data
  const move = known?.moves.find(({ label }) => label === LIVE)
  const isUpdated =
    !!move?.from_version && move.to_version === data.version && move.reason.startsWith(UPDATE_REASON_PREFIX)
  const noteClass = { current: "hint", gone: "hint", newer: "note wait", withdrawn: "note bad" }[state]
  return (
    <div className={`made-from ${noteClass}`} role="group" aria-label="Source template">
      <p>
        <LayoutTemplate size={13} aria-hidden="true" /> Created from template{" "}
        {state === "gone" ? fullName(origin) : <a href={templateHref(origin)}>{fullName(origin)}</a>}
        {origin.version && ` ${origin.version}`}.{" "}
        {state === "gone" && "The template is no longer in any catalogue."}
        {state === "newer" && (
          <strong>
            {newest?.version && newest.version !== origin.version
              ? `Version ${newest.version} is available.`
              : "An update is available."}
          </strong>
        )}
        {withdrawn && (
          <>
            <strong>The template was withdrawn:</strong> {withdrawn}
          </>
        )}
      </p>
      {isUpdated && (
        <IfPermitted may="executions:operate">
          <button className="link" onClick={() => openAction({ verb: "rollback", label: LIVE })}>
            Undo update…
          </button>
        </IfPermitted>
      )}
      {state === "newer" && (
        <IfPermitted may="workflows:write">
          <button onClick={() => setUpdating(true)}>Update…</button>
        </IfPermitted>
      )}
      {isUpdating && (
        <Suspense>
          <UpdateDialog id={id} origin={origin} onClose={() => setUpdating(false)} />
        </Suspense>
      )}
    </div>
  )
}
