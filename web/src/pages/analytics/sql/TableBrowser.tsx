/** Lists the tables and their columns, and describes the hovered or focused column. */

import { useState } from "react"
import { renderInlineCode, Collapsible } from "../../../components/basics"
import type { TableSchema } from "../types"

export function TableBrowser({
  tables,
  onChoose,
}: {
  tables: TableSchema[]
  onChoose: (name: string) => void
}) {
  const [activeColumn, setActiveColumn] = useState<TableSchema["columns"][number]>()
  return (
    <aside className="card table-names" aria-label="Tables">
      <div>
        {tables.map(({ name, about, columns }) => (
          <Collapsible key={name} title={<span title={about.replaceAll("`", "")}>{name}</span>} open>
            {columns.map((column) => (
              <button
                key={column.name}
                className="quiet mono"
                aria-description={`${column.type}. ${column.about.replaceAll("`", "")}`}
                onMouseEnter={() => setActiveColumn(column)}
                onFocus={() => setActiveColumn(column)}
                onClick={() => onChoose(column.name)}
              >
                {column.name}
              </button>
            ))}
          </Collapsible>
        ))}
      </div>
      <p className="hint">
        {activeColumn ? (
          <>
            <code>{activeColumn.name}</code> <small>{activeColumn.type}</small>
            <br />
            {renderInlineCode(activeColumn.about)}
          </>
        ) : (
          "Hover over a column to see its description. Click it to insert it into the query."
        )}
      </p>
    </aside>
  )
}
