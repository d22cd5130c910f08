/** What a workflow would lack, each with what mends it. */

import { type ReactNode, useState } from "react"
import { at, send } from "../api"
import { ConnectionDialog } from "../connections/ConnectionDialog"
import { SecretField } from "../packages/SecretField"
import { CommandLine, Dialog } from "../parts/basics"
import { Form } from "../parts/Form"
import { useMay } from "../session"
import { fullName, type Lack, type Template } from "./shapes"
import "./templates.css"

interface LacksProps {
  template: Template
  lacks: Lack[]
  onMended: () => void
  /** The way to a workflow that it calls. */
  toWorkflow: (name: string) => ReactNode
}

export function Lacks({ template, lacks, onMended, toWorkflow }: LacksProps) {
  const isAdmin = useMay("cluster:admin")
  const [making, make] = useState<Lack>()
  const namesOf = (wanted: Lack["kind"]) =>
    lacks.filter(({ kind }) => kind === wanted).map(({ name }) => name)
  const [packages, python] = [namesOf("package"), namesOf("python")]
  const others = lacks.filter(({ kind }) => kind !== "package" && kind !== "python")
  const files = Object.keys(template.python)
  const close = () => {
    make(undefined)
    onMended()
  }
  return (
    <>
      {lacks.length > 0 && (
        <ul className="note wait lacks" aria-label="What lacks">
          {packages.length > 0 && (
            <li>
              The cluster lacks {packages.join(", ")}. {isAdmin ? "Add" : "An admin of the cluster adds"}{" "}
              {packages.length > 1 ? "them" : "it"} by this line, and the form goes on:
              <CommandLine text={`thaiyyal-node templates add-packages ${fullName(template)}`} />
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
          {others.map((lack) => (
            <li key={`${lack.kind} ${lack.name}`}>
              {lack.why.replace(/^./, (first) => first.toUpperCase())}.{" "}
              {lack.kind === "workflow" ? (
                toWorkflow(lack.name)
              ) : (
                <button type="button" className="link" onClick={() => make(lack)}>
                  {lack.kind === "secret" ? "Set" : "Make"} {lack.name}…
                </button>
              )}
            </li>
          ))}
        </ul>
      )}
      {making?.kind === "connection" && (
        <ConnectionDialog name={making.name} type={making.type || undefined} onClose={close} />
      )}
      {making?.kind === "secret" && <SecretDialog name={making.name} onClose={close} />}
    </>
  )
}

function SecretDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [value, setValue] = useState<string | null>()
  const keep = async () => {
    await send("PUT", at("secrets", name), { value })
    return "Saved"
  }
  return (
    <Dialog title={`Secret ${name}`} onClose={onClose}>
      <Form work={keep} onDone={onClose}>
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
