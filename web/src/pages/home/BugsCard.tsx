/** Reports the executions that a fault of their function has paused. The card is absent if there are none. */

import { renderInlineCode } from "../../components/basics"
import { count, pluralize } from "../../format"
import { useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { href } from "../../route"
import { IfPermitted, useSession } from "../../session"
import { Card, ITEMS_MAX } from "./AttentionCard"

const FAULTS = new Set(["function_bug", "nondeterministic"])

interface Blocker {
  code: string
  text: string
  to_change: string
  tenant: string | null
  workflow: string
  waiting: number
  execution_id: string
}

export function BugsCard() {
  const { tenant } = useSession().who
  const { data } = useQuery<{ blockers: Blocker[] }>("/v1/blockers", { gap_ms: 10_000 })
  const faults = data?.blockers.filter((one) => FAULTS.has(one.code) && one.tenant === tenant)
  if (!faults?.length) return null
  return (
    <Card
      title="Paused by a bug"
      link={["View paused executions", href(["executions"], { status: "paused" })]}
      total={count(faults.reduce((sum, { waiting }) => sum + waiting, 0))}
    >
      <ul className="bugs">
        {faults.slice(0, ITEMS_MAX).map(({ text, to_change, workflow, waiting, execution_id }) => (
          <li key={execution_id}>
            <div>
              <a className="strong" href={href(["executions", execution_id])}>
                {workflow} ({pluralize(waiting, "execution")})
              </a>
              <p>
                <Masked text={text.replace(/^execution \w+: (paused, because )?/, "")} />
              </p>
              <p className="hint">{renderInlineCode(to_change.replace(/thaiyyal-node .*/, "`$&`"))}</p>
            </div>
            {to_change.endsWith("--paused") && (
              <IfPermitted may="executions:operate">
                <a className="button" href={href(["workflows", workflow], { migrate: "paused" })}>
                  Migrate…
                </a>
              </IfPermitted>
            )}
          </li>
        ))}
      </ul>
    </Card>
  )
}
