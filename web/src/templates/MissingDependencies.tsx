/** Lists the missing dependencies of a workflow, each with a way to fix it. */

import { type ReactNode, useState } from "react"
import { apiPath, send } from "../api"
import { ConnectionDialog } from "../connections/ConnectionDialog"
import { SecretField } from "../packages/SecretField"
import { CommandLine, Dialog } from "../components/basics"
import { Form } from "../components/Form"
import { usePermission } from "../session"
import { fullName, type MissingDependency, type Template } from "./types"
import "./templates.css"

interface MissingDependenciesProps {
  template: Template
  lacks: MissingDependency[]
  onFixed: () => void
  /** Renders the link for a missing sub-workflow. */
  toWorkflow: (name: string) => ReactNode
}

export function MissingDependencies({ template, lacks, onFixed, toWorkflow }: MissingDependenciesProps) {
  const isAdmin = usePermission("cluster:admin")
  const [creating, setCreating] = useState<MissingDependency>()
  const namesOf = (wanted: MissingDependency["kind"]) =>
    lacks.filter(({ kind }) => kind === wanted).map(({ name }) => name)
  const [packages, python] = [namesOf("package"), namesOf("python")]
  const others = lacks.filter(({ kind }) => kind !== "package" && kind !== "python")
  const files = Object.keys(template.python)
  const close = () => {
    setCreating(undefined)
    onFixed()
  }
  return (
    <>
      {lacks.length > 0 && (
        <ul className="note wait lacks" aria-label="What lacks">
          {packages.length > 0 && (
            <li>
              The cluster lacks {packages.join(", ")}. {isAdmin ? "Add" : "An admin of the cluster adds"}{" "}
              {packages.length > 1 ? "them" : "it"} by this line, and the form goes on:
              <CommandLine text={`thaiyyal-node templates add-integrations ${fullName(template)}`} />
            </li>
          )}
          {python.length > 0 && (
            <li>
              The node lacks the Python steps {python.join(", ")}. Read their code, and start the nodes with{" "}
              <code>
                --load {files.map((file) => file.replace(/\.py$/, "")).join(" --load ") || "MODULE"}
              </code>
              .
              {files.map((file) => (
                <CommandLine
                  key={file}
                  text={`thaiyyal-node templates show ${fullName(template)} --file ${file} > ${file}`}
                />
              ))}
            </li>
          )}
          {others.map((dependency) => (
            <li key={`${dependency.kind} ${dependency.name}`}>
              {dependency.why.replace(/^./, (first) => first.toUpperCase())}.{" "}
              {dependency.kind === "workflow" ? (
                toWorkflow(dependency.name)
              ) : (
                <button type="button" className="link" onClick={() => setCreating(dependency)}>
                  {dependency.kind === "secret" ? "Set" : "Make"} {dependency.name}…
                </button>
              )}
            </li>
          ))}
        </ul>
      )}
      {creating?.kind === "connection" && (
        <ConnectionDialog name={creating.name} type={creating.type || undefined} onClose={close} />
      )}
      {creating?.kind === "secret" && <SecretDialog name={creating.name} onClose={close} />}
    </>
  )
}

function SecretDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [value, setValue] = useState<string | null>()
  const save = async () => {
    await send("PUT", apiPath("secrets", name), { value })
    return "Saved"
  }
  return (
    <Dialog title={`Secret ${name}`} onClose={onClose}>
      <Form work={save} onDone={onClose}>
        <SecretField
          label="Value"
          isSet={false}
          required
          onChange={setValue}
          hint="It is never shown again."
        />
        <footer>
          <button className="primary" disabled={!value}>
            Save
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
