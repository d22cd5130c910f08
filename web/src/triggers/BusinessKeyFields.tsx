/** A trigger's settings for business keys: the conflict rule, or the signal that it sends by key. */

import { CollapsibleFields } from "../components/fields/CollapsibleFields"
import { CheckField, SelectField, TextField } from "../components/fields/SimpleFields"
import { CONFLICT_RULES } from "../components/StartDialog"

export type BusinessKeySettings = {
  on_conflict?: string
  signal?: { name: string; key: string; payload?: string; start?: boolean }
}

/** Return whether a trigger can start an execution, and so needs inputs. */
export const startsWorkflow = ({ signal }: BusinessKeySettings) => !signal || !!signal.start

interface BusinessKeyFieldsProps {
  value: BusinessKeySettings
  /** The expression for the delivered data. A trigger without one cannot send a signal. */
  source?: "request.body" | "schedule.event"
  onChange: (changes: BusinessKeySettings) => void
  problemAt: (field: string) => string | undefined
}

export function BusinessKeyFields({
  value: { on_conflict, signal },
  source,
  onChange,
  problemAt,
}: BusinessKeyFieldsProps) {
  const field = (name: "name" | "key" | "payload") => ({
    value: signal?.[name] ?? "",
    onText: (text: string) => onChange({ signal: { ...signal!, [name]: text || undefined } }),
    problem: problemAt(`signal.${name}`),
  })
  return (
    <CollapsibleFields
      title="Business key"
      hasValues={!!(signal || on_conflict)}
      isWrong={["on_conflict", "signal", "signal.name", "signal.key", "signal.payload"].some(problemAt)}
    >
      {(source || signal) && (
        <CheckField
          label="Send a signal to the execution with a business key"
          value={!!signal}
          onChange={(isOn) =>
            onChange({ signal: isOn ? { name: "", key: "" } : undefined, on_conflict: undefined })
          }
          hint={problemAt("signal") ?? "By default, the trigger starts a new execution."}
        />
      )}
      {signal ? (
        <>
          <TextField label="Signal name" {...field("name")} required />
          <TextField
            label="Key expression"
            className="mono"
            {...field("key")}
            placeholder={`e.g. ${source}.order_id`}
            required
          />
          <TextField label="Payload expression" className="mono" {...field("payload")} placeholder={source} />
          <CheckField
            label="Start the workflow if no execution has the key"
            value={!!signal.start}
            onChange={(isOn) => onChange({ signal: { ...signal, start: isOn || undefined } })}
          />
        </>
      ) : (
        <SelectField
          label="If the key is in use"
          value={on_conflict ?? "queue"}
          onText={(rule) => onChange({ on_conflict: rule === "queue" ? undefined : rule })}
          options={CONFLICT_RULES}
          hint="Applies only if the workflow has a business key."
          problem={problemAt("on_conflict")}
        />
      )}
    </CollapsibleFields>
  )
}
