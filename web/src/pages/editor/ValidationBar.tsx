/** The status bar below the canvas, which shows validation errors and warnings. */

import { Findings } from "../../components/Findings"
import type { ValidationResult } from "../../components/useValidation"
import { useEditor } from "./editorContext"
import { withIgnoredKey } from "./ignoredKeys"

/** A valid workflow gets no status color, because it can still fail when it runs. */
function summarizeValidation(verdict: ValidationResult | undefined): [text: string, look?: string] {
  if (!verdict?.isCurrent) return ["Validating…"]
  if (verdict.errors.length) return ["Validation errors:", "is-failed"]
  if (verdict.obstacles.length) return ["Cannot run on this cluster right now:", "is-waiting"]
  return [verdict.warnings.length ? "No validation errors. Warnings:" : "No validation errors"]
}

export function ValidationBar() {
  const { verdict, choose, graph, change } = useEditor()
  const isEmpty = !graph.steps.length && !verdict?.errors.length
  const [text, look] = isEmpty ? ["No steps yet"] : summarizeValidation(verdict)
  return (
    <div className="verdict" role="status" aria-busy={!verdict?.isCurrent} tabIndex={0}>
      <span className={look && `status ${look}`}>
        {look && <i aria-hidden="true" />}
        {text}
      </span>
      {verdict && (
        <Findings
          verdict={verdict}
          onChoose={choose}
          onIgnoreKey={(path) => verdict.isCurrent && change("", (before) => withIgnoredKey(before, path))}
        />
      )}
    </div>
  )
}
