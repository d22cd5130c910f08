/** What the chosen step gets, as a tree from which values are taken into its fields. */

import { ChevronRight } from "lucide-react"
import { type KeyboardEvent, memo, type ReactNode, useEffect, useId, useMemo, useRef, useState } from "react"
import type { Json } from "../../../api"
import { brief, count } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { Fold, say } from "../../../parts/basics"
import { PATH_TYPE } from "./Code"
import { glimpse } from "./completing"
import { isObject, partsOf, type Path, pathText } from "./paths"
import { sketched } from "./sketches"
import { type Look, useValues, type Values } from "./values"

const PIECE = 50
/** Lines up to which branches are open from the start. */
const OPEN_MAX = 8
const NAMED_MAX = 4

interface SeesProps {
  /** Buttons that bring other values: above the tree. */
  actions?: ReactNode
  /** Below it. */
  children?: ReactNode
}

export function Sees({ actions, children }: SeesProps) {
  const values = useValues()!
  const { look, refusal } = values
  const roots = useMemo(() => (look ? rootsOf(look, values.known.level) : []), [look, values.known.level])
  const missing = look?.missing ?? []
  const others = missing.length > NAMED_MAX ? ` and ${count(missing.length - NAMED_MAX)} more` : ""
  return (
    <section className="sees" aria-label="What it gets">
      <Fold title="What it gets" open>
        {actions && <div className="line">{actions}</div>}
        {roots.length > 0 && <Tree roots={roots} hands={values.hands} level={values.known.level} />}
        {missing.length > 0 && (
          <small>
            No value yet of {missing.slice(0, NAMED_MAX).join(", ")}
            {others}: run the workflow, or pin one.
          </small>
        )}
        {look && !roots.length && !missing.length && (
          <small>Nothing yet: no input, and no result of a step.</small>
        )}
        {look?.cut && <small>Of long values this is the beginning.</small>}
        {refusal && <small>The values cannot be shown: {refusal}</small>}
        {children}
      </Fold>
    </section>
  )
}

interface Root {
  name: string
  value: Json
  note?: string
}

function rootsOf({ names, from }: Look, level: number): Root[] {
  const root = (name: string, isShown: boolean, note?: string): Root[] =>
    isShown && names[name] !== undefined ? [{ name, value: names[name], note }] : []
  const filled = (name: string, note?: string) => root(name, partsOf(names[name]).length > 0, note)
  const isInLoop = isObject(names.loop)
  const isInputs = JSON.stringify(names.context) === JSON.stringify(names.inputs)
  return [
    ...root("input", from.length > 0 || names.input !== null, from[0] && `from ${from[0]}`),
    ...root("item", isInLoop),
    ...root("index", isInLoop),
    ...root("loop", isObject(names.loop) && !!names.loop.outer),
    ...filled(level === 1 ? "context" : "inputs", "of the workflow"),
    ...filled("node", "results of steps"),
    ...filled("variables"),
    ...(level === 1 || isInputs ? [] : filled("context")),
  ]
}

interface Line {
  key: string
  path: Path
  value: Json
  note?: string
  isOpen?: boolean
  /** It stands for so many parts that are not shown yet. */
  more?: number
}

/** `opened`: of each branch that somebody has opened or closed, how many of its parts are shown. */
function linesOf(roots: Root[], opened: Record<string, number>): Line[] {
  const lines: Line[] = []
  const add = (path: Path, value: Json, isPreferred: boolean, note?: string) => {
    const key = JSON.stringify(path)
    const parts = partsOf(value)
    const shown = opened[key] ?? (isPreferred ? PIECE : 0)
    lines.push({ key, path, value, note, isOpen: parts.length ? shown > 0 : undefined })
    for (const [name, part] of parts.slice(0, shown)) {
      const isFew =
        parts.length + partsOf(part).length <= OPEN_MAX && !Array.isArray(value) && path.length === 1
      add(
        [...path, name],
        part,
        isPreferred && path.length < 3 && (name === 0 || (isFew && path[0] !== "node")),
      )
    }
    if (shown && parts.length > shown)
      lines.push({ key: `${key} more`, path: [...path, shown], value: null, more: parts.length - shown })
  }
  for (const [place, { name, value, note }] of roots.entries())
    add([name], value, place === 0 || (name === "inputs" && partsOf(value).length <= OPEN_MAX), note)
  return lines
}

