/** The dialog that adds or edits the price of nodes or of a meter. */

import { useState } from "react"
import { Collapsible, Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { SelectField, TextField } from "../../components/fields/SimpleFields"
import { formatPairs, isMeter, parsePairs, type Price, type PriceList, withPrice } from "./priceList"
import { savePrices } from "./savePrices"

const KINDS = Object.entries({ node: "Node time", meter: "A meter, such as LLM tokens" })
const PAIRS_PROBLEM = "Enter name=value pairs, separated by commas."

interface PriceDialogProps {
  /** The price list when the dialog was opened. */
  list: PriceList
  known?: Price
  onSaved?: () => void
  onClose: () => void
}

export function PriceDialog({ list, known, onSaved, onClose }: PriceDialogProps) {
  const meter = known && isMeter(known) ? known : undefined
  const node = known && !isMeter(known) ? known : undefined
  const [kind, setKind] = useState(meter ? "meter" : "node")
  const [currency, setCurrency] = useState(list.currency ?? "")
  const [price, setPrice] = useState(meter?.price ?? node?.per_hour ?? "")
  const [labelText, setLabelText] = useState(formatPairs(node?.labels))
  const [partText, setPartText] = useState(formatPairs(node?.parts))
  const [name, setName] = useState(meter?.name ?? "")
  const [per, setPer] = useState(`${meter?.per ?? 1}`)
  const [from, setFrom] = useState(known?.valid_from ?? "")
  const save = async () => {
    const [labels, parts] = [labelText, partText].map(parsePairs)
    const valid_from = from || null
    const row: Price | undefined =
      kind === "meter"
        ? { name: name.trim(), price, per: Number(per), valid_from }
        : labels &&
          parts && { labels, per_hour: price, parts: partText.trim() ? parts : undefined, valid_from }
    if (!row) throw new Error(`${labels ? "Cost split" : "Node labels"}: ${PAIRS_PROBLEM}`)
    await savePrices(list, { currency, ...withPrice(list, known, row) })
    onSaved?.()
    return "Price saved"
  }
  return (
    <Dialog title={known ? "Edit price" : "Add price"} onClose={onClose}>
      <Form work={save} onDone={onClose}>
        {!known && <SelectField label="Price of" value={kind} onText={setKind} options={KINDS} />}
        {kind === "meter" ? (
          <TextField
            label="Meter"
            required
            value={name}
            onText={setName}
            hint="The name that steps pass to ctx.meter."
          />
        ) : (
          <TextField
            label="Node labels"
            value={labelText}
            onText={setLabelText}
            placeholder="All nodes"
            hint="For example, class=gpu, region=eu."
          />
        )}
        <div className="side-by-side">
          <TextField
            label={kind === "meter" ? "Price" : "Price per node-hour"}
            value={price}
            onText={setPrice}
            required
            inputMode="decimal"
            pattern="\d+(\.\d+)?"
            hint="For example, 0.20."
          />
          <TextField
            label="Currency"
            value={currency}
            onText={setCurrency}
            required
            pattern="[A-Za-z]{3}"
            hint="Such as EUR. Applies to all prices."
          />
        </div>
        {kind === "meter" && (
          <TextField
            label="Number of units"
            type="number"
            min={1}
            required
            value={per}
            onText={setPer}
            hint="The number of units that the price pays for."
          />
        )}
        <TextField
          label="Valid from (UTC)"
          type="date"
          value={from}
          onText={setFrom}
          hint={
            known
              ? "Editing a price also changes past costs. To change it from a certain day, add another price."
              : "Leave empty to include past usage."
          }
        />
        {kind === "node" && (
          <Collapsible title="Advanced">
            <TextField
              label="Cost split"
              value={partText}
              onText={setPartText}
              placeholder="cpu=0.5, memory=0.5"
              hint="Each resource's share of the price. The shares must add up to 1."
            />
          </Collapsible>
        )}
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
