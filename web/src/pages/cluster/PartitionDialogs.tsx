/** The dialogs that create a partition and move a tenant. */

import { useState } from "react"
import { apiPath, post } from "../../api"
import { Dialog } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { Form } from "../../components/Form"
import type { Partition } from "./partitionText"

export function CreatePartitionDialog({ regions, onClose }: { regions: string[]; onClose: () => void }) {
  const [name, setName] = useState("")
  const [home, setHome] = useState(regions[0] ?? "")
  const [within, setWithin] = useState<string[]>([])
  const [survive, setSurvive] = useState("node")
  const create = async () => {
    await post("/v1/cluster/partitions", { name, home, within, survive })
    return `Created the partition ${name}`
  }
  const toggle = (region: string, isOn: boolean) =>
    setWithin(isOn ? [...within, region] : within.filter((each) => each !== region))
  return (
    <Dialog title="Create a partition" onClose={onClose}>
      <Form work={create} onDone={onClose}>
        <div className="field">
          <label htmlFor="partition-name">Name</label>
          <input
            id="partition-name"
            value={name}
            onChange={(event) => setName(event.target.value.trim())}
            required
            pattern="[a-z0-9]+(-[a-z0-9]+)*"
            maxLength={40}
            title="Use lowercase letters and digits, optionally separated by hyphens"
            autoComplete="off"
          />
        </div>
        {regions.length > 0 && (
          <>
            <div className="field">
              <label htmlFor="partition-home">Home region</label>
              <select id="partition-home" value={home} onChange={(event) => setHome(event.target.value)}>
                {regions.map((region) => (
                  <option key={region}>{region}</option>
                ))}
              </select>
            </div>
            <div className="field">
              <label htmlFor="partition-survive">Survives the loss of</label>
              <select
                id="partition-survive"
                value={survive}
                onChange={(event) => setSurvive(event.target.value)}
              >
                <option value="node">A node: commits stay in the home region</option>
                <option value="region">A region: each commit waits for a second region</option>
              </select>
            </div>
            <fieldset>
              <legend>Keep data only in</legend>
              {regions.map((region) => (
                <label key={region}>
                  <input
                    type="checkbox"
                    checked={within.includes(region)}
                    onChange={(event) => toggle(region, event.target.checked)}
                  />{" "}
                  {region}
                </label>
              ))}
              <small className="hint">Select none to allow every region. This cannot be changed later.</small>
            </fieldset>
          </>
        )}
        <footer>
          <button className="primary">Create</button>
        </footer>
      </Form>
    </Dialog>
  )
}

interface MoveProps {
  /** The tenant to move, or "" to let the user enter one. */
  tenant: string
  partitions: Partition[]
  onClose: () => void
}

export function MoveTenantDialog({ tenant: given, partitions, onClose }: MoveProps) {
  const [tenant, setTenant] = useState(given)
  const [to, setTo] = useState("")
  const move = async () => {
    await post(apiPath("tenants", tenant, "move"), { to })
    return `Moving ${tenant} to ${to}`
  }
  return (
    <ConfirmDialog
      title={given ? `Move ${given}` : "Move a tenant"}
      button="Move"
      isSafe
      work={move}
      onClose={onClose}
    >
      <p>The tenant keeps working while its data is copied. Its requests then wait during a short pause.</p>
      {!given && (
        <div className="field">
          <label htmlFor="move-tenant">Tenant</label>
          <input
            id="move-tenant"
            value={tenant}
            onChange={(event) => setTenant(event.target.value.trim())}
            required
            maxLength={63}
            autoComplete="off"
          />
        </div>
      )}
      <div className="field">
        <label htmlFor="move-target">Target partition</label>
        <select id="move-target" value={to} onChange={(event) => setTo(event.target.value)} required>
          <option value="">Choose…</option>
          {partitions.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </div>
    </ConfirmDialog>
  )
}
