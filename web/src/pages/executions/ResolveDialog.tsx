/** The dialog in which a person states whether an in-doubt write took effect. */

import { useState } from "react"
import { apiPath, type Execution, type Json, post, type Write } from "../../api"
import { uploadFilesIfLarge } from "../../files"
import { ConfirmDialog } from "../../components/Confirmation"
import { JsonField } from "../../components/fields/Fields"
import { SelectField } from "../../components/fields/SimpleFields"
import { IfPermitted } from "../../session"
import { keyOf } from "./replay"

export type InDoubtWrite = Pick<Write, "execution_id" | "step" | "path" | "key"> & Partial<Write>

export interface Finding {
  outcome: "" | "effect" | "none"
  result?: Json
}

/** Resolve writes of the execution `id` or of its children. Return the status that the execution then has. */
export async function resolveWrites(id: string, writes: InDoubtWrite[], { outcome, result }: Finding) {
  const took_effect = outcome === "effect"
  const reason = "from the console"
  const body = {
    took_effect,
    result: took_effect && result !== undefined ? await uploadFilesIfLarge(result) : undefined,
    reason,
  }
  let last: Execution | undefined
  for (const { execution_id, step, path } of writes)
    last = await post<Execution>(apiPath("executions", execution_id, "steps", step, "resolve"), {
      ...body,
      path,
    })
  const hasHeldUpParent = writes.some(({ execution_id, retry_key }) => execution_id !== id && retry_key)
  if (!took_effect || !hasHeldUpParent) return last?.id === id ? last.status : undefined
  // A child has the result, and its parent follows. The node refuses that if another write would be sent again.
  return post<Execution>(apiPath("executions", id, "retry"), { reason }).then(
    ({ status }) => status,
    () => undefined,
  )
}

export function FindingFields({
  finding,
  onChange,
}: {
  finding: Finding
  onChange: (next: Finding) => void
}) {
  return (
    <>
      <SelectField
        label="Outcome of the write"
        required
        value={finding.outcome}
        onText={(outcome) => onChange({ ...finding, outcome: outcome as Finding["outcome"] })}
        options={[
          ["", "Select…"],
          ["effect", "It took effect"],
          ["none", "It did not take effect"],
        ]}
        hint={
          {
            "": "Check in the other system first. You cannot change this later.",
            effect: "It is not sent again. The execution continues when no other write is in doubt.",
            none: "It is sent again when you retry or redrive it, and it is not compensated.",
          }[finding.outcome]
        }
      />
      {finding.outcome === "effect" && (
        <JsonField
          label="Result"
          value={finding.result}
          onChange={(result) => onChange({ ...finding, result })}
          hint="Enter the JSON value that the step would have returned, or null. Later steps and its compensation read it."
        />
      )}
    </>
  )
}

/** `execution` is the one that is shown. The write may belong to one of its children. */
export function ResolveButton({ execution, write }: { execution: string; write: InDoubtWrite }) {
  const [finding, setFinding] = useState<Finding>()
  const resolve = async () =>
    (await resolveWrites(execution, [write], finding!)) === "failed"
      ? "Write resolved. The execution has not continued."
      : "Write resolved"
  return (
    <IfPermitted may="executions:operate">
      <button type="button" onClick={() => setFinding({ outcome: "" })}>
        Resolve…
      </button>
      {finding && (
        <ConfirmDialog
          title={`Resolve ${keyOf(write.step, write.path)}`}
          button="Resolve"
          isSafe
          work={resolve}
          onClose={() => setFinding(undefined)}
        >
          {write.key && (
            <p>
              The write was sent with the idempotency key <code>{write.key}</code>.
            </p>
          )}
          <FindingFields finding={finding} onChange={setFinding} />
        </ConfirmDialog>
      )}
    </IfPermitted>
  )
}
