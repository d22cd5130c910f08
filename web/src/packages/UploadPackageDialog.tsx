/** The dialog that installs an integration by uploading its wheel and those of its dependencies. */

import { X } from "lucide-react"
import { useId, useState } from "react"
import { apiFetch, apiPath, post, Problem } from "../api"
import { bytes } from "../format"
import type { Package } from "./api"
import { Dialog, Collapsible } from "../components/basics"
import { fileDropHandlers } from "../components/fields/fileDrop"
import { Form } from "../components/Form"
import { CheckField, TextField } from "../components/fields/SimpleFields"
import "./packages.css"

const WHEEL_BYTES_MAX = 64 * 2 ** 20

interface UploadPackageDialogProps {
  /** Called after the installation, unless the user has closed the dialog. */
  onUploaded: (installed: Package) => void
  onClose: () => void
}

export function UploadPackageDialog({ onUploaded, onClose }: UploadPackageDialogProps) {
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
        `${big.name} is larger than the limit of ${bytes(WHEEL_BYTES_MAX)} for a wheel.`,
      )
    try {
      const wheels = []
      for (const [place, file] of files.entries()) {
        setProgress(`Uploading wheel ${place + 1} of ${files.length}…`)
        const headers = { "Content-Type": "application/octet-stream" }
        wheels.push(
          await (await apiFetch(apiPath("wheels", file.name), { method: "PUT", headers, body: file })).json(),
        )
      }
      setProgress("Checking the package…")
      const added = await post<Package>("/v1/packages", { wheels, name: name.trim() || undefined, partial })
      if (document.getElementById(id)) onUploaded(added)
      return `Installed ${added.name} ${added.version}`
    } finally {
      setProgress("")
    }
  }
  return (
    <Dialog title="Upload package" onClose={onClose}>
      <Form work={add} onDone={onClose}>
        <p>
          Upload only packages that you trust. The code runs on every node and can read the connections that
          it uses.
        </p>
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
            Select the integration's .whl file and the .whl files of all its dependencies.
          </small>
          <small className="wait" role="status">
            {ignored.length > 0 && `Skipped files that are not wheels: ${ignored.join(", ")}`}
          </small>
          {files.map((file) => (
            <div key={file.name} className="stored">
              <span>
                {file.name} <small>{bytes(file.size)}</small>
              </span>
              <button
                type="button"
                className="icon quiet"
                aria-label={`Remove ${file.name}`}
                onClick={() => setFiles(files.filter((one) => one !== file))}
              >
                <X size={13} />
              </button>
            </div>
          ))}
        </div>
        <Collapsible title="Advanced">
          <TextField
            label="Package name"
            value={name}
            onText={setName}
            hint="Required only if several wheels define steps."
          />
          <CheckField
            label="Install even if some nodes have no compatible wheel"
            value={partial}
            onChange={setPartial}
            hint="Only the other nodes will run its steps."
          />
        </Collapsible>
        <footer>
          <small role="status">{progress}</small>
          <button className="primary" disabled={!files.length}>
            Upload
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
