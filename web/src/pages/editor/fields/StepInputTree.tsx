/** A tree of the values that the selected step receives. Users insert them into fields by clicking or dragging. */

import { ChevronRight } from "lucide-react"
import { type DragEvent, type KeyboardEvent, memo, useEffect, useId, useMemo, useRef, useState } from "react"
import type { Json } from "../../../api"
import { brief, count } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { showToast } from "../../../components/basics"
import { isDeepEqual } from "../drafts/merge"
import { PATH_MIME_TYPE } from "./CodeEditor"
import { previewValue } from "./completion"
import { isObject, childrenOf, type Path, pathText } from "./paths"
import { placeholderType } from "./resultPlaceholders"
import { type StepScope, type StepValuesState } from "./stepValues"

const PAGE_SIZE = 50
/** Branches with up to this many rows start expanded. */
const AUTO_EXPAND_ROWS_MAX = 8
/** The fields that lead to the payload of a webhook request. They start expanded. */
const REQUEST_BODY: Path = ["inputs", "request", "body"]

/** Return the attributes of an element that can be dragged into a field. */
export const dragPropsFor = (path: Path, expression: string) => ({
  title: expression,
  draggable: true,
  onDragStart: ({ dataTransfer }: DragEvent) => {
    dataTransfer.setData(PATH_MIME_TYPE, JSON.stringify(path))
    dataTransfer.setData("text/plain", expression)
    dataTransfer.effectAllowed = "copy"
  },
})

interface Root {
  name: string
  value: Json
  note?: string
}

export function rootsOf({ names, from }: StepScope, level: number): Root[] {
  const root = (name: string, isShown: boolean, note?: string): Root[] =>
    isShown && names[name] !== undefined ? [{ name, value: names[name], note }] : []
  const filled = (name: string, note?: string) => root(name, childrenOf(names[name]).length > 0, note)
  const isInLoop = isObject(names.loop)
  const isInputs = JSON.stringify(names.context) === JSON.stringify(names.inputs)
  return [
    ...root("item", isInLoop, "current loop item"),
    ...root("input", from.length > 0 || names.input !== null, from[0] && `from ${from[0]}`),
    ...root("index", isInLoop),
    ...root("loop", isObject(names.loop) && !!names.loop.outer),
    ...filled(level === 1 ? "context" : "inputs", "workflow inputs"),
    ...filled("node", "outputs of earlier steps"),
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
function flattenTree(roots: Root[], opened: Record<string, number>, collapsed?: Path): TreeRow[] {
  const lines: TreeRow[] = []
  const add = (path: Path, value: Json, isPreferred: boolean, note?: string) => {
    const key = JSON.stringify(path)
    const parts = childrenOf(value)
    const shown = opened[key] ?? (isPreferred && key !== JSON.stringify(collapsed) ? PAGE_SIZE : 0)
    lines.push({ key, path, value, note, isOpen: parts.length ? shown > 0 : undefined })
    for (const [name, part] of parts.slice(0, shown)) {
      const isFew =
        parts.length + childrenOf(part).length <= AUTO_EXPAND_ROWS_MAX &&
        !Array.isArray(value) &&
        path.length === 1
      const inner = [...path, name]
      const isRequestBody = inner.every((one, depth) => one === REQUEST_BODY[depth])
      const isShort = isPreferred && path.length < 3 && (name === 0 || (isFew && path[0] !== "node"))
      add(inner, part, isRequestBody || isShort)
    }
    if (shown && parts.length > shown)
      lines.push({ key: `${key} more`, path: [...path, shown], value: null, more: parts.length - shown })
  }
  for (const [index, { name, value, note }] of roots.entries()) {
    const isDistinctInput = name === "input" && !isDeepEqual(value, roots[0].value)
    add([name], value, index === 0 || name === "inputs" || isDistinctInput, note)
  }
  return lines
}

interface StepInputTreeProps {
  roots: Root[]
  hands: StepValuesState["hands"]
  level: number
  /** A branch that starts collapsed, because it is shown as a table. */
  collapsed?: Path
}

export const StepInputTree = memo(({ roots, hands, level, collapsed }: StepInputTreeProps) => {
  const id = useId()
  const tree = useRef<HTMLUListElement>(null)
  const [opened, setOpened] = useState<Record<string, number>>({})
  const [activeKey, setActive] = useState("")
  const lines = useMemo(() => flattenTree(roots, opened, collapsed), [roots, opened, collapsed])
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
    else showToast("Drag the value into a field, or click a field first.")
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
      ...(hands.field && { Escape: hands.field.focus }),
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
        aria-label="Input data"
        aria-describedby={id}
        onKeyDown={onKeyDown}
      >
        {lines.map((line, index) => {
          const { key, path, value, isOpen, more } = line
          return (
            <li
              key={key}
              role="treeitem"
              aria-level={path.length}
              aria-expanded={isOpen}
              aria-selected={index === active}
              tabIndex={index === active ? 0 : -1}
              style={{ paddingLeft: (path.length - 1) * 12 }}
              {...(!more && dragPropsFor(path, pathText(path, level)))}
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
        Drag a value into a field, or click it to insert it at the cursor.{" "}
        <span className="unseen">
          Press Enter to insert the value into the last focused field. Press Alt+Up in a field to return here.
        </span>
      </small>
    </>
  )
})

const valueClass = (value: Json) =>
  typeof value === "string"
    ? "text"
    : typeof value === "number"
      ? "number"
      : value && value !== true
        ? ""
        : "word"
