/** The dialog that changes the position from which a message trigger reads. */

import { useState } from "react"
import { apiPath, post } from "../../../api"
import { ConfirmDialog } from "../../../components/Confirmation"
import { SelectField, TextField } from "../../../components/fields/SimpleFields"
import type { Trigger } from "./types"

const SEEK_WARNING =
  "Every later message starts a run, even if it already had one. Earlier messages are skipped."

/** The label of each start position, and a warning about its effect. */
const START_OPTIONS: Record<string, [string, string]> = {
  latest: ["Latest (new messages only)", "Messages that are waiting now are skipped."],
  earliest: [
    "Earliest message",
    "Every message that is still available starts a run, even if it already had one.",
  ],
  at: ["A time or other start value", SEEK_WARNING],
  position: ["After a position", SEEK_WARNING],
}

export function ResetPositionDialog({
  name,
  trigger,
  onClose,
}: {
  name: string
  trigger: Trigger
  onClose: () => void
}) {
  const [place, setPlace] = useState("")
  const [text, setText] = useState("")
  const [partition, setPartition] = useState("")
  const { partitions } = trigger
  const isTyped = place === "at" || place === "position"
  const resetPosition = async () => {
    const where = isTyped ? { [place]: text } : { at: place }
    const only = partition || (place === "position" && partitions[0]?.name) || undefined
    await post(apiPath("schedules", name, "begin"), { ...where, partition: only })
    return "Position reset"
  }
  return (
    <ConfirmDialog
      title={`Reset the position of ${name}`}
      button="Reset position"
      work={resetPosition}
      onClose={onClose}
    >
      <SelectField
        label="Start position"
        value={place}
        onText={setPlace}
        options={[
          ["", "Select…"],
          ...Object.entries(START_OPTIONS).map(([one, [title]]): [string, string] => [one, title]),
        ]}
        required
      />
      {isTyped && (
        <TextField
          label={place === "at" ? "Start value" : "Position"}
          value={text}
          onText={setText}
          hint={
            place === "at"
              ? `See the documentation of ${trigger.type} for the accepted values.`
              : "Use the format that the Consumers table shows."
          }
          required
        />
      )}
      {partitions.length > 1 && (
        <SelectField
          label="Partition"
          value={partition}
          onText={setPartition}
          options={[
            ["", place === "position" ? "Select…" : "All partitions"],
            ...partitions.map((one): [string, string] => [one.name, one.name]),
          ]}
          required={place === "position"}
        />
      )}
      {place && (
        <p className="note wait" role="status">
          {START_OPTIONS[place][1]}
        </p>
      )}
    </ConfirmDialog>
  )
}
