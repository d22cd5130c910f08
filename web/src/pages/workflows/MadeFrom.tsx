/** The template that a workflow is made from, and what has become of it. */

import { LayoutTemplate } from "lucide-react"
import { lazy, Suspense, useState } from "react"
import { at } from "../../api"
import { useQuery } from "../../live"
import { ProblemNote } from "../../parts/basics"
import { type Labels, LIVE } from "../../releases/labels"
import { If } from "../../session"
import { fullName, type Origin, pageOf } from "../../templates/shapes"
import type { Ask } from "./Moving"

const UpdateDialog = lazy(() => import("./UpdateDialog"))

/** How the node begins the reason of an update. */
const UPDATED = "updated to "

export default function MadeFrom({ id, known, ask }: { id: string; known: Labels | undefined; ask: Ask }) {
  const { data, error } = useQuery<Origin>(at("workflows", id, "template"), { gap_ms: 2000 })
  const [isUpdating, setUpdating] = useState(false)
  if (error?.status === 404) return null // the live version is made from none
  if (!data) return <ProblemNote problem={error} />
  const { origin, state, newest, withdrawn } = data
  const move = known?.moves.find(({ label }) => label === LIVE)
  const isUpdated =
    !!move?.from_version && move.to_version === data.version && move.reason.startsWith(UPDATED)
  const look = { current: "hint", gone: "hint", newer: "note wait", withdrawn: "note bad" }[state]
  return (
    <div className={`made-from ${look}`} role="group" aria-label="Its template">
      <p>
        <LayoutTemplate size={13} aria-hidden="true" /> Made from the template{" "}
        {state === "gone" ? fullName(origin) : <a href={pageOf(origin)}>{fullName(origin)}</a>}
        {origin.version && ` ${origin.version}`}. {state === "gone" && "No catalogue has it any more."}
        {state === "newer" && (
          <strong>
            {newest?.version && newest.version !== origin.version
              ? `There is a version ${newest.version}.`
              : "It has changed since."}
          </strong>
        )}
        {withdrawn && (
          <>
            <strong>It is withdrawn:</strong> {withdrawn}
          </>
        )}
      </p>
      {isUpdated && (
        <If may="executions:operate">
          <button className="link" onClick={() => ask({ verb: "rollback", label: LIVE })}>
            Undo the update…
          </button>
        </If>
      )}
      {state === "newer" && (
        <If may="workflows:write">
          <button onClick={() => setUpdating(true)}>Update…</button>
        </If>
      )}
      {isUpdating && (
        <Suspense>
          <UpdateDialog id={id} origin={origin} onClose={() => setUpdating(false)} />
        </Suspense>
      )}
    </div>
  )
}
