/** The cards of the home page. Each one loads its own data, so an error in one leaves the others usable. */

import { Fact } from "../../components/basics"
import { healthOf, useMemberHealth } from "../../components/ClusterStatus"
import { count, pluralize } from "../../format"
import { useQuery } from "../../live"
import { href } from "../../route"
import { nameOf, useSession } from "../../session"
import type { ClusterSummary } from "../../shell"
import { headingOf } from "../approvals/approvals"
import {
  type ApprovalsResponse,
  approvalRoute,
  isApproval,
  rowsOf,
  titleOf,
  waitsFor,
} from "../approvals/changeRequests"
import { APPROVALS_PATH, getApprovals } from "../approvals/pendingApprovals"
import { AttentionCard, Card, type Item, ITEMS_MAX } from "./AttentionCard"
import { type Failures, FAILURES_PATH, getFailures } from "./recentFailures"

const REFRESH = { gap_ms: 3000 }

export function ApprovalsCard() {
  const me = useSession().who.subject
  const { data, error } = useQuery<ApprovalsResponse>(APPROVALS_PATH, { ...REFRESH, by: getApprovals })
  const items =
    data &&
    rowsOf(data, me)
      .filter((row) => waitsFor(me, row))
      .map((row): Item => {
        const [target, title, detail] = isApproval(row)
          ? [href(...approvalRoute(row)), headingOf(row), `Workflow ${row.workflow_id}`]
          : [href(["approvals", row.id]), titleOf(row), `Change request from ${nameOf(row.by)}`]
        return { target, title, detail, time: row.at }
      })
  return (
    <AttentionCard
      title="Pending approvals"
      link={["View approvals", href(["approvals"])]}
      error={error}
      items={items}
      total={items && `${count(items.length)}${data?.truncated ? "+" : ""}`}
      allClear="No approvals are waiting for you."
    />
  )
}

export function FailuresCard() {
  const { data, error } = useQuery<Failures>(FAILURES_PATH, { ...REFRESH, by: getFailures })
  const items = data?.executions.map(
    ({ id, workflow_id, business_key, error_message, finished_at, created_at }) => ({
      target: href(["executions", id]),
      title: [workflow_id || "Unnamed workflow", business_key].filter(Boolean).join(" / "),
      detail: error_message ?? "",
      time: finished_at ?? created_at,
    }),
  )
  return (
    <AttentionCard
      title="Recent failures"
      link={["View failures", href(["executions"], { status: "failed" })]}
      error={error}
      items={items}
      total={items && (items.length > ITEMS_MAX ? `${ITEMS_MAX}+` : count(items.length))}
      allClear={
        data?.cursor
          ? "The most recent failures are all test runs."
          : "No failures among the executions started in the last 24 hours, apart from test runs."
      }
    />
  )
}

interface DeadLetterGroups {
  dead_letters: number
  groups: {
    fingerprint: string
    count: number
    last_at: string
    workflow_id: string
    step: string
    message: string
  }[]
}

export function DeadLettersCard() {
  const { data, error } = useQuery<DeadLetterGroups>("/v1/dead-letters:groups", REFRESH)
  const items = data?.groups.map((group) => ({
    target: href(["dead-letters"], { fingerprint: group.fingerprint }),
    title: `${group.workflow_id || "Unnamed workflow"} / ${group.step} (${count(group.count)})`,
    detail: group.message,
    time: group.last_at,
  }))
  return (
    <AttentionCard
      title="Dead letters"
      link={["View dead letters", href(["dead-letters"])]}
      error={error}
      items={items}
      total={data && count(data.dead_letters)}
      allClear="The dead-letter queue is empty."
    />
  )
}

export function ClusterCard() {
  const { data, error } = useQuery<ClusterSummary>("/v1/cluster", REFRESH)
  const [status, text] = healthOf(data, useMemberHealth())
  return (
    <Card title="Cluster health" link={["View cluster", href(["cluster"])]} error={error}>
      {data && (
        <>
          <p className={`status is-${status}`}>
            <i aria-hidden="true" />
            {text}
          </p>
          {data.leader_id && (
            <dl className="facts">
              <Fact name="Active executions">{count(data.executions_live)}</Fact>
              <Fact name="Running tasks">{count(data.tasks_running)}</Fact>
              <Fact name="Queued tasks">{count(data.tasks_queued)}</Fact>
              <Fact name="Fault tolerance">
                {data.losses_survived > 0 ? pluralize(data.losses_survived, "voter") : "None"}
              </Fact>
            </dl>
          )}
        </>
      )}
    </Card>
  )
}
