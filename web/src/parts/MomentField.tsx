/** A date with its time of day and its zone. The value is RFC 3339, with the offset that the zone has then. */

import { useEffect, useId, useMemo, useRef, useState } from "react"
import type { Json } from "../api"
import { textOf } from "../json"
import { clockAt, momentsOf, ownZone, zones } from "./zones"

interface MomentFieldProps {
  label: string
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  hint?: string
  problem?: string
  required?: boolean
}

export function MomentField({ label, value, onChange, hint, problem, required }: MomentFieldProps) {
  const id = useId()
  const input = useRef<HTMLInputElement>(null)
  const all = useMemo(() => [...new Set([ownZone(), ...zones()])], [])
  const [zone, setZone] = useState(all[0])
  const [clock, setClock] = useState(() => clockAt(textOf(value), zone))
  const [known, setKnown] = useState(value)
  if (value !== known) {
    setKnown(value)
    setClock(clockAt(textOf(value), zone))
  }
  const put = (nextClock: string, nextZone: string, which = 0) => {
    const next = momentsOf(nextClock, nextZone).at(which)
    setClock(nextClock)
    setZone(nextZone)
    setKnown(next)
    onChange(next)
  }
  const moments = momentsOf(clock, zone)
  const skipped =
    clock && !moments.length
      ? `Clocks in ${zone} skip ${clock.slice(11, 16)} on that day. Take a time before or after the change.`
      : ""
  useEffect(() => input.current?.setCustomValidity(skipped), [skipped])
  const wrong = skipped || problem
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
          aria-invalid={!!wrong}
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
      {moments.length > 1 && (
        <select
          aria-label="Clocks show this time twice on that day"
          value={Number(Date.parse(textOf(value)) >= Date.parse(moments[1]))}
          onChange={({ target }) => put(clock, zone, Number(target.value))}
        >
          <option value={0}>the first {clock.slice(11, 16)}, before clocks are put back</option>
          <option value={1}>the second {clock.slice(11, 16)}, after clocks are put back</option>
        </select>
      )}
      <small id={`${id}-hint`} className={wrong ? "bad" : ""}>
        {wrong || [hint, textOf(value)].filter(Boolean).join("; ")}
      </small>
    </div>
  )
}
