/** A virtualized table of query results. Every value is rendered as plain text. */

import { useVirtualizer } from "@tanstack/react-virtual"
import { useMemo, useRef } from "react"
import { count } from "../../format"
import { cellText, isNumeric } from "./chartData"
import type { ResultSet } from "./types"

const ROW_HEIGHT = 27
const WIDTH_MAX = 60 // in characters; longer text wraps
const PADDING = 3
const CELL_LENGTH_MAX = 2000 // in characters

function truncate(text: string): string {
  if (text.length <= CELL_LENGTH_MAX) return text
  return `${text.slice(0, CELL_LENGTH_MAX)}… (${count(text.length - CELL_LENGTH_MAX)} more characters)`
}

export function ResultTable({ label, of: { columns, rows } }: { label: string; of: ResultSet }) {
  const scroller = useRef<HTMLDivElement>(null)
  const virtual = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_HEIGHT,
    overscan: 10,
  })
  const widths = useMemo(
    () =>
      columns.map(({ name, type }, place) => {
        const least = Math.max(name.length, Math.min(type.length, 12))
        const most = rows.reduce((most, row) => Math.max(most, cellText(row[place]).length), least)
        return Math.min(most, WIDTH_MAX) + PADDING
      }),
    [columns, rows],
  )
  const shown = virtual.getVirtualItems()
  const [above, below] = [shown[0]?.start ?? 0, virtual.getTotalSize() - (shown.at(-1)?.end ?? 0)]
  const alignments = columns.map((column) => (isNumeric(column) ? "numeric" : ""))
  return (
    <div className="result" ref={scroller} role="region" aria-label={label} tabIndex={0}>
      <table
        aria-rowcount={rows.length + 1}
        style={{ width: `${widths.reduce((sum, one) => sum + one, 0)}ch` }}
      >
        <colgroup>
          {widths.map((width, place) => (
            <col key={place} style={{ width: `${width}ch` }} />
          ))}
        </colgroup>
        <thead>
          <tr aria-rowindex={1}>
            {columns.map(({ name, type }, place) => (
              <th key={place} scope="col" className={alignments[place]}>
                {name}
                <small title={type}>{type}</small>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          <tr aria-hidden="true" style={{ height: above }} />
          {shown.map(({ index }) => (
            <tr key={index} ref={virtual.measureElement} data-index={index} aria-rowindex={index + 2}>
              {rows[index].map((value, place) => (
                <td key={place} className={alignments[place]}>
                  {value === null ? <em>NULL</em> : truncate(cellText(value))}
                </td>
              ))}
            </tr>
          ))}
          <tr aria-hidden="true" style={{ height: below }} />
        </tbody>
      </table>
    </div>
  )
}
