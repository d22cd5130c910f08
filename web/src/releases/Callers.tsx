/** Shows how another version changes a workflow's inputs, and which callers that would break. */

import { useCallback } from "react"
import { apiPath, type Definition, post } from "../api"
import { pluralize } from "../format"
import { useQuery } from "../live"
import { renderInlineCode, More } from "../components/basics"
import { CheckField } from "../components/fields/SimpleFields"

const SHOWN_MAX = 20

export interface Compatibility {
  required: string[]
  gone: string[]
  /** The affected callers. One that is not `certain` may still work, and does not block the change. */
  callers: { caller: string; workflow_id: string | null; step: string; why: string; certain: boolean }[]
  /** The number of broken callers that the user is not permitted to see. */
  hidden_callers: number
}

/** Check a version or definition against the version that `label` points to. No request is sent without `next`. */
export function useCompatibility(id: string, next: number | Definition | undefined, label: string) {
  const by = useCallback(
    async <T,>(path: string, signal?: AbortSignal) => {
      const body = { [typeof next === "number" ? "version" : "workflow"]: next, against: label }
      return { next, label, found: await post(path, body, { signal }) } as T
    },
    [next, label],
  )
  const { data, reload } = useQuery<{ next: typeof next; label: string; found: Compatibility }>(
    next ? apiPath("workflows", id, "compatibility") : null,
    { live: false, by },
  )
  return { found: data?.label === label && data.next === next ? data.found : undefined, reload }
}

export const countBrokenCallers = (found: Compatibility | undefined) =>
  found ? found.callers.filter(({ certain }) => certain).length + found.hidden_callers : 0

export const ForceCheckbox = (field: { value: boolean; onChange: (isForced: boolean) => void }) => (
  <CheckField label="Proceed anyway" required {...field} />
)

interface CallersProps {
  found: Compatibility | undefined
  isForced: boolean
  /** Omitted if the action does not move a label yet. */
  onForced?: (isForced: boolean) => void
}

export function Callers({ found, isForced, onForced }: CallersProps) {
  const broken = countBrokenCallers(found)
  if (!found || !(broken + found.required.length + found.gone.length)) return null
  const { required, gone, callers } = found
  return (
    <>
      <div
        className={`note ${broken && onForced ? "bad" : "wait"}`}
        role="status"
        aria-label="Breaking changes"
      >
        {required.length > 0 && `Newly required inputs: ${required.join(", ")}. `}
        {gone.length > 0 && `Removed inputs: ${gone.join(", ")}. `}
        {broken ? (
          <strong>
            {onForced ? "This breaks" : "Releasing this version would break"} {pluralize(broken, "caller")}:
          </strong>
        ) : callers.length ? (
          `This may affect ${pluralize(callers.length, "caller")}:`
        ) : (
          "No workflows or triggers break, but API clients that start this workflow might."
        )}
        <ul>
          {callers.slice(0, SHOWN_MAX).map(({ caller, step, why, certain }, index) => (
            <li key={index}>
              <b>{caller}</b>
              {step && `, step ${step}`}: {renderInlineCode(why)}
              {broken > 0 && !certain && <em> (may still start)</em>}
            </li>
          ))}
          {found.hidden_callers > 0 && (
            <li>{found.hidden_callers} that you do not have permission to view</li>
          )}
        </ul>
        <More left={callers.length - SHOWN_MAX} of="caller" />
      </div>
      {broken > 0 && onForced && <ForceCheckbox value={isForced} onChange={onForced} />}
    </>
  )
}
