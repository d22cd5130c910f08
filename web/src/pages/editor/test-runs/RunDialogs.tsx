/** The dialogs before a run: entering inputs, confirming writes, and supplying missing values. */

import { useEffect, useState } from "react"
import { ENDED, type ProblemLocation, type Problem, type ExecutionSummary } from "../../../api"
import { formatUtcTime, formatTime, shortId } from "../../../format"
import { sendable } from "../../../json"
import { useQuery } from "../../../live"
import { renderInlineCode, Dialog, ProblemNote, StatusMark } from "../../../components/basics"
import { ConfirmDialog } from "../../../components/Confirmation"
import { JsonField } from "../../../components/fields/Fields"
import { Form } from "../../../components/Form"
import { InputFields } from "../../../components/StartDialog"
import { useEditor } from "../editorContext"
import { hasRunAny } from "./outcomes"
import {
  capturedRequest,
  pinnedValues,
  pinPrivacyError,
  pinSizeError,
  withPinnedInputs,
  withPinnedResult,
} from "./samples"
import { useRun, type RunRequest } from "./useRunController"

export function RunDialogs() {
  const { runPrompt, setRunPrompt, start } = useRun()
  // After a result is pinned, retry the request once the workflow contains that result.
  const [pendingRequest, setPendingRequest] = useState<RunRequest>()
  useEffect(() => {
    if (!pendingRequest) return
    setPendingRequest(undefined)
    void start(pendingRequest)
  })
  const close = () => setRunPrompt((present) => (present === runPrompt ? undefined : present))
  switch (runPrompt?.about) {
    case "inputs":
      return <InputsDialog runRequest={runPrompt.runRequest} onClose={close} />
    case "writes":
      return <ConfirmWritesDialog {...runPrompt} onClose={close} />
    case "values":
      return <MissingValuesDialog {...runPrompt} onClose={close} />
    case "source":
      return <SourceDialog onClose={close} />
    case "pin":
      return (
        <PinDialog step={runPrompt.step} onPinned={() => setPendingRequest(runPrompt.then)} onClose={close} />
      )
  }
}

interface RunDialogProps {
  runRequest: RunRequest
  onClose: () => void
}

function InputsDialog({ runRequest, onClose }: RunDialogProps) {
  const { definition, change } = useEditor()
  const { inputs, masked, foreign, startRun, setRunPrompt } = useRun()
  const [given, setGiven] = useState(inputs)
  const [inputErrors, setInputErrors] = useState<ProblemLocation[]>()
  const wasPinned = Object.keys(pinnedValues(definition, "inputs")).length > 0
  const [isPinned, setPinned] = useState(wasPinned)
  const pinError = isPinned ? pinSizeError(given) : ""
  const work = async () => {
    if (pinError) return ""
    if (isPinned || wasPinned)
      change("inputs", (before) => ({
        ...before,
        rest: withPinnedInputs(before.rest, isPinned ? given : {}),
      }))
    await startRun({ ...runRequest, inputs: given }).catch((problem: Problem) => {
      setInputErrors(problem.places)
      throw problem
    })
    return ""
  }
  return (
    <Dialog title="Workflow inputs" onClose={onClose}>
      <Form work={work} onDone={onClose}>
        {foreign && runRequest.kind === "run" && (
          <p className="note wait">
            These are the inputs of execution {shortId(foreign)}, which was started outside the editor.
            Running the workflow will repeat its writes to external systems.
          </p>
        )}
        {capturedRequest(definition) && (
          <p className="note">
            These inputs come from the captured webhook request. Changes apply only to this run, unless you
            pin them.{" "}
            <button
              type="button"
              className="link"
              onClick={() => change("", (before) => ({ ...before, rest: withPinnedInputs(before.rest, {}) }))}
            >
              Remove the request
            </button>
          </p>
        )}
        {masked.length > 0 && <p className="note">Masked inputs are not filled in: {masked.join(", ")}.</p>}
        <InputFields definition={definition} values={given} onChange={setGiven} problems={inputErrors} />
        <div className="field">
          <label>
            <input type="checkbox" checked={isPinned} onChange={({ target }) => setPinned(target.checked)} />{" "}
            Pin these inputs
          </label>
          <small className={pinError ? "bad" : ""}>
            {pinError ||
              "Pinned inputs are saved with the workflow, unmasked. Otherwise, the inputs of the last run are reused."}
          </small>
        </div>
        <footer>
          <button type="button" className="quiet" onClick={() => setRunPrompt({ about: "source" })}>
            Load execution data…
          </button>
          <button className="primary">{runRequest.kind === "run" ? "Run" : "Continue"}</button>
        </footer>
      </Form>
    </Dialog>
  )
}

function ConfirmWritesDialog({ runRequest, steps, onClose }: RunDialogProps & { steps: ProblemLocation[] }) {
  const { started, setRunPrompt, runs, whole } = useRun()
  const paths = steps.map(({ path }) => path)
  const isAgain = runRequest.kind === "correct" && hasRunAny(runs, paths)
  const send = async () => {
    await started(runRequest, paths)
    onClose()
    return ""
  }
  return (
    <ConfirmDialog
      title={isAgain ? "Repeat these writes?" : "Allow these writes?"}
      button="Allow and run"
      work={send}
      onClose={onClose}
    >
      <p>
        These steps may change data in external systems, and the editor cannot undo that. Nothing has been
        sent yet.
      </p>
      {runRequest.kind === "correct" && whole && !ENDED.has(whole.execution.status) && (
        <p className="note wait">
          The previous run has not ended and may make the same writes. Cancel it first to avoid duplicates.
        </p>
      )}
      {runRequest.kind === "correct" && !isAgain && whole && ENDED.has(whole.execution.status) && (
        <p className="note wait">
          An earlier run may have made the same writes, possibly in a step with a different ID.
        </p>
      )}
      <ul className="asked">
        {steps.map(({ path, message }) => (
          <li key={path}>
            <span>
              <b>{path}</b> {renderInlineCode(message)}
            </span>
            <button
              type="button"
              aria-label={`Mock output of ${path}`}
              onClick={() => setRunPrompt({ about: "pin", step: path, then: runRequest })}
            >
              Mock output…
            </button>
          </li>
        ))}
      </ul>
    </ConfirmDialog>
  )
}

