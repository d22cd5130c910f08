/** The dialog that changes the position from which a message trigger reads. */

import { useState } from "react"
import { apiPath, post } from "../../../api"
import { Dialog } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { SelectField, TextField } from "../../../components/fields/SimpleFields"
import type { Trigger } from "./types"

const SEEK_WARNING =
  "Messages from there on start a run, also those that had one. Those before it are passed over."

/** The label of each start position, and a warning about its effect. */
const START_OPTIONS: Record<string, [string, string]> = {
  latest: ["the next message that comes", "What waits now is passed over, and starts nothing."],
  earliest: ["the earliest message", "All that are still there start a run, also those that had one."],
  at: ["a time, or another place", SEEK_WARNING],
  position: ["behind a position", SEEK_WARNING],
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
    return "It goes on from there"
  }
  return (
    <Dialog title={`Let ${name} begin elsewhere`} onClose={onClose}>
      <Form work={resetPosition} onDone={onClose}>
        <SelectField
          label="Begin at"
          value={place}
          onText={setPlace}
          options={[
            ["", "choose…"],
            ...Object.entries(START_OPTIONS).map(([one, [title]]): [string, string] => [one, title]),
          ]}
          required
        />
        {isTyped && (
          <TextField
            label={place === "at" ? "Place" : "Position"}
            value={text}
            onText={setText}
            hint={
              place === "at"
                ? `The manual of ${trigger.type} says which it takes.`
                : "As this page shows them."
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
              ["", place === "position" ? "choose…" : "all"],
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
        <footer>
          <button className="danger">Begin there</button>
        </footer>
      </Form>
    </Dialog>
  )
}
