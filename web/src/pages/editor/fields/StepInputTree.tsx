/** A tree of the values that the selected step receives. Users insert them into fields by clicking or dragging. */

import { ChevronRight } from "lucide-react"
import { type KeyboardEvent, memo, type ReactNode, useEffect, useId, useMemo, useRef, useState } from "react"
import type { Json } from "../../../api"
import { brief, count } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { Collapsible, showToast } from "../../../components/basics"
import { PATH_MIME_TYPE } from "./CodeEditor"
import { previewValue } from "./completion"
import { isObject, childrenOf, type Path, pathText } from "./paths"
import { placeholderType } from "./resultPlaceholders"
import { type StepScope, useStepValues, type StepValuesState } from "./stepValues"

const PAGE_SIZE = 50
/** Branches with up to this many rows start expanded. */
const AUTO_EXPAND_ROWS_MAX = 8
const NAMED_MAX = 4

interface StepInputTreeProps {
  /** Buttons above the tree that load other values. */
  actions?: ReactNode
  /** Content below the tree. */
  children?: ReactNode
}

export function StepInputTree({ actions, children }: StepInputTreeProps) {
  const values = useStepValues()!
  const { look, refusal } = values
  const roots = useMemo(() => (look ? rootsOf(look, values.known.level) : []), [look, values.known.level])
  const missing = look?.missing ?? []
  const others = missing.length > NAMED_MAX ? ` and ${count(missing.length - NAMED_MAX)} more` : ""
  return (
    <section className="sees" aria-label="What it gets">
      <Collapsible title="What it gets" open>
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
      </Collapsible>
    </section>
  )
}

interface Root {
  name: string
  value: Json
  note?: string
}

function rootsOf({ names, from }: StepScope, level: number): Root[] {
  const root = (name: string, isShown: boolean, note?: string): Root[] =>
    isShown && names[name] !== undefined ? [{ name, value: names[name], note }] : []
  const filled = (name: string, note?: string) => root(name, childrenOf(names[name]).length > 0, note)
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

interface TreeRow {
  key: string
  path: Path
  value: Json
  note?: string
  isOpen?: boolean
  /** The number of hidden children, if this is a "more" row. */
  more?: number
}

/** Return the visible rows. `opened` holds the number of visible children of each branch that the user has toggled. */
function flattenTree(roots: Root[], opened: Record<string, number>): TreeRow[] {
  const lines: TreeRow[] = []
  const add = (path: Path, value: Json, isPreferred: boolean, note?: string) => {
    const key = JSON.stringify(path)
    const parts = childrenOf(value)
    const shown = opened[key] ?? (isPreferred ? PAGE_SIZE : 0)
    lines.push({ key, path, value, note, isOpen: parts.length ? shown > 0 : undefined })
    for (const [name, part] of parts.slice(0, shown)) {
      const isFew =
        parts.length + childrenOf(part).length <= AUTO_EXPAND_ROWS_MAX &&
        !Array.isArray(value) &&
        path.length === 1
      add(
        [...path, name],
        part,
        isPreferred && path.length < 3 && (name === 0 || (isFew && path[0] !== "node")),
      )
    }
    if (shown && parts.length > shown)
      lines.push({ key: `${key} more`, path: [...path, shown], value: null, more: parts.length - shown })
  }
  for (const [index, { name, value, note }] of roots.entries())
    add(
      [name],
      value,
      index === 0 || (name === "inputs" && childrenOf(value).length <= AUTO_EXPAND_ROWS_MAX),
      note,
    )
  return lines
}

const Tree = memo(
  ({ roots, hands, level }: { roots: Root[]; hands: StepValuesState["hands"]; level: number }) => {
    const id = useId()
    const tree = useRef<HTMLUListElement>(null)
    const [opened, setOpened] = useState<Record<string, number>>({})
    const [activeKey, setActive] = useState("")
    const lines = useMemo(() => flattenTree(roots, opened), [roots, opened])
    const active = Math.max(
      0,
      lines.findIndex(({ key }) => key === activeKey),
    )
    useEffect(() => {
      hands.focusTree = () => tree.current?.querySelector<HTMLElement>('[tabindex="0"]')?.focus()
      return () => void (hands.focusTree = undefined)
    }, [hands])

    const toggle = ({ key, isOpen }: TreeRow) => setOpened({ ...opened, [key]: isOpen ? 0 : PAGE_SIZE })
    const activate = (line: TreeRow) => {
      if (line.more) {
        const shown = (line.path.at(-1) as number) + PAGE_SIZE * 4
        setOpened({ ...opened, [JSON.stringify(line.path.slice(0, -1))]: shown })
      } else if (hands.field) hands.field.put(line.path)
      else if (line.isOpen !== undefined) toggle(line)
      else showToast("Drag it into a field, or put the cursor into one first.")
    }
    const onKeyDown = (event: KeyboardEvent) => {
      const line = lines[active]
      const go = (index: number) => (tree.current!.children[index] as HTMLElement | undefined)?.focus()
      const parent = () =>
        lines.findLastIndex((one, index) => index < active && one.path.length < line.path.length)
      const keys: Record<string, () => void> = {
        ArrowDown: () => go(active + 1),
        ArrowUp: () => go(active - 1),
        ArrowRight: () => (line.isOpen === false ? toggle(line) : line.isOpen && go(active + 1)),
        ArrowLeft: () => (line.isOpen ? toggle(line) : go(parent())),
        Home: () => go(0),
        End: () => go(lines.length - 1),
        Enter: () => {
          if (line.more) go(active - 1) // the focused "more" row is about to disappear
          activate(line)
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
          {lines.map((line, index) => {
            const { key, path, value, isOpen, more } = line
            const expression = pathText(path, level)
            return (
              <li
                key={key}
                role="treeitem"
                aria-level={path.length}
                aria-expanded={isOpen}
                aria-selected={index === active}
                tabIndex={index === active ? 0 : -1}
                title={more ? undefined : expression}
                style={{ paddingLeft: (path.length - 1) * 12 }}
                draggable={!more}
                onDragStart={({ dataTransfer }) => {
                  dataTransfer.setData(PATH_MIME_TYPE, JSON.stringify(path))
                  dataTransfer.setData("text/plain", expression)
                  dataTransfer.effectAllowed = "copy"
                }}
                onFocus={() => setActive(key)}
                onClick={() => activate(line)}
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
                      <b className={placeholderType(value) ? "" : valueClass(value)}>
                        <Masked text={previewValue(value, 80)} />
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
  },
)

const valueClass = (value: Json) =>
  typeof value === "string"
    ? "text"
    : typeof value === "number"
      ? "number"
      : value && value !== true
        ? ""
        : "word"
