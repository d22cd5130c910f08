/** The Prices tab: lists the prices of nodes and meters, which cluster admins can add, edit and delete. */

import { Pencil, Plus, Trash2 } from "lucide-react"
import { useState } from "react"
import { Empty, ProblemNote } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { count, formatTime } from "../../format"
import { useQuery } from "../../live"
import { nameOf, usePermission } from "../../session"
import { StatsTable } from "../analytics/components"
import { PriceDialog } from "./PriceDialog"
import {
  formatPairs,
  isMeter,
  NO_PRICES,
  type Price,
  type PriceList,
  PRICES_PATH,
  withPrice,
} from "./priceList"
import { savePrices } from "./savePrices"

interface PricesResponse extends PriceList {
  changed_at: string | null
  changed_by: string | null
  unpriced_nodes: string[]
}

const subjectOf = (row: Price) =>
  isMeter(row)
    ? `Meter ${row.name}`
    : formatPairs(row.labels)
      ? `Nodes with ${formatPairs(row.labels)}`
      : "All nodes"

const titleOf = (row: Price) => subjectOf(row) + (row.valid_from ? ` from ${row.valid_from}` : "")

const amountOf = (row: Price, currency: string) =>
  isMeter(row)
    ? `${row.price} ${currency} per ${row.per === 1 ? "unit" : `${count(row.per)} units`}`
    : `${row.per_hour} ${currency} per hour`

export function Prices() {
  const { data, error } = useQuery<PricesResponse>(PRICES_PATH)
  const [dialog, setDialog] = useState<{ list: PriceList; known?: Price; isDeleting?: boolean }>()
  const maySet = usePermission("cluster:admin")
  if (!data) return <ProblemNote problem={error} />
  const { currency, nodes, meters, unpriced_nodes: unpriced } = data
  if (!currency) return <NoPrices />
  const close = () => setDialog(undefined)
  const remove = async () => {
    await savePrices(dialog!.list, { ...withPrice(dialog!.list, dialog!.known), reprice_past: true })
    return "Price deleted"
  }
  return (
    <>
      <div className="top">
        <p className="hint">
          Updated {formatTime(data.changed_at)} by {nameOf(data.changed_by ?? "")}.
        </p>
        {maySet && (
          <button className="primary" onClick={() => setDialog({ list: data })}>
            <Plus size={14} aria-hidden="true" /> Add price
          </button>
        )}
      </div>
      <ProblemNote problem={error} />
      {unpriced.length > 0 && (
        <p className="note wait">These nodes have no price, and cost 0: {unpriced.join(", ")}.</p>
      )}
      <section className="card prices">
        <StatsTable label="Prices" head={["<Applies to", "<Price", ...(maySet ? ["Actions"] : [])]}>
          {[...nodes, ...meters].map((row) => (
            <tr key={titleOf(row)}>
              <td className="words">
                {subjectOf(row)} {row.valid_from && <small>from {row.valid_from} (UTC)</small>}
              </td>
              <td className="words">{amountOf(row, currency)}</td>
              {maySet && (
                <td>
                  <button
                    className="icon quiet"
                    title="Edit"
                    aria-label={`Edit price: ${titleOf(row)}`}
                    onClick={() => setDialog({ list: data, known: row })}
                  >
                    <Pencil size={13} aria-hidden="true" />
                  </button>
                  <button
                    className="icon quiet"
                    title="Delete"
                    aria-label={`Delete price: ${titleOf(row)}`}
                    onClick={() => setDialog({ list: data, known: row, isDeleting: true })}
                  >
                    <Trash2 size={14} aria-hidden="true" />
                  </button>
                </td>
              )}
            </tr>
          ))}
        </StatsTable>
      </section>
      {dialog?.isDeleting ? (
        <ConfirmDialog title="Delete price" button="Delete price" work={remove} onClose={close}>
          <p>
            {titleOf(dialog.known!)}: {amountOf(dialog.known!, currency)}.
          </p>
          <p>
            Past costs and budgets are recalculated without this price. Usage that has no other price costs 0.
          </p>
        </ConfirmDialog>
      ) : (
        dialog && <PriceDialog {...dialog} onClose={close} />
      )}
    </>
  )
}

export function NoPrices({ onSaved }: { onSaved?: () => void }) {
  const [isSetting, setSetting] = useState(false)
  const maySet = usePermission("cluster:admin")
  return (
    <Empty title="No prices set">
      <p>Usage is already being recorded. Prices also apply to past usage.</p>
      {maySet ? (
        <button onClick={() => setSetting(true)}>Set prices</button>
      ) : (
        "Ask a cluster admin to set prices."
      )}
      {isSetting && <PriceDialog list={NO_PRICES} onSaved={onSaved} onClose={() => setSetting(false)} />}
    </Empty>
  )
}
