/** Shows one audit record, and lets the user download its inclusion proof. */

import { Download } from "lucide-react"
import { apiFetch, apiPath } from "../../api"
import { save } from "../../files"
import { formatUtcTime } from "../../format"
import { describeOperation } from "../../operationNames"
import { useQuery } from "../../live"
import { runWithToast, Dialog, Fact, ProblemNote } from "../../components/basics"
import { href, updateQueryParams, useRoute } from "../../route"
import type { AuditStatus } from "./Archive"
import { Outcome, Target } from "./Records"
import type { AuditSearchResult } from "./search"

export function RecordDialog({ number, status }: { number: number; status: AuditStatus | undefined }) {
  const tenant = useRoute().query.get("tenant") // Its partition has its own record numbers.
  const scope = tenant ? `${new URLSearchParams({ tenant })}` : ""
  const { data, error } = useQuery<AuditSearchResult>(
    `/v1/audit?limit=1&cursor=${number + 1}${scope && `&${scope}`}`,
    {
      live: false,
    },
  )
  const record = data?.records.find((one) => one.number === number)
  const isGone = status?.gone.some(([first, last]) => first <= number && number <= last)
  const name = `proof-${number}.json`
  const download = async () => {
    const path = apiPath("audit", "records", `${number}`, "proof")
    const proof = await (await apiFetch(scope ? `${path}?${scope}` : path)).arrayBuffer()
    save({ name, content: () => new Uint8Array(proof) })
  }
  return (
    <Dialog title={`Record ${number}`} onClose={() => updateQueryParams({ record: "" })}>
      <ProblemNote problem={error} />
      {data && !record && (
        <p>
          {isGone
            ? "This record is no longer available on any voter or in an archive."
            : "This record does not exist, or you do not have permission to view it."}
        </p>
      )}
      {record && (
        <>
          <dl className="facts audit-record">
            <Fact name="Time">{formatUtcTime(record.at)}</Fact>
            <Fact name="Outcome">
              <Outcome outcome={record.outcome} />
            </Fact>
            <Fact name="Actor">
              <a href={href(["audit"], { who: record.who })} title="View all records of this actor">
                {record.who}
              </a>
            </Fact>
            <Fact name="Action">
              <a href={href(["audit"], { action: record.action })} title="View all records of this action">
                {describeOperation(record.action)}
              </a>{" "}
              <small className="mono">{record.action}</small>
            </Fact>
            {record.target && (
              <Fact name="Target">
                <Target target={record.target} />
              </Fact>
            )}
            {Object.entries({
              Details: record.about,
              Tenant: record.tenant,
              Role: record.role,
              "Login method": record.how,
              Source: record.from,
              Node: record.node,
              Request: record.request,
              "Identical calls": record.count,
            }).map(
              ([title, value]) =>
                !!value && (
                  <Fact key={title} name={title}>
                    {value}
                  </Fact>
                ),
            )}
          </dl>
          <p>
            The inclusion proof shows that this record is in the log, without revealing other records.{" "}
            {status && number > status.outside_record && "The record has no trusted timestamp yet. "}
            Anyone can verify the proof with <code>thaiyyal-node audit verify {name}</code>
          </p>
          <footer>
            <button className="primary" onClick={() => void runWithToast("", download)}>
              <Download size={14} aria-hidden="true" /> Download proof
            </button>
          </footer>
        </>
      )}
    </Dialog>
  )
}
