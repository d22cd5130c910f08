/** Below the canvas: whether it runs, and what is wrong. */

import { Findings } from "../../parts/Findings"
import { useEditing } from "./editing"

export function VerdictLine() {
  const { verdict, choose } = useEditing()
  const faults = verdict?.faults ?? []
  return (
    <div className="verdict" role="status">
      {!verdict ? (
        "Checking…"
      ) : (
        <>
          {!faults.length && (
            <span className="status is-completed">
              <i aria-hidden="true" />
              {verdict.warnings.length ? "It runs, but look at this:" : "It runs"}
            </span>
          )}
          <Findings verdict={verdict} onChoose={choose} />
        </>
      )}
    </div>
  )
}
