/** The dialog that downloads the selected costs as a FOCUS CSV file. */

import { Dialog } from "../../components/basics"
import { Form } from "../../components/Form"
import { useSession } from "../../session"
import { useDownload } from "../analytics/queries"
import { costPath, type CostScope } from "./scope"

function describePeriod({ last = "30d", month, since, until }: CostScope): string {
  if (month) return `in ${month}`
  if (since) return `from ${since} to ${until ?? "today"}`
  return last === "1d"
    ? `on ${until ?? "the current day"}`
    : `in the ${parseInt(last)} days up to ${until ?? "today"}`
}

export function ExportDialog({ scope, onClose }: { scope: CostScope; onClose: () => void }) {
  const { who } = useSession()
  const download = useDownload("thaiyyal-node cost export")
  const tenant = scope.tenant ?? (who.everywhere ? undefined : who.tenant)
  const tenantLabel = tenant ? `tenant ${tenant}` : "all tenants"
  return (
    <Dialog title="Export costs" onClose={onClose}>
      <Form work={async () => (await download(costPath("export", { ...scope }))).text} onDone={onClose}>
        <p>
          Export the costs of {scope.workflow && `${scope.workflow} in `}
          {tenantLabel} {describePeriod(scope)} (UTC) as a FOCUS 1.0 CSV file, with one row per day, workflow
          and billed item.
        </p>
        <footer>
          <button className="primary">Download</button>
        </footer>
      </Form>
    </Dialog>
  )
}
