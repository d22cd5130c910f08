/** Form fields for checking the permissions of a step. */

import { TextField } from "../../components/fields/SimpleFields"

/** Maps each action to its label, the label of its resource field, and an example resource. */
export const STEP_ACTIONS: Record<string, [string, string, string]> = {
  connect: ["a step: connect", "to this host and port", "api.bank.example:443"],
  secret: ["a step: read a secret", "of this name", "refund_db"],
  use: ["a step: use a connection", "of this name", "shop"],
  identity: ["a step: show its name", "to this audience", "sts.amazonaws.com"],
  write: ["a step: write", "to this folder", "/data/out"],
}

interface Props {
  action: string
  step: string
  thing: string
  set: (name: "step" | "thing") => (value: string) => void
}

export function StepCheckFields({ action, step, thing, set }: Props) {
  const [, label, example] = STEP_ACTIONS[action]!
  return (
    <>
      <TextField label={label} value={thing} onText={set("thing")} placeholder={example} />
      <TextField
        label="The step"
        value={step}
        onText={set("step")}
        placeholder="refund/pay_out"
        hint="Its workflow, a slash, and its id. What is sent along is the workflow inline."
      />
    </>
  )
}
