/** The confirmation before a delivery is sent again as a new execution. It lists the writes that will repeat. */

import { apiPath, ENDED, type Execution, post } from "../../../api"
import { postWithConsent } from "../../../consent"
import { More, renderInlineCode } from "../../../components/basics"
import { ConfirmDialog } from "../../../components/Confirmation"
import { useIdempotencyKey } from "../../../components/Form"
import { type Query, useQuery } from "../../../live"
import { go } from "../../../route"
import type { Delivery } from "../../../triggers/webhooks/types"
import { keyOf } from "../../executions/replay"
import type { ForkDryRun } from "../../executions/time-travel/types"

const WRITES_SHOWN = 20

/** Dry-run a fork from the first event. Like a resent delivery, it would repeat every write of the execution. */
const previewRerun = <T,>(path: string, signal?: AbortSignal) =>
  post<T>(path, { at: 1, dry_run: true }, { signal })

interface ResendDialogProps {
  webhook: string
  delivery: Delivery
  onClose: () => void
}

export function ResendDialog({ webhook, delivery, onClose }: ResendDialogProps) {
  const { id, execution_id, execution_status: status } = delivery
  const idempotencyKeyOf = useIdempotencyKey()
  const preview = useQuery<ForkDryRun>(execution_id && apiPath("executions", execution_id, "fork"), {
    live: false,
    by: previewRerun,
  })
  const resend = async () => {
    const path = apiPath("webhooks", webhook, "deliveries", id, "resend")
    const isShown = !!(preview.error || preview.data?.counts.writes_again)
    const body = { key: idempotencyKeyOf(id), ...(isShown && { repeat_writes: true }) }
    go(["executions", (await postWithConsent<Execution>(path, body)).id])
    return "Delivery resent"
  }
  return (
    <ConfirmDialog
      title="Resend delivery"
      button="Resend"
      isSafe
      disabled={!!execution_id && !preview.data && !preview.error}
      work={resend}
      onClose={onClose}
    >
      <p>This starts a new execution with the same request. The original sender gets no response.</p>
      <div role="status">
        {execution_id ? (
          <RepeatedWrites preview={preview} />
        ) : (
          <p className="note">This delivery did not start an execution, so no writes will repeat.</p>
        )}
      </div>
      {status && !ENDED.has(status) && (
        <p className="note wait">
          The original execution has not ended. Any writes that it has yet to send will also happen twice.
        </p>
      )}
    </ConfirmDialog>
  )
}

function RepeatedWrites({ preview: { data, error } }: { preview: Query<ForkDryRun> }) {
  if (error)
    return (
      <p className="note wait">
        {error.status === 404 || error.status === 410
          ? "The original execution is no longer available, so its writes cannot be listed."
          : renderInlineCode(
              `The writes of the original execution cannot be listed (${error.message}).`,
            )}{" "}
        Any writes that it sent will repeat.
      </p>
    )
  if (!data) return <p>Checking for writes…</p>
  if (!data.counts.writes_again) {
    return <p className="note">The original execution sent no writes, or has compensated them.</p>
  }
  const shown = data.writes_again.slice(0, WRITES_SHOWN)
  return (
    <div className="note wait">
      These writes will repeat with new idempotency keys, so they may take effect twice:
      <ul aria-label="Writes that will repeat">
        {shown.map(({ step, path, in_doubt }) => (
          <li key={keyOf(step, path)}>
            <code>{keyOf(step, path)}</code> {in_doubt && <small>in doubt: it may have taken effect</small>}
          </li>
        ))}
      </ul>
      <More left={data.counts.writes_again - shown.length} of="write" />
    </div>
  )
}
