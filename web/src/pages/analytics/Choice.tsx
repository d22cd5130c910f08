/** The line in which workflow, version and period are chosen, and what is compared. */

import { type ReactNode, useId } from "react"
import { several } from "../../format"
import { go, refine, useRoute } from "../../route"
import type { Insight } from "./Analytics"
import { useSql } from "./asking"
import { clockOf, isLog, lastMonths, NO_PERIOD, type Scope } from "./scope"
import type { Known } from "./shapes"

type Option = [value: string, title: string]

const LASTS: Option[] = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["30d", "Last 30 days"],
  ["90d", "Last 90 days"],
  ["365d", "Last 365 days"],
]
const OF_ANOMALIES = 4 // they are of 31 days at most
const BETWEEN = "between"
const WEEK_MS = 7 * 86_400_000
const VERSIONS = `select version, count(*) from executions where workflow = $workflow and kind = 'run'
  and version is not null group by version order by version desc limit 200`

export function Choice({ tab, scope, all }: { tab: Insight; scope: Scope; all: Known[] }) {
  const { query } = useRoute()
  const { workflow = "" } = scope
  const { data } = useSql(workflow && !isLog(workflow) ? VERSIONS : undefined, { workflow })
  const versions = (data?.rows ?? []).map(([version, n]): Option => [
    `${version}`,
    `${version} (${several(Number(n), "execution")})`,
  ])
  const by = tab === "comparison" ? (["versions", "periods"].find((one) => query.get(one)) ?? "") : ""
  const [a = "", b = ""] = query.get(by)?.split(",") ?? []
  const names = all.map((one) => one.workflow).sort((x, y) => +isLog(x) - +isLog(y) || x.localeCompare(y))
  const choose = (next: string) => {
    const period = isLog(next) === isLog(workflow) ? scope : {}
    go(["analytics"], { tab, ...period, workflow: next, version: undefined }, { replace: true })
  }
  const pair = (...two: string[]) => refine({ versions: two.join() })
  const compare = (next: string) =>
    refine({
      versions: next === "versions" ? `${versions[1][0]},${versions[0][0]}` : undefined,
      periods: next === "periods" ? lastMonths(new Date()) : undefined,
    })
  return (
    <div className="filters choice">
      <Pick
        label="Workflow"
        value={workflow}
        onPick={choose}
        options={[
          ...(tab === "anomalies" ? [["", "All workflows"] as Option] : []),
          ...names.map((name): Option => [name, name]),
        ]}
      />
      {tab === "comparison" && (
        <Pick
          label="Compare"
          value={by}
          onPick={compare}
          options={[
            ["", "With the period before"],
            ["periods", "Two periods"],
            ...(versions.length > 1 ? [["versions", "Two versions"] as Option] : []),
          ]}
        />
      )}
      {by === "versions" ? (
        <>
          <Pick label="First" value={a} options={versions} onPick={(one) => pair(one, one === b ? a : b)} />
          <Pick label="Second" value={b} options={versions} onPick={(one) => pair(one === a ? b : a, one)} />
        </>
      ) : (
        (versions.length > 1 || scope.version) && (
          <Pick
            label="Version"
            value={scope.version ?? ""}
            options={[["", "All"], ...versions]}
            onPick={(version) => refine({ version })}
          />
        )
      )}
      {by === "periods" ? (
        <Typed key={`${a},${b}`} onSend={(first, second) => refine({ periods: `${first},${second}` })}>
          <Field label="First" required defaultValue={a} />
          <Field label="Second" required defaultValue={b} />
        </Typed>
      ) : (
        <Period
          scope={scope}
          whole={isLog(workflow) ? "The whole log" : by === "versions" ? "At any time" : ""}
          lasts={tab === "anomalies" ? LASTS.slice(0, OF_ANOMALIES) : LASTS}
        />
      )}
      {by === "periods" && <small>As 2026-11, 2026-W48, 2026-11-03 or 2026-11-01..2026-11-07, in UTC</small>}
    </div>
  )
}

/** `whole`: what it is called where no period means all the time, and not seven days. */
function Period({ scope, whole, lasts }: { scope: Scope; whole: string; lasts: Option[] }) {
  const { last, since, until } = scope
  const isBetween = !!since || (!!until && !last)
  const pick = (next: string) =>
    refine(
      next === BETWEEN
        ? { ...NO_PERIOD, since: new Date(Date.now() - WEEK_MS).toISOString().slice(0, 10) }
        : { ...NO_PERIOD, last: next },
    )
  return (
    <>
      <Pick
        label="Period"
        value={isBetween ? BETWEEN : (last ?? (whole ? "" : "7d"))}
        options={[...(whole ? [["", whole] as Option] : []), ...lasts, [BETWEEN, "From … to …"]]}
        onPick={pick}
      />
      {(since || until) && (
        <Typed
          key={`${since} ${until}`}
          onSend={(from, to) => refine({ since: from, until: to, last: from ? undefined : last })}
        >
          <Field label="Since (UTC)" type="datetime-local" max={LATEST} defaultValue={clockOf(since)} />
          <Field label="Until (UTC)" type="datetime-local" max={LATEST} defaultValue={clockOf(until)} />
        </Typed>
      )}
    </>
  )
}

const LATEST = "9999-12-31T23:59"

interface PickProps {
  label: string
  value: string
  options: Option[]
  onPick: (value: string) => void
}

export function Pick({ label, value, options, onPick }: PickProps) {
  const id = useId()
  return (
    <span className="picked">
      <label htmlFor={id}>{label}</label>
      <select id={id} value={value} onChange={({ target }) => onPick(target.value)}>
        {!options.some(([known]) => known === value) && <option value={value}>{value}</option>}
        {options.map(([option, title]) => (
          <option key={option} value={option}>
            {title}
          </option>
        ))}
      </select>
    </span>
  )
}

export function Field({ label, ...input }: { label: string } & React.ComponentProps<"input">) {
  const id = useId()
  return (
    <span className="picked">
      <label htmlFor={id}>{label}</label>
      <input id={id} autoComplete="off" spellCheck={false} {...input} />
    </span>
  )
}

/** Fields that count once they are sent: half a date is no question. */
export function Typed({ onSend, children }: { onSend: (...texts: string[]) => void; children: ReactNode }) {
  return (
    <form
      className="filters"
      onSubmit={(event) => {
        event.preventDefault()
        onSend(...[...event.currentTarget.querySelectorAll("input")].map(({ value }) => value.trim()))
      }}
    >
      {children}
      <button>Show</button>
    </form>
  )
}
