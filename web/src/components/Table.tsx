/** A virtualized table with fixed-height rows. The visible rows stay in place when others are inserted above. */

import { useVirtualizer } from "@tanstack/react-virtual"
import { pluralize } from "../format"
import {
  type KeyboardEvent,
  type ReactNode,
  type SyntheticEvent,
  useEffect,
  useLayoutEffect,
  useRef,
  useState,
} from "react"

const ROW_HEIGHT = 37

/** React bubbles the events of a dialog that a cell has opened, although the dialog is outside the table. */
const isFromDialog = ({ currentTarget, target }: SyntheticEvent) => !currentTarget.contains(target as Node)

interface CountProps {
  of: string
  rows: number
  hasMore: boolean
  first: "newest" | "first"
  children?: ReactNode
}

/** The row count below a table. If more rows exist, it says which ones are loaded. */
export function Count({ of, rows, hasMore, first, children }: CountProps) {
  if (!rows) return null
  return (
    <footer className="count">
      {hasMore ? `Showing the ${first} ${pluralize(rows, of)}. Scroll to load more.` : pluralize(rows, of)}
      {children}
    </footer>
  )
}

interface TableProps<T> {
  label: string
  className: string
  head: ReactNode
  rows: T[]
  id: (row: T) => string
  cells: (row: T) => ReactNode
  onOpen: (row: T) => void
  /** The row height in pixels, for rows with several lines. */
  rowHeight?: number
  marked?: ReadonlySet<string>
  onMark?: (row: T, isRange: boolean) => void
  onView?: (first: number, last: number) => void
}

export function Table<T>(props: TableProps<T>) {
  const { rows, id, onView, marked, onMark, rowHeight = ROW_HEIGHT } = props
  const scroller = useRef<HTMLDivElement>(null)
  const anchor = useRef<string>(undefined)
  const [current, setCurrent] = useState<string>()
  const virtual = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => rowHeight,
    overscan: 12,
  })
  const shown = virtual.getVirtualItems()
  const first = Math.floor((virtual.scrollOffset ?? 0) / rowHeight)
  const last = shown.at(-1)?.index ?? 0

  useLayoutEffect(() => {
    const rowIndex = anchor.current ? rows.findIndex((row) => id(row) === anchor.current) : -1
    const at = Math.floor((scroller.current?.scrollTop ?? 0) / rowHeight)
    if (at > 0 && rowIndex > 0 && rowIndex !== at) scroller.current!.scrollTop += (rowIndex - at) * rowHeight
  }, [rows, id, rowHeight])
  useLayoutEffect(() => virtual.measure(), [virtual, rowHeight])
  useEffect(() => {
    anchor.current = rows[first] && id(rows[first])
    onView?.(first, last)
  }, [first, last, rows, id, onView])

  const choose = (index: number) => {
    const row = rows[Math.max(0, Math.min(rows.length - 1, index))]
    if (!row) return
    setCurrent(id(row))
    virtual.scrollToIndex(rows.indexOf(row))
  }
  const onKeyDown = (event: KeyboardEvent) => {
    if (isFromDialog(event)) return
    const rowIndex = rows.findIndex((row) => id(row) === current)
    const page = Math.max(1, last - first - 2)
    const steps: Record<string, number> = {
      ArrowDown: 1,
      j: 1,
      ArrowUp: -1,
      k: -1,
      PageDown: page,
      PageUp: -page,
    }
    if (event.ctrlKey || event.metaKey || event.altKey) return
    if (event.key in steps) choose(rowIndex + steps[event.key])
    else if (event.key === "Home") choose(0)
    else if (event.key === "End") choose(rows.length - 1)
    else if (event.key === "Enter" && rowIndex >= 0 && event.target === event.currentTarget)
      props.onOpen(rows[rowIndex])
    else if (event.key.toLowerCase() === "x" && rowIndex >= 0 && onMark)
      onMark(rows[rowIndex], event.shiftKey)
    else return
    event.preventDefault()
  }
  return (
    <div
      className={`table ${props.className}`}
      role="grid"
      aria-label={props.label}
      aria-rowcount={rows.length + 1}
    >
      <div role="rowgroup">
        <div className="row head" role="row" aria-rowindex={1}>
          {props.head}
        </div>
      </div>
      <div
        className="rows"
        role="rowgroup"
        ref={scroller}
        tabIndex={0}
        aria-label={`${props.label}: rows`}
        data-rows=""
        onKeyDown={onKeyDown}
      >
        <div className="extent" style={{ height: virtual.getTotalSize() }} role="presentation">
          {shown.map(({ index, start }) => {
            const row = rows[index]
            return (
              <div
                key={id(row)}
                className={`row ${id(row) === current ? "current" : ""}`}
                role="row"
                aria-rowindex={index + 2}
                aria-selected={marked?.has(id(row))}
                style={{ height: rowHeight, transform: `translateY(${start}px)` }}
                onClick={(event) => {
                  if (isFromDialog(event)) return
                  setCurrent(id(row))
                  if (!(event.target as HTMLElement).closest("a, input, label, button")) props.onOpen(row)
                }}
              >
                {props.cells(row)}
              </div>
            )
          })}
        </div>
      </div>
    </div>
  )
}
