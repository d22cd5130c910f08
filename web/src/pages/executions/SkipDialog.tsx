/** The dialog that supplies a step's result instead of running the step. */

import { useState } from "react"
import { apiPath, type Json } from "../../api"
import { postWithConsent } from "../../consent"
import { uploadFilesIfLarge } from "../../files"
import { Dialog } from "../../components/basics"
import { JsonField } from "../../components/fields/Fields"
import { Form } from "../../components/Form"
import { keyOf } from "./replay"

interface SkipProps {
  execution: string
  step: { id: string; path: number[] }
  /** The step is an in-doubt write, so the dialog calls the operation "Resolve". */
  isInDoubt?: boolean
  onClose: () => void
  onDone?: () => void
}

export function SkipDialog({ execution, step, isInDoubt, onClose, onDone }: SkipProps) {
  const [value, setValue] = useState<Json>()
  const skip = async () => {
    const body = {
      value: await uploadFilesIfLarge(value ?? null),
      path: step.path,
      reason: "from the console",
    }
    await postWithConsent(apiPath("executions", execution, "steps", step.id, "skip"), body)
    onDone?.()
    return isInDoubt ? "Write resolved" : "Step skipped"
  }
  return (
    <Dialog title={`${isInDoubt ? "Resolve" : "Skip"} ${keyOf(step.id, step.path)}`} onClose={onClose}>
      <Form work={skip} onDone={onClose}>
        <p>
          {isInDoubt && "Resolve the write only if it took effect, because it is not sent again. "}
          The execution continues as if the step had returned this result.
        </p>
        <JsonField
          label="Result"
          value={value}
          onChange={setValue}
          placeholder="null"
          hint="Enter a JSON value."
        />
        <footer>
          <button className="primary">{isInDoubt ? "Resolve" : "Skip step"}</button>
        </footer>
      </Form>
    </Dialog>
  )
}
