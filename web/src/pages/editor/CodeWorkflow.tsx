/** The read-only view that replaces the editor for a code workflow. */

import type { Definition } from "../../api"
import { SourceView } from "../../code/SourceView"
import { href } from "../../route"

export function CodeWorkflow({ id, definition }: { id: string | undefined; definition: Definition }) {
  return (
    <div className="page fixed execution">
      <header className="top">
        <div>
          <a className="crumb" href={href(["workflows"])}>
            Workflows
          </a>
          <h1>{id ?? definition.workflow_id}</h1>
          <span className="tag">read-only</span>
        </div>
        {id && (
          <a className="button" href={href(["workflows", id])}>
            View workflow
          </a>
        )}
      </header>
      <p className="note">
        This workflow is a Python function. To change it, edit its file and deploy it with{" "}
        <code>thaiyyal-node deploy</code>.
      </p>
      <div className="split">
        <SourceView definition={definition} />
      </div>
    </div>
  )
}
