/** Keep the drawing as a new version. */

import { useState } from "react"
import { at, type Definition, post, type Workflow } from "../../../api"
import { useQuery } from "../../../live"
import { Dialog } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { listOf, useAll } from "../../../parts/rows"
import { TextArea } from "../../../parts/TextArea"
import { go, href } from "../../../route"

export function SaveDialog({
  workflow,
  definition,
  onSaved,
  onClose,
}: {
  workflow: Workflow | undefined
  definition: Definition
  onSaved: () => void
  onClose: () => void
}) {
  const [id, setId] = useState(workflow?.id ?? definition.workflow_id ?? "")
  const [description, setDescription] = useState("")
  const save = async () => {
    const saved = await post<Workflow>("/v1/workflows", {
      id,
      name: definition.name ?? workflow?.name ?? "",
      description,
      workflow: definition,
    })
    onSaved()
    go(["workflows", saved.id])
    return `Saved as version ${saved.version}`
  }
  return (
    <Dialog title="Save a new version" onClose={onClose}>
      <Form work={save} onDone={onClose}>
        <div className="field">
          <label htmlFor="workflow-id">Id</label>
          <input
            id="workflow-id"
            required
            pattern="[A-Za-z0-9._~:\-]+"
            title="Letters, digits and . _ - : ~"
            value={id}
            onChange={(event) => setId(event.target.value)}
          />
          <Becomes id={id} base={workflow} />
        </div>
        <TextArea label="What has changed" text={description} onText={setDescription} rows={2} />
        <footer>
          <button className="primary">Save</button>
        </footer>
      </Form>
    </Dialog>
  )
}

const WORKFLOWS = listOf<Workflow>("workflows")

/** What saving under this id makes; and whether somebody else has saved a version since this one was opened. */
function Becomes({ id, base }: { id: string; base: Workflow | undefined }) {
  const { rows } = useAll("/v1/workflows", WORKFLOWS)
  const { data: newest } = useQuery<Workflow>(base && base.id === id ? at("workflows", id) : null)
  const known = newest ?? rows.find((one) => one.id === id)
  if (!known) return <small>Letters, digits and . _ - : ~</small>
  if (base?.id === id && known.version > base.version)
    return (
      <small className="wait">
        Version {known.version} is newer than the one that you have changed, and yours will replace it.{" "}
        <a href={href(["workflows", id], { against: `${base.version}` })} target="_blank" rel="opener">
          See what it has changed
        </a>
      </small>
    )
  return (
    <small>
      It becomes version {known.version + 1} of {id}; executions under way keep theirs.
    </small>
  )
}
