/** Shows the node's warnings about a token or grant that can deploy code without the sandbox. */

import { href } from "../../route"
import { renderInlineCode } from "../../components/basics"

const MANUAL_PAGE = / \(docs\/([\w/-]+)\.md\)$/

export function DeployWarnings({ notes }: { notes: string[] }) {
  return notes.map((note) => {
    const page = MANUAL_PAGE.exec(note)?.[1]
    return (
      <p key={note} className="note wait" role="alert">
        <strong>Warning:</strong> {renderInlineCode(note.replace(MANUAL_PAGE, ""))}.{" "}
        {page && (
          // Leaving this page would hide the token. `opener` copies the session to the new tab.
          <a href={href(["manual", ...page.split("/")])} target="_blank" rel="opener">
            Learn more
          </a>
        )}
      </p>
    )
  })
}
