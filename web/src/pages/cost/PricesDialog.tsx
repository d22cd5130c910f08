/** The dialog that creates the first price list, with one hourly price for all nodes. */

import { useState } from "react"
import { get, send } from "../../api"
import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { TextField } from "../../components/fields/SimpleFields"

const PATH = "/v1/cost/prices"

export function PricesDialog({ onSaved, onClose }: { onSaved: () => void; onClose: () => void }) {
  const [currency, setCurrency] = useState("")
  const [price, setPrice] = useState("")
  const save = async () => {
    // PUT replaces the whole list, and this page does not notice when someone else creates one.
    if ((await get<{ currency: string | null }>(PATH)).currency)
      throw new Error("Someone else has already set prices. Refresh the page to see the costs.")
    await send("PUT", PATH, { currency, nodes: [{ per_hour: price }] })
    onSaved()
    return "Prices saved"
  }
  return (
    <Dialog title="Set prices" onClose={onClose}>
      <Form work={save} onDone={onClose}>
        <TextField
          label="Currency"
          value={currency}
          onText={setCurrency}
          required
          pattern="[A-Za-z]{3}"
          hint="A three-letter code, such as EUR or USD."
        />
        <TextField
          label="Price per node-hour"
          value={price}
          onText={setPrice}
          required
          inputMode="decimal"
          pattern="\d+(\.\d+)?"
          hint="The cost of running one node for one hour, such as 0.20."
        />
        <p className="hint">
          To change this price later, or to price node classes and meters, use{" "}
          <code>thaiyyal-node cost prices set</code>.
        </p>
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}
