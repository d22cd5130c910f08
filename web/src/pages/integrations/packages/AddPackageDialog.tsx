/** The dialog that adds a package by uploading its wheel and those of its dependencies. */

import { X } from "lucide-react"
import { useId, useState } from "react"
import { apiFetch, apiPath, post, Problem } from "../../../api"
import { bytes } from "../../../format"
import type { Package } from "../../../packages/api"
import { renderInlineCode, Dialog, Collapsible } from "../../../components/basics"
import { fileDropHandlers } from "../../../components/fields/fileDrop"
import { Form } from "../../../components/Form"
import { CheckField, TextField } from "../../../components/fields/SimpleFields"
import { go } from "../../../route"

const WHEEL_BYTES_MAX = 64 * 2 ** 20

export function AddPackageDialog({ onClose }: { onClose: () => void }) {
  const id = useId()
  const [files, setFiles] = useState<File[]>([])
  const [ignored, setIgnored] = useState<string[]>([])
  const [name, setName] = useState("")
  const [partial, setPartial] = useState(false)
  const [progress, setProgress] = useState("")
  const addFiles = (chosen: File[]) => {
    const wheels = chosen.filter((file) => file.name.endsWith(".whl"))
    setIgnored(chosen.filter((file) => !wheels.includes(file)).map((file) => file.name))
    setFiles([...new Map([...files, ...wheels].map((file) => [file.name, file])).values()])
  }
  const add = async () => {
    const big = files.find(({ size }) => size > WHEEL_BYTES_MAX)
    if (big)
      throw new Problem(
        413,
        "too_large",
        `${big.name} has more than the ${bytes(WHEEL_BYTES_MAX)} that a wheel may have.`,
      )
    try {
      const wheels = []
      for (const [place, file] of files.entries()) {
        setProgress(`Wheel ${place + 1} of ${files.length} is on its way to the node…`)
        const headers = { "Content-Type": "application/octet-stream" }
        wheels.push(
          await (await apiFetch(apiPath("wheels", file.name), { method: "PUT", headers, body: file })).json(),
        )
      }
      setProgress("The node tries the package…")
      const added = await post<Package>("/v1/packages", { wheels, name: name.trim() || undefined, partial })
      // unless the user has closed the dialog
      if (document.getElementById(id)) go(["integrations", added.name], { version: added.version })
      return `The cluster has ${added.name} ${added.version}`
    } finally {
      setProgress("")
    }
  }
  return (
    <Dialog title="Add a package" onClose={onClose}>
      <Form work={add} onDone={onClose}>
        <p>Its code runs on every node, and gets the secrets of its connections: add only what you trust.</p>
        <div className="field takes-files wheels" {...fileDropHandlers((_, all) => addFiles(all))}>
          <label htmlFor={id}>Wheels</label>
          <input
            id={id}
            type="file"
            accept=".whl"
            multiple
            aria-describedby={`${id}-hint`}
            onChange={({ target }) => {
              addFiles([...target.files!])
              target.value = ""
            }}
          />
          <small id={`${id}-hint`}>
            {renderInlineCode(
              "Its own, and those of all libraries that it needs. `thaiyyal-node integrations add NAME` finds them in an index.",
            )}
          </small>
          <small className="wait" role="status">
            {ignored.length > 0 && `No wheel, and left out: ${ignored.join(", ")}`}
          </small>
          {files.map((file) => (
            <div key={file.name} className="stored">
              <span>
                {file.name} <small>{bytes(file.size)}</small>
              </span>
              <button
                type="button"
                className="icon quiet"
                aria-label={`Take ${file.name} away`}
                onClick={() => setFiles(files.filter((one) => one !== file))}
              >
                <X size={13} />
              </button>
            </div>
          ))}
        </div>
        <Collapsible title="More">
          <TextField
            label="Name"
            value={name}
            onText={setName}
            hint="Of the package, if several wheels have steps."
          />
          <CheckField
            label="Partial: also if some nodes have no build"
            value={partial}
            onChange={setPartial}
            hint="Its steps then go to the others."
          />
        </Collapsible>
        <footer>
          <small role="status">{progress}</small>
          <button className="primary" disabled={!files.length}>
            Add it
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
