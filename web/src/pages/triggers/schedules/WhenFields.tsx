/** Form fields for a schedule's `when`: its times, or the event, webhook or messages that start it. */

import { useState } from "react"
import { renderInlineCode } from "../../../components/basics"
import { JsonField, LinesField } from "../../../components/fields/Fields"
import { localTime } from "./dates"
import type { ScheduleDraft, WhenKind } from "./draft"
import { SelectField, TextField } from "../../../components/fields/SimpleFields"
import { zones } from "../../../components/timeZones"
import type { When } from "./types"
import { TriggerFields } from "../message-triggers/TriggerFields"

const KINDS: [WhenKind, string][] = [
  ["cron", "Cron"],
  ["every", "Every"],
  ["at", "Listed times"],
  ["event", "Event"],
  ["hook", "Web hook"],
  ["trigger", "Trigger"],
]

const EXAMPLES = {
  hour: "0 * * * *",
  day: "0 2 * * *",
  "working day": "0 8 * * MON-FRI",
  week: "0 6 * * MON",
  month: "0 6 1 * *",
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
  const defaultsFor = (next: WhenKind): When =>
    next === "hook" ? { hook: true } : next === "event" ? {} : { zone: zone || "UTC" }
  const choose = (next: WhenKind) => onWhen(next, whenByKind[next] ?? defaultsFor(next))
  return (
    <fieldset>
      <legend>When</legend>
      <div className="chips" role="group" aria-label="Kind">
        {[...KINDS, ...(other ? [["other", "Other"] as [WhenKind, string]] : [])].map(([name, title]) => (
          <button key={name} type="button" aria-pressed={name === kind} onClick={() => choose(name)}>
            {title}
          </button>
        ))}
      </div>
      {kind === "cron" && (
        <>
          <TextField
            label="Cron expression"
            className="mono"
            value={text("cron")}
            problem={problemAt("when.cron")}
            onText={(cron) => set({ cron })}
            required
            hint={words || "minute, hour, day of the month, month, weekday"}
          />
          <p className="examples">
            Each{" "}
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
            hint={words || "such as 15m, 6h, 1d, 2w, 3mo"}
          />
          <TextField
            label="Counted from"
            type={
              !text("from") || /^\d{4}-\d\d-\d\dT\d\d:\d\d$/.test(text("from")) ? "datetime-local" : "text"
            }
            value={text("from")}
            problem={problemAt("when.from")}
            onText={(from) => set({ from: from || undefined! })}
            hint="now, if nothing is given"
          />
        </div>
      )}
      {kind === "at" && (
        <LinesField
          label="Times"
          value={when.at}
          onChange={(at) => set({ at: at! })}
          problem={problemAt("when.at")}
          hint={`such as ${localTime(Date.now() + 86_400_000, zone || "UTC").replace("T", " ")}`}
        />
      )}
      {kind === "event" && (
        <>
          <TextField
            label="Type of the event"
            value={text("event")}
            problem={problemAt("when.event")}
            onText={(event) => set({ event })}
            required
            placeholder="shop.order.paid"
            hint="as CloudEvents have it; they are sent to /v1/events"
          />
          <TextField
            label="Source"
            value={text("source")}
            problem={problemAt("when.source")}
            onText={(source) => set({ source: source || undefined! })}
            placeholder="any"
          />
        </>
      )}
      {kind === "hook" && (
        <WebhookFields when={when} onWhen={(next) => onWhen(kind, next)} problemAt={problemAt} />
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
          label="When"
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

const SIGNATURE_OPTIONS: [string, string][] = [
  ["", "nobody: the address is enough"],
  ["github", "GitHub"],
  ["stripe", "Stripe"],
  ["slack", "Slack"],
  ["standard-webhooks", "Standard Webhooks"],
  ["header", "a header with the secret"],
  ["hmac", "a header with an HMAC of the body"],
]

const HASHES: [string, string][] = [
  ["sha256", "SHA-256"],
  ["sha512", "SHA-512"],
]

interface WebhookFieldsProps {
  when: When
  onWhen: (when: When) => void
  problemAt: (field: string) => string | undefined
}

function WebhookFields({ when, onWhen, problemAt }: WebhookFieldsProps) {
  const { signed, secret, answer, ...rest } = when
  const custom = typeof signed === "object" && signed && !Array.isArray(signed) ? signed : {}
  const { header, hmac } = custom
  const [secrets, setSecrets] = useState(() => [secret ?? []].flat().join(", ")) // the text as typed
  const set = (changes: Partial<When>) => {
    const next = { signed, secret, answer, ...changes }
    const given = Object.entries(next).filter(([, value]) => value !== undefined && value !== "")
    onWhen({ ...rest, ...(Object.fromEntries(given) as When) })
  }
  return (
    <>
      <p className="hint">It gets an address of its own, to which others post what they have.</p>
      <SelectField
        label="Signed by"
        value={header === undefined ? String(signed ?? "") : hmac === undefined ? "header" : "hmac"}
        onText={(by) => {
          if (by === "hmac") return set({ signed: { header: "X-Signature", hmac: "sha256" } })
          if (by) return set({ signed: by === "header" ? { header: "X-Token" } : by })
          setSecrets("")
          set({ signed: undefined, secret: undefined })
        }}
        options={SIGNATURE_OPTIONS}
        problem={problemAt("when.signed")}
      />
      {header !== undefined && (
        <TextField
          label="Name of the header"
          value={String(header)}
          onText={(name) => set({ signed: { ...custom, header: name } })}
          required
        />
      )}
      {hmac !== undefined && (
        <SelectField
          label="Hash function"
          value={String(hmac)}
          onText={(name) => set({ signed: { ...custom, hmac: name } })}
          options={HASHES}
        />
      )}
      {signed !== undefined && (
        <TextField
          label="Name of the secret"
          value={secrets}
          onText={(text) => {
            const names = text.split(/[\s,]+/).filter(Boolean)
            setSecrets(text)
            set({ secret: names.length > 1 ? names : names[0] })
          }}
          problem={problemAt("when.secret")}
          hint={renderInlineCode(
            "of those that `thaiyyal-node secrets set` keeps; `hook_` and the name of this schedule, if nothing is given",
          )}
        />
      )}
      <p>
        <label>
          <input
            type="checkbox"
            checked={answer === true}
            onChange={({ target }) => set({ answer: target.checked || undefined })}
          />{" "}
          Answer with the result of the workflow
        </label>
      </p>
    </>
  )
}
