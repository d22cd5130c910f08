/** Labels a token or grant that a restore or recovery suspended, and lets an admin confirm it. */

import { apiPath, send } from "../../api"
import { runWithToast } from "../../components/basics"

export function Suspended({
  kind,
  id,
  name,
  onConfirmed,
}: {
  kind: "tokens" | "grants"
  id: string
  name: string
  onConfirmed: () => void
}) {
  const confirm = () => runWithToast("Confirmed", () => send("POST", apiPath("access", kind, id, "confirm")))
  return (
    <span className="suspended">
      <small
        className="bad"
        title="Suspended because the cluster was restored. Confirm only if it had not been revoked before the restore."
      >
        Suspended
      </small>
      <button
        className="link"
        aria-label={`Confirm ${name}`}
        onClick={() => void confirm().then(onConfirmed)}
      >
        Confirm
      </button>
    </span>
  )
}
