/** The first three things to do. They are shown until the tenant has a workflow. */

import { href } from "../../route"
import { usePermission } from "../../session"

export function FirstSteps() {
  const mayInstall = usePermission("cluster:admin")
  return (
    <section className="first-steps" aria-labelledby="first-steps">
      <h2 id="first-steps">Get started</h2>
      <ol>
        <li className="card">
          <h3>Create a workflow</h3>
          <p>Build one in the visual editor, or start from a template.</p>
          <footer className="actions">
            <a className="button primary" href={href(["editor"])}>
              New workflow
            </a>
            <a className="button" href={href(["templates"])}>
              Browse templates
            </a>
          </footer>
        </li>
        <li className="card">
          <h3>Connect your services</h3>
          <p>
            Integrations add steps for databases, queues and other services.
            {!mayInstall && " A cluster admin can install them."}
          </p>
          <footer className="actions">
            <a className="button" href={href(["integrations"])}>
              Browse integrations
            </a>
          </footer>
        </li>
        <li className="card">
          <h3>Add a trigger</h3>
          <p>Start your workflow from a webhook, a schedule or a message.</p>
          <footer className="actions">
            <a className="button" href={href(["triggers"])}>
              Open triggers
            </a>
          </footer>
        </li>
      </ol>
    </section>
  )
}
