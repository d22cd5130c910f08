/** The status bar below the canvas, which shows validation errors and warnings. */

import { Findings } from "../../components/Findings"
import type { ValidationResult } from "../../components/useValidation"
import { useEditor } from "./editorContext"

function summarizeValidation(verdict: ValidationResult | undefined): [look: string, text: string] {
  if (!verdict?.isCurrent) return ["is-pending", "Checking…"]
  if (verdict.errors.length) return ["is-failed", "To be mended:"]
  if (verdict.obstacles.length) return ["is-waiting", "It would not run here at present:"]
  return ["is-completed", verdict.warnings.length ? "It runs, but look at this:" : "It runs"]
}

export function ValidationBar() {
  const { verdict, choose, graph } = useEditor()
  const isEmpty = !graph.steps.length && !verdict?.errors.length
  const [look, text] = isEmpty ? ["is-pending", "No steps yet"] : summarizeValidation(verdict)
  return (
    <div className="verdict" role="status" aria-busy={!verdict?.isCurrent} tabIndex={0}>
      <span className={`status ${look}`}>
        <i aria-hidden="true" />
        {text}
      </span>
      {verdict && <Findings verdict={verdict} onChoose={choose} />}
    </div>
  )
}
