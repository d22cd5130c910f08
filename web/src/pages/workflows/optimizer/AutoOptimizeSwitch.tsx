/** The switch that lets the cluster automatically try suggestions that cannot change a result. */

import { useState } from "react"
import { apiPath, send } from "../../../api"
import { formatTime } from "../../../format"
import { runWithToast, renderInlineCode } from "../../../components/basics"
import { ConfirmDialog } from "../../../components/Confirmation"
import { nameOf, usePermission } from "../../../session"
import type { OptimizerState } from "./types"
import { nameSuggestions } from "./descriptions"

export function AutoOptimizeSwitch({ of: { id, auto, suggestions, trying } }: { of: OptimizerState }) {
  const [isConfirming, setConfirming] = useState(false)
  const canWrite = usePermission("workflows:write")
  const put = (on: boolean) => send("PUT", apiPath("workflows", id, "suggestions", "auto"), { on })
  const by =
    auto.on && auto.by && `by ${nameOf(auto.by)}${auto.until ? `, until ${formatTime(auto.until)}` : ""}`
  if (!canWrite) return <p className="hint">Auto-optimize is {auto.on ? `on${by && `, ${by}`}` : "off"}.</p>
  const eligible = suggestions.filter(({ state, needs_person }) => state === "open" && !needs_person)
  const off = trying ? "Auto-optimize is off. The current test continues." : "Auto-optimize is off"
  return (
    <div className="line">
      <button
        className="quiet switch"
        role="switch"
        title="Automatically test suggestions that cannot change a result"
        aria-checked={auto.on}
        onClick={() => (auto.on ? void runWithToast(off, () => put(false)) : setConfirming(true))}
      >
        <i aria-hidden="true" /> Auto-optimize
      </button>
      {by && <small>{by}</small>}
      {isConfirming && (
        <ConfirmDialog
          title={`Optimize ${id} automatically`}
          button="Turn on"
          isSafe
          disabled={!!auto.refused}
          work={() => put(true).then(() => "Auto-optimize is on")}
          onClose={() => setConfirming(false)}
        >
          <p>
            The cluster tests suggestions that cannot change a result: retries, timeouts, hedging, resource
            sizes, placement and concurrency. Each test is a canary release that uses your permissions, and is
            rolled back unless it delivers the predicted gain. Other suggestions need manual review.
          </p>
          {auto.refused ? (
            <p className="note wait">Auto-optimize cannot be turned on: {renderInlineCode(auto.refused)}</p>
          ) : (
            <p>
              {eligible.length
                ? `Currently eligible: ${nameSuggestions(eligible.map(({ number }) => number))}.`
                : "No suggestions are currently eligible."}
            </p>
          )}
        </ConfirmDialog>
      )}
    </div>
  )
}
