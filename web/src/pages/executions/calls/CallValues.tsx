/** Shows the arguments and the result of one call. */

import { apiPath } from "../../../api"
import { Collapsible, ProblemNote } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"
import { useQuery } from "../../../live"
import { useReader } from "../../../masks/RevealScope"
import { type CallPage, callsFrom, type FunctionCall } from "./useCalls"

interface CallValuesProps {
  execution: string
  call: FunctionCall
  /** Whether the call had not ended at the selected event. */
  isOpen: boolean
}

export function CallValues({ execution, call, isOpen }: CallValuesProps) {
  const path = `${apiPath("executions", execution, "calls")}?${callsFrom(call.number, 1)}`
  const { data, error } = useQuery<CallPage>(path, { by: useReader().get })
  const found = data?.calls[0]
  if (!found) return error ? <ProblemNote problem={error} /> : <p className="hint">Loading…</p>
  const title = found.status === "failed" && !isOpen ? "Error" : "Result"
  return (
    <>
      <Collapsible title="Arguments" open>
        <JsonView value={found.arguments ?? null} name="arguments" />
      </Collapsible>
      {found.status === "registered" ? (
        <p className="note">
          This call registers a compensation, which runs if the execution fails or is cancelled.
        </p>
      ) : (
        <Collapsible title={title} open>
          {found.result !== undefined && !isOpen ? (
            <JsonView value={found.result} name={title.toLowerCase()} />
          ) : (
            <p className="hint">
              {found.status === "cancelled" && !isOpen ? "The call was cancelled." : "No result yet."}
            </p>
          )}
        </Collapsible>
      )}
    </>
  )
}
