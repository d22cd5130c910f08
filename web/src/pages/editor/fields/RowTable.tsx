/** Shows rows (an array of objects) as a table, and the switch between that table and JSON. */

import { type HTMLAttributes, memo } from "react"
import { brief, count, pluralize } from "../../../format"
import { Masked } from "../../../masks/Masked"
import type { Rows } from "./lists"
import { type Path, pathText } from "./paths"

const ROWS_MAX = 100
const COLUMNS_MAX = 20
const CELL_CHARS_MAX = 80

interface RowTableProps {
  rows: Rows
  label: string
  /** Whether the server may have omitted rows, so that their total number is unknown. */
  isTruncated?: boolean
  /** Returns the attributes that make a cell draggable. A column heading stands for the column's first cell. */
  cellProps?: (path: Path) => HTMLAttributes<HTMLElement>
}

const describeCount = (shown: number, total: number, noun: string) =>
  shown < total ? `first ${count(shown)} of ${pluralize(total, noun)}` : pluralize(total, noun)

export const RowTable = memo(({ rows, label, isTruncated, cellProps }: RowTableProps) => {
  const { path, items } = rows
  const shown = items.slice(0, ROWS_MAX)
  const keys = new Set(shown.flatMap(Object.keys))
  const allColumns = [...new Set([...rows.columns.filter((name) => keys.has(name)), ...keys])]
  const columns = allColumns.slice(0, COLUMNS_MAX)
  return (
    <>
      <small>
        {path.length > 0 && <Masked text={`${pathText(path)}: `} />}
        {isTruncated
          ? `${pluralize(shown.length, "row")} shown`
          : describeCount(shown.length, items.length, "row")}
        , {describeCount(columns.length, allColumns.length, "column")}
      </small>
      <div className="row-table" role="group" aria-label={label} tabIndex={0}>
        <table>
          <thead>
            <tr>
              {columns.map((column) => (
                <th key={column} scope="col" {...cellProps?.([...path, 0, column])}>
                  <Masked text={brief(column, CELL_CHARS_MAX) || '""'} />
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row, index) => (
              <tr key={index}>
                {columns.map((column) =>
                  Object.hasOwn(row, column) ? (
                    <td
                      key={column}
                      className={row[column] === null ? "hint" : undefined}
                      {...cellProps?.([...path, index, column])}
                    >
                      <Masked text={brief(row[column], CELL_CHARS_MAX)} />
                    </td>
                  ) : (
                    <td key={column} />
                  ),
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </>
  )
})

interface FormatSwitchProps {
  label: string
  isJson: boolean
  onChange: (isJson: boolean) => void
}

export const FormatSwitch = ({ label, isJson, onChange }: FormatSwitchProps) => (
  <span className="joined" role="group" aria-label={label}>
    <button aria-pressed={!isJson} onClick={() => onChange(false)}>
      Table
    </button>
    <button aria-pressed={isJson} onClick={() => onChange(true)}>
      JSON
    </button>
  </span>
)
