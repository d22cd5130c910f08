/** The line in which period, tenant and workflow are chosen. */

import { refine } from "../../route"
import { useSession } from "../../session"
import { Field, Pick, Typed } from "../analytics/Choice"
import { lastMonths } from "../analytics/scope"
import { DAY_MS, dayText, NO_PERIOD, type Scope } from "./scope"
import type { Line } from "./shapes"

type Option = [value: string, title: string]

const LASTS: Option[] = [
  ["1d", "Today"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  ["60d", "Last 60 days"],
]
const BETWEEN = "between"
const LATEST = "9999-12-31"

export const optionsOf = (all: string, names: (string | undefined)[]): Option[] => [
  ["", all],
  ...[...new Set(names)].toSorted().flatMap((name): Option[] => (name ? [[name, name]] : [])),
]

/** `lines`: by workflow, of the whole period. */
export function Choice({ scope, lines }: { scope: Scope; lines: Line[] }) {
  const { who } = useSession()
  const { last, month, since, until, tenant = "", workflow = "" } = scope
  const [before, present] = lastMonths(new Date()).split(",")
  const pick = (next: string) =>
    refine({
      ...NO_PERIOD,
      ...(next === BETWEEN
        ? { since: dayText(Date.now() - 6 * DAY_MS) }
        : { [next.endsWith("d") ? "last" : "month"]: next }),
    })
  return (
    <div className="filters choice">
      <Pick
        label="Period"
        value={since || until ? BETWEEN : (month ?? last ?? "30d")}
        options={[...LASTS, [present, "This month"], [before, "Last month"], [BETWEEN, "From … to …"]]}
        onPick={pick}
      />
      {(since || until) && (
        <Typed
          key={`${since} ${until}`}
          onSend={(from, to) => refine({ ...NO_PERIOD, since: from, until: to })}
        >
          <Field label="First day" type="date" required max={LATEST} defaultValue={since} />
          <Field label="Last day" type="date" max={LATEST} defaultValue={until} />
        </Typed>
      )}
      {(who.everywhere || tenant) && (
        <Pick
          label="Tenant"
          value={tenant}
          options={optionsOf(
            who.everywhere ? "All tenants" : who.tenant,
            who.everywhere ? lines.map((line) => line.tenant) : [],
          )}
          onPick={(next) => refine({ tenant: next, workflow: undefined })}
        />
      )}
      <Pick
        label="Workflow"
        value={workflow}
        options={optionsOf(
          "All workflows",
          lines.filter((line) => !tenant || line.tenant === tenant).map((line) => line.workflow_id),
        )}
        onPick={(next) => refine({ workflow: next })}
      />
    </div>
  )
}
