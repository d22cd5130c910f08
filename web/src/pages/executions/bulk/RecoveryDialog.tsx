/** Previews failed executions with their in-doubt writes, and retries, resolves or forks those of one step. */

import { useEffect, useState } from "react"
import { apiPath, type ExecutionSummary, get, post, type Problem, type Write } from "../../../api"
import { ExecutionId, ProblemNote } from "../../../components/basics"
import { ConfirmDialog } from "../../../components/Confirmation"
import { CheckField, SelectField, TextField } from "../../../components/fields/SimpleFields"
import { count, pluralize } from "../../../format"
import { Masked } from "../../../masks/Masked"
import type { DiagnosisResponse } from "../Diagnosis"
import { keyOf } from "../replay"
import { type Finding, FindingFields, resolveWrites } from "../ResolveDialog"
import { CHECK_FIRST, isResent, WriteName } from "../Writes"
import { changeEach, forEachLimited, REASON } from "./changeEach"

export type RecoveryVerb = "Retry" | "Resolve" | "Fork"

const EXECUTIONS_MAX = 500
const ALL_STEPS = "All steps"

const ABOUT = {
  Retry: "Each execution continues from its unfinished steps. Writes that have succeeded are not sent again.",
  Resolve: "Every listed write gets the same outcome and result.",
  Fork: "A new execution starts from each failed step, with new idempotency keys. You are asked before it repeats a write.",
}

type Failure = ExecutionSummary & { why: DiagnosisResponse }

const groupOf = ({ workflow_id, why }: Failure) =>
  `${workflow_id || "unnamed"} · ${why.failed_step ?? "no step"}`

/** Load the diagnosis of each execution once, so that the action applies to what the preview shows. */
function useFailures(rows: ExecutionSummary[]) {
  const [failures, setFailures] = useState<Failure[]>()
  const [problem, setProblem] = useState<Problem>()
  useEffect(() => {
    const stop = new AbortController()
    const found = new Map<string, DiagnosisResponse>()
    const first = rows.slice(0, EXECUTIONS_MAX)
    forEachLimited(first, async ({ id }) =>
      found.set(id, await get(apiPath("executions", id, "why"), stop.signal)),
    ).then(
      () => setFailures(first.map((row) => ({ ...row, why: found.get(row.id)! }))),
      (error) => stop.signal.aborted || setProblem(error),
    )
    return () => stop.abort()
  }, [rows])
  return { failures, problem }
}

interface RecoveryProps {
  verb: RecoveryVerb
  rows: ExecutionSummary[]
  onClose: () => void
  onDone: () => void
}

export function RecoveryDialog({ verb, rows, onClose, onDone }: RecoveryProps) {
  const { failures, problem } = useFailures(rows)
  const [chosenGroup, setGroup] = useState<string>()
  const [resends, setResends] = useState(false)
  const [finding, setFinding] = useState<Finding>({ outcome: "" })
  const [version, setVersion] = useState("")
  const groups = Map.groupBy(failures ?? [], groupOf)
  const options = [...groups].sort(([, one], [, other]) => other.length - one.length)
  if (verb === "Retry" && groups.size > 1) options.unshift([ALL_STEPS, failures!])
  const [group, shown = []] = options.find(([name]) => name === chosenGroup) ?? options[0] ?? []
  const writesOf = ({ id, why }: Failure): Write[] =>
    why.writes.filter((write) =>
      verb === "Resolve"
        ? write.in_doubt && write.resolve && (write.step === why.failed_step || write.execution_id !== id)
        : isResent(write),
    )
  const isIncluded = (one: Failure) =>
    ({
      Retry: resends || !writesOf(one).length,
      Resolve: writesOf(one).length > 0,
      Fork: !!one.why.failed_step,
    })[verb]
  const included = new Map(shown.filter(isIncluded).map((one) => [one.id, one]))
  const inDoubt = shown.filter((one) => writesOf(one).length)
  const change = (id: string, consent: object) => {
    const one = included.get(id)!
    if (verb === "Resolve") return resolveWrites(id, writesOf(one), finding)
    const fields =
      verb === "Retry"
        ? { resend_unknown: writesOf(one).length > 0 }
        : { from_step: one.why.failed_step, path: one.why.failed_path, version: +version || undefined }
    return post(apiPath("executions", id, verb.toLowerCase()), { ...REASON, ...fields, ...consent })
  }
  const work = async () => {
    await changeEach(
      [...included.keys()],
      { Retry: "retried", Resolve: "resolved", Fork: "forked" }[verb],
      change,
    )
    onDone()
    return ""
  }
  return (
    <ConfirmDialog
      title={`${verb} failed executions`}
      button={`${verb} ${pluralize(included.size, "execution")}`}
      isSafe={!resends}
      disabled={!included.size}
      work={work}
      onClose={onClose}
      wide
    >
      <p>{ABOUT[verb]}</p>
      <ProblemNote problem={problem} />
      {!failures && !problem && <p className="hint">Loading…</p>}
      {rows.length > EXECUTIONS_MAX && (
        <p className="note">Only the first {count(EXECUTIONS_MAX)} selected executions are included.</p>
      )}
      {options.length > 1 && (
        <SelectField
          label="Failed at"
          value={group!}
          onText={(name) => (setGroup(name), setResends(false))}
          options={options.map(([name, members]) => [name, `${name} (${count(members.length)})`])}
        />
      )}
      {failures && (
        <ul className="recovery" aria-label="Executions to change" tabIndex={0}>
          {shown.map((one) => (
            <li key={one.id}>
              <ExecutionId id={one.id} />{" "}
              {one.business_key && (
                <b>
                  <Masked text={one.business_key} />
                </b>
              )}{" "}
              {one.why.failed_step && `failed at ${keyOf(one.why.failed_step, one.why.failed_path)}`}{" "}
              {!isIncluded(one) && <span className="tag">left out</span>}
              {writesOf(one).map((write) => (
                <small key={`${write.execution_id} ${keyOf(write.step, write.path)} ${write.key}`}>
                  <WriteName write={write} execution={one.id} /> is in doubt: <code>{write.key}</code>
                </small>
              ))}
            </li>
          ))}
        </ul>
      )}
      {verb === "Retry" && inDoubt.length > 0 && (
        <>
          <p className="note wait">An in-doubt write may have taken effect. {CHECK_FIRST}</p>
          <CheckField
            label={`Send the in-doubt writes of ${pluralize(inDoubt.length, "execution")} again, with the same idempotency keys`}
            value={resends}
            onChange={setResends}
          />
        </>
      )}
      {verb === "Resolve" &&
        failures &&
        (inDoubt.length ? (
          <FindingFields finding={finding} onChange={setFinding} />
        ) : (
          <p className="note">No write of this step is in doubt.</p>
        ))}
      {verb === "Fork" && (
        <TextField
          label="Workflow version"
          type="number"
          min={1}
          value={version}
          onText={setVersion}
          hint="Leave this empty to use the version of each execution."
        />
      )}
    </ConfirmDialog>
  )
}
