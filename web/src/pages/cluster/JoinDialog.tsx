/** A dialog that creates a join token and shows it once, as the command to run on the new host. */

import { useState } from "react"
import { makeToken, useResubmittedBody } from "../../components/tokenRequests"
import { CopyButton, Dialog } from "../../components/basics"
import { Form } from "../../components/Form"

/** Must match the node's validation of region names. */
const REGION_NAME = "[a-z0-9]([a-z0-9\\-]*[a-z0-9])?"
const REGION_CHARS_MAX = 32

/** The command's options for each token role. A witness joins with a voter token. */
const ROLE_OPTIONS: Record<string, string> = { worker: " --role worker", voter: " --role witness" }

interface JoinProps {
  address: string
  /** The names of the existing regions. */
  regions: string[]
  onClose: () => void
}

export function JoinDialog({ address, regions, onClose }: JoinProps) {
  const [role, setRole] = useState(useResubmittedBody<{ role: string }>()?.role ?? "any")
  const [region, setRegion] = useState("")
  const [token, setToken] = useState<string>()
  const where = region && ` --region ${region}`
  const command = `thaiyyal-node start --join ${address} --token ${token}${where}${ROLE_OPTIONS[role] ?? ""}`
  const make = async () => {
    const body = { role, note: "from the console" }
    setToken(await makeToken("/v1/cluster/tokens", body))
    return "Join token created"
  }
  return (
    <Dialog title="Add a node" onClose={onClose} wide={!!token}>
      {token ? (
        <>
          <p>
            Run this command on the new host within one hour. The join token works for one node, and you will
            not be able to see it again.
          </p>
          <pre className="command">{command}</pre>
          <footer>
            <CopyButton text={command} label="Copy command" />
          </footer>
        </>
      ) : (
        <Form onDone={() => {}} work={make}>
          <div className="field">
            <label htmlFor="role">Role</label>
            <select id="role" value={role} onChange={(event) => setRole(event.target.value)}>
              <option value="any">Voter: stores the log and runs tasks</option>
              <option value="worker">Worker: only runs tasks</option>
              <option value="voter">Witness: only votes, in a third region</option>
            </select>
          </div>
          <div className="field">
            <label htmlFor="region">Region</label>
            <input
              id="region"
              list="regions"
              value={region}
              onChange={(event) => setRegion(event.target.value.trim())}
              required={regions.length > 0 || role === "voter"}
              pattern={REGION_NAME}
              maxLength={REGION_CHARS_MAX}
              title="Use lowercase letters and digits, optionally separated by hyphens"
              autoComplete="off"
              aria-describedby="region-hint"
            />
            <datalist id="regions">
              {regions.map((name) => (
                <option key={name} value={name} />
              ))}
            </datalist>
            <small id="region-hint" className="hint">
              The node's location, such as eu-west. It cannot be changed later.
              {!regions.length && role !== "voter" && " Leave empty if all nodes are in one location."}
            </small>
          </div>
          <footer>
            <button className="primary">Create join token</button>
          </footer>
        </Form>
      )}
    </Dialog>
  )
}
