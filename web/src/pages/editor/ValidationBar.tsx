/** The status bar below the canvas, which shows validation errors and warnings. */

import { renderInlineCode } from "../../components/basics"
import { Findings } from "../../components/Findings"
import type { ValidationResult } from "../../components/useValidation"
import { pluralize } from "../../format"
import { useEditor } from "./editorContext"
import { withIgnoredKey } from "./ignoredKeys"
import { placeholdersOf } from "./importers/placeholders"
import { useRun } from "./test-runs/useRunController"

/** A valid workflow gets no status color, because it can still fail when it runs. */
function summarizeValidation(
  verdict: ValidationResult | undefined,
  placeholders: number,
): [text: string, look?: string] {
  if (!verdict?.isCurrent) return ["Validating…"]
  if (verdict.errors.length) return ["Validation errors:", "is-failed"]
  if (verdict.obstacles.length) return ["Cannot run on this cluster right now:", "is-waiting"]
  if (placeholders) return [`${pluralize(placeholders, "placeholder")} to replace:`, "is-waiting"]
  return [verdict.warnings.length ? "No validation errors. Warnings:" : "No validation errors"]
}

export function ValidationBar() {
  const { verdict, choose, graph, definition, change } = useEditor()
  const { requestProblem } = useRun()
  const isEmpty = !graph.steps.length && !verdict?.errors.length
  const [text, look] = isEmpty
    ? ["No steps yet"]
    : summarizeValidation(verdict, placeholdersOf(definition).length)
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
      {requestProblem && (
        <span className="wait">
          The webhook would reject the captured request: {renderInlineCode(requestProblem.message)}
        </span>
      )}
    </div>
  )
}