function MissingValuesDialog({ runRequest, steps, onClose }: RunDialogProps & { steps: ProblemLocation[] }) {
  const { definition } = useEditor()
  const { startRun, setRunPrompt } = useRun()
  const isStep = (id: string) => definition.nodes?.some((node) => node.id === id)
  const runBefore = async () => {
    if (runRequest.kind !== "run") await startRun({ ...runRequest, kind: "up to" })
    return ""
  }
  return (
    <Dialog title="Missing input data" onClose={onClose}>
      <Form work={runBefore} onDone={onClose}>
        <ul className="asked">
          {steps.map(({ path, message }) => (
            <li key={path}>
              <span>
                <b>{path}</b> {renderInlineCode(message)}
              </span>
              <button
                type="button"
                aria-label={`Enter value of ${path}`}
                onClick={() =>
                  setRunPrompt(
                    isStep(path)
                      ? { about: "pin", step: path, then: runRequest }
                      : { about: "inputs", runRequest },
                  )
                }
              >
                Enter value…
              </button>
            </li>
          ))}
        </ul>
        <footer>
          <button type="button" className="quiet" onClick={() => setRunPrompt({ about: "source" })}>
            Load execution data…
          </button>
          <button className="primary">Run to here</button>
        </footer>
      </Form>
    </Dialog>
  )
}

function PinDialog({ step, onPinned, onClose }: { step: string; onPinned: () => void; onClose: () => void }) {
  const { definition, change } = useEditor()
  const { outcomes } = useRun()
  const [value, setValue] = useState(() => {
    const [results, outcome] = [pinnedValues(definition, "results"), outcomes.get(step)]
    const last = outcome && !pinPrivacyError(outcome) ? outcome.value : undefined
    return Object.hasOwn(results, step) ? results[step] : last === undefined ? undefined : sendable(last)
  })
  const pinError = pinSizeError(value)
  const pin = async () => {
    if (pinError || value === undefined) return ""
    change("", (before) => ({ ...before, rest: withPinnedResult(before.rest, step, value) }))
    onPinned()
    return `Pinned the output of ${step}`
  }
  return (
    <Dialog title={`Mock output of ${step}`} onClose={onClose}>
      <Form work={pin} onDone={onClose}>
        <JsonField
          label="Output"
          value={value}
          onChange={setValue}
          rows={8}
          required
          problem={pinError}
          hint="Runs in the editor use this output instead of running the step. It is saved with the workflow, but executions that start outside the editor ignore it."
        />
        <footer>
          <button className="primary">Pin output</button>
        </footer>
      </Form>
    </Dialog>
  )
}

const EXECUTIONS_SHOWN_MAX = 20

function SourceDialog({ onClose }: { onClose: () => void }) {
  const { editHistory, definition } = useEditor()
  const { take, source } = useRun()
  const [text, setText] = useState(editHistory.base?.id ?? definition.workflow_id ?? "")
  const query = new URLSearchParams({
    limit: `${EXECUTIONS_SHOWN_MAX * 5}`,
    ...(text.trim() && { text: text.trim() }),
  })
  const { data, error } = useQuery<{ executions: ExecutionSummary[] }>(`/v1/executions?${query}`, {
    gap_ms: 2000,
  })
  const found = data?.executions
    .filter(({ tags }) => (tags.trial ?? "*") === "*")
    .slice(0, EXECUTIONS_SHOWN_MAX)
  const hasPins = Object.keys(definition._samples ?? {}).length > 0
  return (
    <Dialog title="Load execution data" onClose={onClose}>
      <div className="field">
        <label htmlFor="run-search">Search executions</label>
        <input id="run-search" type="search" value={text} onChange={({ target }) => setText(target.value)} />
        <small>
          Search by ID, workflow, tag or error.{hasPins && " Pinned data overrides the execution's data."}
        </small>
      </div>
      <ProblemNote problem={error} />
      <ul className="offered" aria-label="Executions">
        {found?.map(({ id, workflow_id, status, created_at }) => (
          <li key={id}>
            <button
              className="quiet"
              aria-current={source.execution?.includes(id)}
              onClick={() => {
                take(id)
                onClose()
              }}
            >
              <span className="mono">{shortId(id)}</span> <b>{workflow_id || "Unnamed workflow"}</b>
              <StatusMark status={status} />
              <time title={formatUtcTime(created_at)}>{formatTime(created_at)}</time>
            </button>
          </li>
        ))}
      </ul>
      {found?.length === 0 && <p className="hint">No recent executions match your search.</p>}
      {found?.length === EXECUTIONS_SHOWN_MAX && (
        <p className="hint">Only the newest are shown. Search to find others.</p>
      )}
    </Dialog>
  )
}
