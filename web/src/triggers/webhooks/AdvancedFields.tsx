/** A webhook's less common settings: input mapping, CORS, deduplication, the response and concurrency. */

import { useState } from "react"
import { renderInlineCode } from "../../components/basics"
import { CollapsibleFields } from "../../components/fields/CollapsibleFields"
import { LinesField } from "../../components/fields/Fields"
import { CheckField, SelectField, TextField } from "../../components/fields/SimpleFields"
import { useStartDefinition } from "../../releases/useStartDefinition"
import { ConcurrencyFields } from "../commonFields"
import { InputMapping } from "../InputMapping"
import { defaultStatusOf, type WebhookDefinition } from "./types"

const FIELDS: (keyof WebhookDefinition)[] = [
  "inputs",
  "cors_origins",
  "deduplicate_by",
  "retry_failed",
  "status",
  "wait_for_result",
  "concurrency",
]

interface AdvancedFieldsProps {
  definition: WebhookDefinition
  onChange: (changes: Partial<WebhookDefinition>) => void
  /** Returns the error of a field, or of any part of it. */
  problemIn: (field: string) => string | undefined
}

export function AdvancedFields({ definition, onChange, problemIn }: AdvancedFieldsProps) {
  const { workflow, version, inputs } = definition
  const { data: target } = useStartDefinition(workflow, version)
  const [hasValues] = useState(FIELDS.some((field) => definition[field] !== undefined))
  return (
    <CollapsibleFields title="Advanced" hasValues={hasValues} isWrong={FIELDS.some(problemIn)}>
      <SelectField
        label="Input mapping"
        value={inputs ? "custom" : ""}
        onText={(mode) => onChange({ inputs: mode ? {} : undefined })}
        options={[
          ["", "Fill inputs from the body"],
          ["custom", "Map request fields to inputs"],
        ]}
        hint={
          !inputs &&
          renderInlineCode(
            "Each declared input gets the body's field of the same name. " +
              "`inputs.request` has `method`, `headers`, `query` and `body`.",
          )
        }
        problem={inputs ? undefined : problemIn("inputs")}
      />
      {inputs && target && (
        <InputMapping
          key={workflow}
          definition={target}
          inputs={inputs}
          onChange={(next) => onChange({ inputs: next })}
          hint={renderInlineCode(
            "Use templates such as `{{ request.body.order_id }}`, `{{ request.query.page }}` or `{{ request }}`.",
          )}
          problem={problemIn("inputs")}
        />
      )}
      <LinesField
        label="CORS origins"
        value={definition.cors_origins}
        onChange={(origins) => onChange({ cors_origins: origins as string[] | undefined })}
        hint="Sites that may call this webhook from a browser, such as https://shop.example, or * for all"
        refused={problemIn("cors_origins")}
      />
      <TextField
        label="Deduplicate by"
        className="mono"
        value={definition.deduplicate_by ?? ""}
        onText={(expression) => onChange({ deduplicate_by: expression || undefined })}
        hint={renderInlineCode(
          "An expression such as `body.update_id`. Requests with the same value start only one execution. " +
            "The default is the sender's delivery ID.",
        )}
        problem={problemIn("deduplicate_by")}
      />
      <CheckField
        label="Retry a failed execution when its delivery is repeated"
        value={!!definition.retry_failed}
        onChange={(isOn) => onChange({ retry_failed: isOn || undefined })}
      />
      <TextField
        label="Response status"
        type="number"
        min={200}
        max={299}
        value={`${definition.status ?? ""}`}
        onText={(status) => onChange({ status: status ? Number(status) : undefined })}
        placeholder={`${defaultStatusOf(definition)}`}
        hint="The status of the immediate response. A respond step sets its own status."
        problem={problemIn("status")}
      />
      <CheckField
        label="Wait for the workflow and respond with its result"
        value={!!definition.wait_for_result}
        onChange={(isOn) => onChange({ wait_for_result: isOn || undefined })}
        hint="The caller waits for up to a minute. A workflow with a respond step does not need this setting."
      />
      <ConcurrencyFields
        value={definition.concurrency}
        defaultPolicy="queue"
        isUnlimitedByDefault
        onChange={(concurrency) => onChange({ concurrency: concurrency as WebhookDefinition["concurrency"] })}
        problem={problemIn("concurrency")}
      />
    </CollapsibleFields>
  )
}
