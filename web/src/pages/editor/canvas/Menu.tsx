/** An overflow menu for rarely used actions. */

import { Check, Ellipsis, type LucideIcon } from "lucide-react"
import { Fragment, type KeyboardEvent, useRef, useState } from "react"
import { flushSync } from "react-dom"
import type { Point } from "../../../graph/layout"
import { pointBelow, Popover } from "./Popover"

export interface MenuItem {
  title: string
  icon: LucideIcon
  keys?: string
  isOff?: boolean
  /** The state of a toggle item. */
  isOn?: boolean
  run: (button: HTMLElement) => void
}

function onKeyDown(event: KeyboardEvent<HTMLElement>) {
  const items = [...event.currentTarget.querySelectorAll<HTMLElement>("button:enabled")]
  const index = items.indexOf(event.target as HTMLElement)
  const next = { ArrowDown: index + 1, ArrowUp: index - 1, Home: 0, End: -1 }[event.key]
  if (next === undefined) return
  event.preventDefault()
  items.at(next % items.length)!.focus()
}

export function Menu({ label, groups }: { label: string; groups: MenuItem[][] }) {
  const button = useRef<HTMLButtonElement>(null)
  const [at, setAt] = useState<Point>()
  return (
    <>
      <button
        ref={button}
        className="icon quiet"
        aria-label={label}
        title={label}
        aria-haspopup="menu"
        aria-expanded={!!at}
        onClick={() => setAt(pointBelow(button.current!))}
      >
        <Ellipsis size={16} />
      </button>
      {at && (
        <Popover label={label} at={at} onClose={() => setAt(undefined)}>
          <div className="menu" role="menu" aria-label={label} onKeyDown={onKeyDown}>
            {groups.map((items, index) => (
              <Fragment key={index}>
                {index > 0 && <hr />}
                {items.map(({ title, icon: Icon, keys, isOff, isOn, run }) => (
                  <button
                    key={title}
                    className="quiet"
                    role={isOn === undefined ? "menuitem" : "menuitemcheckbox"}
                    aria-checked={isOn}
                    disabled={isOff}
                    onClick={() => {
                      flushSync(() => setAt(undefined)) // close first: a modal dialog makes the page inert
                      run(button.current!)
                    }}
                  >
                    <Icon size={14} aria-hidden="true" /> {title}
                    {isOn && <Check size={14} aria-hidden="true" />}
                    {keys && <kbd aria-hidden="true">{keys}</kbd>}
                  </button>
                ))}
              </Fragment>
            ))}
          </div>
        </Popover>
      )}
    </>
  )
}
