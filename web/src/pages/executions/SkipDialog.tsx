/** The dialog that supplies a step's result instead of running the step. */

import { useState } from "react"
import { apiPath, type Json } from "../../api"
import { postWithConsent } from "../../consent"
import { uploadFilesIfLarge } from "../../files"
import { ConfirmDialog } from "../../components/Confirmation"
import { JsonField } from "../../components/fields/Fields"
import { keyOf } from "./replay"

interface SkipProps {
  execution: string
  step: { id: string; path: number[] }
  onClose: () => void
}

export function SkipDialog({ execution, step, onClose }: SkipProps) {
  const [value, setValue] = useState<Json>()
  const skip = async () => {
    const body = {
      value: await uploadFilesIfLarge(value ?? null),
      path: step.path,
      reason: "from the console",
    }
    await postWithConsent(apiPath("executions", execution, "steps", step.id, "skip"), body)
    return "Step skipped"
  }
  return (
    <ConfirmDialog
      title={`Skip ${keyOf(step.id, step.path)}`}
      button="Skip step"
      isSafe
      work={skip}
      onClose={onClose}
    >
      <p>The step does not run. The execution continues as if it had returned this result.</p>
      <JsonField
        label="Result"
        value={value}
        onChange={setValue}
        placeholder="null"
        hint="Enter a JSON value."
      />
    </ConfirmDialog>
  )
}
