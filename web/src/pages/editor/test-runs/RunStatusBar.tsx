/** The bar below the canvas: the status of the last run, why it is waiting or has failed, and its result. */

import { Square } from "lucide-react"
import { type ReactNode, useEffect } from "react"
import { apiPath, ENDED, type Execution, post } from "../../../api"
import { brief, executionDuration, pluralize } from "../../../format"
import { useQuery } from "../../../live"
import { Masked } from "../../../masks/Masked"
import { ShowButton } from "../../../masks/RevealScope"
import { ExecutionId, Collapsible, StatusMark } from "../../../components/basics"
import { ActionButton } from "../../../components/Confirmation"
import { JsonView } from "../../../components/JsonView"
import { href } from "../../../route"
import { IfPermitted } from "../../../session"
import { Diagnosis } from "../../executions/Diagnosis"
import { useEditor } from "../editorContext"
import { testedStep } from "./outcomes"
import { useRun } from "./useRunController"

export function RunStatusBar() {
  const { choose, editHistory } = useEditor()
  const { runs, live, earlier, setRunPrompt } = useRun()
  const [run] = runs
  const otherRunButton = (
    <button className="quiet" onClick={() => setRunPrompt({ about: "source" })}>
      Load execution data…
    </button>
  )
  const earlierRuns = earlier.map((one) => <EarlierRun key={one} id={one} />)
  if (!run)
    return (
      (editHistory.base || earlier.length > 0) && (
        <section className="run-line" aria-label="Last run">
          <p className="line">
            <span className="hint">No test runs yet</span>
            <span className="end">{otherRunButton}</span>
          </p>
          {earlierRuns}
        </section>
      )
    )
  const { execution, testRun } = run
  const { id, status, finished_at, final_output, tags } = execution
  const step = testedStep(run)
  const pinnedCount = step ? 0 : (testRun?.given.length ?? 0)
  return (
    <section className="run-line" aria-label="Last run">
      <p className="line" role="status">
        <b>{step ? `Test of ${step}` : tags.corrects ? "Rerun" : "Run"}</b>
        <StatusMark status={status} />
        {finished_at && <span className="hint">{executionDuration(execution, 0)}</span>}
        {pinnedCount > 0 && (
          <span className="hint" title={testRun!.given.join(", ")}>
            {pluralize(pinnedCount, "step")} did not run:{" "}
            {pinnedCount === 1 ? "its output was" : "their outputs were"}{" "}
            {tags.corrects ? "reused" : "pinned"}
          </span>
        )}
        <ExecutionId id={id} href={href(["executions", id])} />
        <span className="end">
          <ShowButton />
          {live.length > 0 && (
            <CancelButton ids={live}>
              <Square size={12} aria-hidden="true" /> Cancel
            </CancelButton>
          )}
          {otherRunButton}
        </span>
      </p>
      <Diagnosis execution={execution} onChoose={choose} />
      {earlierRuns}
      {status === "completed" && !step && (
        <Collapsible
          title={
            <>
              Output{" "}
              <code>
                <Masked text={brief(final_output, 200)} />
              </code>
            </>
          }
        >
          <JsonView value={final_output} name="workflow output" />
        </Collapsible>
      )}
    </section>
  )
}

const CancelButton = ({ ids, ...props }: { ids: string[]; className?: string; children: ReactNode }) => (
  <IfPermitted may="executions:operate">
    <ActionButton
      {...props}
      work={() =>
        Promise.all(ids.map((id) => post(apiPath("executions", id, "cancel"), { reason: "from the editor" })))
      }
      done="Cancelling"
      confirm={{
        title: "Cancel this run?",
        button: "Cancel run",
        dismiss: "Keep running",
        children: (
          <p>The run stops, and its compensation steps run if it has any. Other writes are not undone.</p>
        ),
      }}
    />
  </IfPermitted>
)

/** A row for an earlier run that the canvas no longer shows. It disappears when that run ends. */
function EarlierRun({ id }: { id: string }) {
  const { forget } = useRun()
  const { data } = useQuery<Execution>(apiPath("executions", id), { gap_ms: 1000 })
  const hasEnded = !!data && ENDED.has(data.status)
  useEffect(() => {
    if (hasEnded) forget(id)
  }, [hasEnded, id, forget])
  if (!data || hasEnded) return null
  return (
    <p className="line">
      <span className="hint">An earlier test run is still active:</span>
      <ExecutionId id={id} href={href(["executions", id])} />
      <CancelButton ids={[id]} className="link">
        Cancel earlier run
      </CancelButton>
    </p>
  )
}