const Tree = memo(({ roots, hands, level }: { roots: Root[]; hands: Values["hands"]; level: number }) => {
  const id = useId()
  const tree = useRef<HTMLUListElement>(null)
  const [opened, setOpened] = useState<Record<string, number>>({})
  const [activeKey, setActive] = useState("")
  const lines = useMemo(() => linesOf(roots, opened), [roots, opened])
  const active = Math.max(
    0,
    lines.findIndex(({ key }) => key === activeKey),
  )
  useEffect(() => {
    hands.focusTree = () => tree.current?.querySelector<HTMLElement>('[tabindex="0"]')?.focus()
    return () => void (hands.focusTree = undefined)
  }, [hands])

  const toggle = ({ key, isOpen }: Line) => setOpened({ ...opened, [key]: isOpen ? 0 : PIECE })
  const take = (line: Line) => {
    if (line.more) {
      const shown = (line.path.at(-1) as number) + PIECE * 4
      setOpened({ ...opened, [JSON.stringify(line.path.slice(0, -1))]: shown })
    } else if (hands.field) hands.field.put(line.path)
    else if (line.isOpen !== undefined) toggle(line)
    else say("Drag it into a field, or put the cursor into one first.")
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const line = lines[active]
    const go = (place: number) => (tree.current!.children[place] as HTMLElement | undefined)?.focus()
    const parent = () =>
      lines.findLastIndex((one, place) => place < active && one.path.length < line.path.length)
    const keys: Record<string, () => void> = {
      ArrowDown: () => go(active + 1),
      ArrowUp: () => go(active - 1),
      ArrowRight: () => (line.isOpen === false ? toggle(line) : line.isOpen && go(active + 1)),
      ArrowLeft: () => (line.isOpen ? toggle(line) : go(parent())),
      Home: () => go(0),
      End: () => go(lines.length - 1),
      Enter: () => {
        if (line.more) go(active - 1) // its line goes
        take(line)
      },
      Escape: () => hands.field?.focus(),
    }
    if (event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return
    event.preventDefault()
    event.stopPropagation()
    keys[event.key]()
  }

  return (
    <>
      <ul
        ref={tree}
        className="json"
        role="tree"
        aria-label="Seen by the step"
        aria-describedby={id}
        onKeyDown={onKeyDown}
      >
        {lines.map((line, place) => {
          const { key, path, value, isOpen, more } = line
          const written = pathText(path, level)
          return (
            <li
              key={key}
              role="treeitem"
              aria-level={path.length}
              aria-expanded={isOpen}
              aria-selected={place === active}
              tabIndex={place === active ? 0 : -1}
              title={more ? undefined : written}
              style={{ paddingLeft: (path.length - 1) * 12 }}
              draggable={!more}
              onDragStart={({ dataTransfer }) => {
                dataTransfer.setData(PATH_TYPE, JSON.stringify(path))
                dataTransfer.setData("text/plain", written)
                dataTransfer.effectAllowed = "copy"
              }}
              onFocus={() => setActive(key)}
              onClick={() => take(line)}
            >
              <span
                className="twist"
                onClick={(event) => {
                  if (isOpen === undefined) return
                  event.stopPropagation()
                  toggle(line)
                }}
              >
                {isOpen !== undefined && <ChevronRight size={12} aria-hidden="true" />}
              </span>
              {more ? (
                <span className="more">{count(more)} more</span>
              ) : (
                <>
                  <span className="name">{brief(path.at(-1), 80)}</span>{" "}
                  {(!isOpen || Array.isArray(value)) && (
                    <b className={sketched(value) ? "" : toneOf(value)}>
                      <Masked text={glimpse(value, 80)} />
                    </b>
                  )}{" "}
                  {line.note && <small>{line.note}</small>}
                </>
              )}
            </li>
          )
        })}
      </ul>
      <small id={id}>
        Drag a value into a field, or click it.{" "}
        <span className="unseen">
          Enter puts it into the field that you were in; from a field, Alt and Up lead here.
        </span>
      </small>
    </>
  )
})

const toneOf = (value: Json) =>
  typeof value === "string"
    ? "text"
    : typeof value === "number"
      ? "number"
      : value && value !== true
        ? ""
        : "word"
