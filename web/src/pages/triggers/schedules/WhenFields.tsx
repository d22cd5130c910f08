/** Form fields for a schedule's `when`: its times, or the events or messages that start it. */

import { useState } from "react"
import { JsonField, LinesField } from "../../../components/fields/Fields"
import { localTime } from "./dates"
import { isEventDriven, type ScheduleDraft, type WhenKind } from "./draft"
import { TextField } from "../../../components/fields/SimpleFields"
import { zones } from "../../../components/timeZones"
import type { When } from "./types"
import { TriggerFields } from "../message-triggers/TriggerFields"

const TIME_KINDS: [WhenKind, string][] = [
  ["cron", "Cron"],
  ["every", "Interval"],
  ["at", "Specific times"],
]

const LEGENDS: Partial<Record<WhenKind, string>> = { event: "Event", trigger: "Source" }

const EXAMPLES = {
  Hourly: "0 * * * *",
  Daily: "0 2 * * *",
  Weekdays: "0 8 * * MON-FRI",
  Weekly: "0 6 * * MON",
  Monthly: "0 6 1 * *",
}

interface WhenFieldsProps {
  draft: ScheduleDraft
  words: string
  problemAt: (field: string) => string | undefined
  onWhen: (kind: WhenKind, when: When) => void
}

export function WhenFields({ draft: { kind, whenByKind, base }, words, problemAt, onWhen }: WhenFieldsProps) {
  const when = whenByKind[kind] ?? {}
  const [zoneNames] = useState(zones)
  const [other] = useState(whenByKind.other) // a kind from a newer release, preserved as written
  const zone = typeof when.zone === "string" ? when.zone : ""
  const set = (changes: When) => onWhen(kind, { ...when, ...changes })
  const text = (field: string) => (typeof when[field] === "string" ? (when[field] as string) : "")
  const choose = (next: WhenKind) => onWhen(next, whenByKind[next] ?? { zone: zone || "UTC" })
  return (
    <fieldset>
      <legend>{LEGENDS[kind] ?? "Schedule"}</legend>
      {!isEventDriven(kind) && (
        <div className="chips" role="group" aria-label="Schedule type">
          {[...TIME_KINDS, ...(other ? [["other", "Other"] as [WhenKind, string]] : [])].map(
            ([name, title]) => (
              <button key={name} type="button" aria-pressed={name === kind} onClick={() => choose(name)}>
                {title}
              </button>
            ),
          )}
        </div>
      )}
      {kind === "cron" && (
        <>
          <TextField
            label="Cron expression"
            className="mono"
            value={text("cron")}
            problem={problemAt("when.cron")}
            onText={(cron) => set({ cron })}
            required
            hint={words || "Minute, hour, day of month, month, day of week"}
          />
          <p className="examples">
            Examples:{" "}
            {Object.entries(EXAMPLES).map(([name, cron]) => (
              <button key={name} type="button" className="link" onClick={() => set({ cron })}>
                {name}
              </button>
            ))}
          </p>
        </>
      )}
      {kind === "every" && (
        <div className="pair">
          <TextField
            label="Every"
            value={text("every")}
            problem={problemAt("when.every")}
            onText={(every) => set({ every })}
            required
            placeholder="2w"
            hint={words || "For example, 15m, 6h, 1d, 2w or 3mo."}
          />
          <TextField
            label="Start time"
            type={
              !text("from") || /^\d{4}-\d\d-\d\dT\d\d:\d\d$/.test(text("from")) ? "datetime-local" : "text"
            }
            value={text("from")}
            problem={problemAt("when.from")}
            onText={(from) => set({ from: from || undefined! })}
            hint="The default is now."
          />
        </div>
      )}
      {kind === "at" && (
        <LinesField
          label="Times"
          value={when.at}
          onChange={(at) => set({ at: at! })}
          problem={problemAt("when.at")}
          hint={`For example, ${localTime(Date.now() + 86_400_000, zone || "UTC").replace("T", " ")}`}
        />
      )}
      {kind === "event" && (
        <>
          <TextField
            label="Event type"
            value={text("event")}
            problem={problemAt("when.event")}
            onText={(event) => set({ event })}
            required
            placeholder="shop.order.paid"
            hint="The type of the CloudEvents that are sent to /v1/events."
          />
          <TextField
            label="Event source"
            value={text("source")}
            problem={problemAt("when.source")}
            onText={(source) => set({ source: source || undefined! })}
            placeholder="Any"
          />
        </>
      )}
      {kind === "trigger" && (
        <TriggerFields
          when={when}
          saved={base?.trigger}
          onWhen={(next) => onWhen(kind, next)}
          problemAt={problemAt}
        />
      )}
      {kind === "other" && (
        <JsonField
          label="Schedule (JSON)"
          value={when}
          onChange={(next) => onWhen(kind, (next ?? {}) as When)}
          problem={problemAt("when")}
          isStructure
        />
      )}
      {(kind === "cron" || kind === "every" || kind === "at") && (
        <TextField
          label="Time zone"
          value={zone}
          onText={(next) => set({ zone: next.trim() || undefined! })}
          problem={problemAt("when.zone") ?? problemAt("when")}
          options={zoneNames}
          placeholder="UTC"
        />
      )}
    </fieldset>
  )
}
