/** The rows of a query, of which only those on the screen exist. Whatever a cell holds is shown as text. */

import { useVirtualizer } from "@tanstack/react-virtual"
import { useMemo, useRef } from "react"
import { count } from "../../format"
import { cellText, isNumeric } from "./plotting"
import type { Rows } from "./shapes"

const ROW = 27
const WIDTH_MAX = 60 // letters; a longer text takes several lines
const PADDING = 3
const SHOWN_MAX = 2000 // letters of a cell

function clipped(text: string): string {
  if (text.length <= SHOWN_MAX) return text
  return `${text.slice(0, SHOWN_MAX)}… (${count(text.length - SHOWN_MAX)} more characters)`
}

export function Result({ label, of: { columns, rows } }: { label: string; of: Rows }) {
  const scroller = useRef<HTMLDivElement>(null)
  const virtual = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW,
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
  const sides = columns.map((column) => (isNumeric(column) ? "numeric" : ""))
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
              <th key={place} scope="col" className={sides[place]}>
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
                <td key={place} className={sides[place]}>
                  {value === null ? <em>NULL</em> : clipped(cellText(value))}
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
