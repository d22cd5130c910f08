/** The last screen of the template wizard. It shows the URL of a webhook, and links to the workflow. */

import type { Problem } from "../../api"
import { CopyButton, ProblemNote } from "../../components/basics"
import { href } from "../../route"
import type { TriggerKind } from "./templateTrigger"

export interface Creation {
  id: string
  /** Whether the workflow existed before. */
  isReplaced: boolean
  /** Set if the user asked for the template's trigger. `address` is a webhook's URL or path. */
  trigger?: { kind: TriggerKind; address?: string; problem?: Problem }
}

const focusOnMount = (link: HTMLElement | null) => link?.focus()

export function WorkflowCreated({ id, isReplaced, trigger }: Creation) {
  const url = trigger?.address && new URL(trigger.address, location.origin).href
  return (
    <div className="workflow-created">
      <p role="status">
        <span className="status is-completed">
          <i aria-hidden="true" />
          {isReplaced ? "Replaced" : "Created"} the workflow {id}.
        </span>{" "}
        {trigger?.problem && `The ${trigger.kind} could not be saved:`}
      </p>
      <ProblemNote problem={trigger?.problem} />
      {url && (
        <div className="field" role="group" aria-label="Webhook URL">
          <b>Webhook URL</b>
          <div className="command to-copy">
            <span>{url}</span>
            <CopyButton text={url} label="Copy URL" />
          </div>
          <small>Send requests to this URL to start the workflow. Keep the URL private.</small>
        </div>
      )}
      <footer>
        {trigger && !trigger.problem && (
          <a className="button" href={href(["triggers", id])}>
            Open {trigger.kind}
          </a>
        )}
        <a ref={focusOnMount} className="button primary" href={href(["workflows", id])}>
          Open workflow
        </a>
      </footer>
    </div>
  )
}
