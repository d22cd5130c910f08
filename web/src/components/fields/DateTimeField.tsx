/** A field for a date, time and time zone. Its value is an RFC 3339 timestamp with the zone's offset at that time. */

import { useEffect, useId, useMemo, useRef, useState } from "react"
import type { Json } from "../../api"
import { textOf } from "../../json"
import { localTimeAt, timestampsOf, browserTimeZone, zones } from "../timeZones"
import { renderInlineCode } from "../inlineCode"

interface DateTimeFieldProps {
  label: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  required?: boolean
}

export function DateTimeField({ label, value, onChange, hint, problem, required }: DateTimeFieldProps) {
  const id = useId()
  const input = useRef<HTMLInputElement>(null)
  const all = useMemo(() => [...new Set([browserTimeZone(), ...zones()])], [])
  const [zone, setZone] = useState(all[0])
  const [clock, setClock] = useState(() => localTimeAt(textOf(value), zone))
  const [lastValue, setLastValue] = useState(value)
  if (value !== lastValue) {
    setLastValue(value)
    setClock(localTimeAt(textOf(value), zone))
  }
  const put = (nextClock: string, nextZone: string, which = 0) => {
    const next = timestampsOf(nextClock, nextZone).at(which)
    setClock(nextClock)
    setZone(nextZone)
    setLastValue(next)
    onChange(next)
  }
  const timestamps = timestampsOf(clock, zone)
  const skipped =
    clock && !timestamps.length
      ? `Clocks in ${zone} skip ${clock.slice(11, 16)} on that day. Choose a time before or after the change.`
      : ""
  useEffect(() => input.current?.setCustomValidity(skipped), [skipped])
  const errorMessage = skipped || problem
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      <div className="moment">
        <input
          ref={input}
          id={id}
          type="datetime-local"
          max="9999-12-31T23:59"
          step={clock.length > 16 ? 1 : 60}
          required={required}
          value={clock}
          aria-invalid={!!errorMessage}
          aria-describedby={`${id}-hint`}
          onChange={({ target }) => put(target.value, zone)}
        />
        <select aria-label="Time zone" value={zone} onChange={({ target }) => put(clock, target.value)}>
          {all.map((one) => (
            <option key={one} value={one}>
              {one.replaceAll("_", " ")}
            </option>
          ))}
        </select>
      </div>
      {timestamps.length > 1 && (
        <select
          aria-label="This time occurs twice on that day"
          value={Number(Date.parse(textOf(value)) >= Date.parse(timestamps[1]))}
          onChange={({ target }) => put(clock, zone, Number(target.value))}
        >
          <option value={0}>First {clock.slice(11, 16)}, before the clocks go back</option>
          <option value={1}>Second {clock.slice(11, 16)}, after the clocks go back</option>
        </select>
      )}
      <small id={`${id}-hint`} className={errorMessage ? "bad" : ""}>
        {errorMessage ? renderInlineCode(errorMessage) : [hint, textOf(value)].filter(Boolean).join("; ")}
      </small>
    </div>
  )
}
