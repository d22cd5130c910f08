/** Lists the missing dependencies of a workflow, each with a way to add it. */

import { type ReactNode, useState } from "react"
import { apiPath, post, send } from "../api"
import { Dialog, renderInlineCode } from "../components/basics"
import { Form } from "../components/Form"
import { ConnectionDialog } from "../connections/ConnectionDialog"
import { sentence } from "../format"
import { InstallButton, InstallIntegrationButton } from "../packages/InstallButton"
import { useIntegrations } from "../packages/integrations"
import { SecretField } from "../packages/SecretField"
import { UploadPackageDialog } from "../packages/UploadPackageDialog"
import { IfPermitted } from "../session"
import { type MissingDependency, type Template, templateApiPath } from "./types"
import "./templates.css"

interface MissingDependenciesProps {
  template: Template
  lacks: MissingDependency[]
  onFixed: () => void
  /** Renders the link for a missing sub-workflow. */
  toWorkflow: (name: string) => ReactNode
}

export function MissingDependencies({ template, lacks, onFixed, toWorkflow }: MissingDependenciesProps) {
  const [creating, setCreating] = useState<MissingDependency>()
  const namesOf = (wanted: MissingDependency["kind"]) =>
    lacks.filter(({ kind }) => kind === wanted).map(({ name }) => name)
  const [packages, python] = [namesOf("package"), namesOf("python")]
  const others = lacks.filter(({ kind }) => kind !== "package" && kind !== "python")
  const close = () => {
    setCreating(undefined)
    onFixed()
  }
  return (
    <>
      {lacks.length > 0 && (
        <ul className="note wait lacks" aria-label="Missing requirements">
          {packages.map((name) => (
            <MissingIntegration key={name} {...{ template, name, onFixed }} />
          ))}
          {python.length > 0 && <MissingPythonSteps template={template} names={python} onFixed={onFixed} />}
          {others.map((dependency) => (
            <li key={`${dependency.kind} ${dependency.name}`} className="with-action">
              <span>{renderInlineCode(sentence(dependency.why))}</span>
              {dependency.kind === "workflow" ? (
                toWorkflow(dependency.name)
              ) : (
                <button type="button" onClick={() => setCreating(dependency)}>
                  Create {dependency.kind} <span className="unseen">{dependency.name}</span>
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

/** Install a package from the template's catalogue. Without `name`, install the template's own Python files. */
const installCode = (template: Template, name?: string) =>
  post(`${templateApiPath(template)}/install`, { hash: template.hash, package: name })

const TRUST_WARNING = "The code runs on every node and can read the connections that it uses."

type MissingCodeProps = Pick<MissingDependenciesProps, "template" | "onFixed">

/** `name` is a package name, optionally followed by `==VERSION`. */
function MissingIntegration({ template, name, onFixed }: MissingCodeProps & { name: string }) {
  const { integrations, error } = useIntegrations()
  const [isUploading, setUploading] = useState(false)
  if (!integrations && !error) return null
  const bundled = integrations?.find((one) => [one.package, `${one.package}==${one.version}`].includes(name))
  if (bundled)
    return (
      <li className="with-action">
        <span>The {bundled.title} integration is not installed.</span>
        <InstallIntegrationButton integration={bundled} onInstalled={onFixed} />
      </li>
    )
  const { catalogue, signer } = template
  return (
    <li className="with-action">
      <span>
        The {name} integration is not installed. Install it only if you trust the catalogue {catalogue}, which
        is {signer ? `signed by ${signer.fingerprint}` : "not signed"}. {TRUST_WARNING}
      </span>
      <IfPermitted may="cluster:admin">
        <button type="button" onClick={() => setUploading(true)}>
          Upload package
        </button>
      </IfPermitted>
      <InstallButton title={name} install={() => installCode(template, name)} onInstalled={onFixed} />
      {isUploading && <UploadPackageDialog onUploaded={onFixed} onClose={() => setUploading(false)} />}
    </li>
  )
}

function MissingPythonSteps({ template, names, onFixed }: MissingCodeProps & { names: string[] }) {
  const files = Object.entries(template.python)
  return (
    <li className="with-action">
      <span>
        These Python steps are not installed: {names.join(", ")}.{" "}
        {files.length
          ? `Review their code before you install them. ${TRUST_WARNING}`
          : "The template does not include their code, so ask its author for a package."}
      </span>
      {files.length > 0 && (
        <InstallButton title="Python steps" install={() => installCode(template)} onInstalled={onFixed} />
      )}
      {files.map(([file, code]) => (
        <details key={file} className="python-source">
          <summary>View {file}</summary>
          <pre tabIndex={0}>{code}</pre>
        </details>
      ))}
    </li>
  )
}

function SecretDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [value, setValue] = useState<string | null>()
  const save = async () => {
    await send("PUT", apiPath("secrets", name), { value })
    return "Secret saved"
  }
  return (
    <Dialog title={`Create secret ${name}`} onClose={onClose}>
      <Form work={save} onDone={onClose}>
        <SecretField
          label="Value"
          isSet={false}
          required
          onChange={setValue}
          hint="The value is stored encrypted. You cannot view it after you save it."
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
