/** The tables with the names of their columns. What is pointed at, or has the keys, is explained below them. */

import { useState } from "react"
import { coded, Fold } from "../../parts/basics"
import type { Table } from "./shapes"

export function TableNames({ tables, onChoose }: { tables: Table[]; onChoose: (name: string) => void }) {
  const [told, tell] = useState<Table["columns"][number]>()
  return (
    <aside className="card table-names" aria-label="Tables">
      <div>
        {tables.map(({ name, about, columns }) => (
          <Fold key={name} title={<span title={about.replaceAll("`", "")}>{name}</span>} open>
            {columns.map((column) => (
              <button
                key={column.name}
                className="quiet mono"
                aria-description={`${column.type}. ${column.about.replaceAll("`", "")}`}
                onMouseEnter={() => tell(column)}
                onFocus={() => tell(column)}
                onClick={() => onChoose(column.name)}
              >
                {column.name}
              </button>
            ))}
          </Fold>
        ))}
      </div>
      <p className="hint">
        {told ? (
          <>
            <code>{told.name}</code> <small>{told.type}</small>
            <br />
            {coded(told.about)}
          </>
        ) : (
          "Point at a column for what it is. A click puts it into the query."
        )}
      </p>
    </aside>
  )
}
