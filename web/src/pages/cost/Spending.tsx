/** What was spent: day by day in a chart, and in a table by what one chooses. */

import { useState } from "react"
import { count, several } from "../../format"
import { coded, CopyButton, Empty, Fact, ProblemNote } from "../../parts/basics"
import { refine, useRoute } from "../../route"
import { useMay, useSession } from "../../session"
import { useAnswer } from "../analytics/asking"
import { Columns } from "../analytics/Chart"
import { Field, Pick, Typed } from "../analytics/Choice"
import { minuteText, numberText, shareText } from "../analytics/figures"
import { Freshness, Gaps } from "../analytics/parts"
import { Choice } from "./Choice"
import { Days, keyOf, Lines, nameOf, toneOf } from "./Lines"
import { digitsOf, isNothing, moneyText, partOf, sumText } from "./money"
import { costPath, daysOf, type Scope } from "./scope"
import type { Line, Report } from "./shapes"

const DRAWN = 5 // as many workflows have a colour
const WAYS = ["workflow", "tenant", "day", "tag", "step", "execution"]
const PRICES = `currency = "EUR"

[[nodes]]
per_hour = "0.20"

[[meters]]
name = "llm_tokens"
price = "3.00"
per = 1000000`

export function Spending({ scope }: { scope: Scope }) {
  const { query } = useRoute()
  const { who } = useSession()
  const asked = query.get("by") ?? ""
  const by = WAYS.includes(asked) || asked.startsWith("tag:") ? asked : "workflow"
  const [way, tag = ""] = by.split(/:(.*)/s)
  const lacksTag = way === "tag" && !tag
  const ofAll = costPath("", { ...scope, tenant: undefined, workflow: undefined, by: "workflow" })
  const ofTable = costPath("", { ...scope, by, limit: query.get("limit") ?? "" })
  const all = useAnswer<Report>(ofAll)
  const days = useAnswer<Report>(costPath("", { ...scope, by: "day,workflow", limit: `${DRAWN}` }))
  const own = useAnswer<Report>(ofTable === ofAll || lacksTag ? null : ofTable)
  const table = ofTable === ofAll ? all : own
  if (all.data?.currency === null) return <NoPrices />
  const isOfSeveral = who.everywhere && !scope.tenant
  const drawn = [...new Set(days.data?.lines.filter(({ what }) => what === "used").map(keyOf))].sort()
  const ways = WAYS.filter((one) => one !== "tenant" || isOfSeveral || one === way)
  return (
    <>
      <Choice scope={scope} lines={all.data?.lines ?? []} />
      <ProblemNote problem={days.error} />
      {!days.data && !days.error && <Pricing />}
      {days.data && (
        <div className="answered" aria-busy={days.isBusy || table.isBusy}>
          <Totals report={table.data ?? days.data} />
          <Lacking report={days.data} />
          {days.data.lines.length ? (
            <>
              <Chart report={days.data} drawn={drawn} />
              <section className="card" aria-label="In figures">
                <div className="filters choice">
                  <Pick
                    label="Sum by"
                    value={way}
                    options={ways.map((one) => [one, one])}
                    onPick={(next) => refine({ by: next, limit: undefined })}
                  />
                  {way === "tag" && (
                    <Typed key={tag} onSend={(name) => refine({ by: `tag:${name}` })}>
                      <Field label="Name of the tag" required placeholder="team" defaultValue={tag} />
                    </Typed>
                  )}
                </div>
                <ProblemNote problem={table.error} />
                {!table.data && table.isBusy && <Pricing />}
                {table.data?.tables && <Gaps of={table.data.tables} />}
                {table.data &&
                  (way === "day" ? (
                    <Days report={table.data} />
                  ) : (
                    <Lines report={table.data} drawn={drawn} isOfSeveral={isOfSeveral} />
                  ))}
                {table.data?.tables && <Freshness of={table.data.tables} />}
              </section>
            </>
          ) : (
            <Empty title="Nothing was counted in this period">An attempt is counted when it ends.</Empty>
          )}
          <small className="freshness">
            {days.data.since} to {days.data.until}, as of {minuteText(days.data.as_of)} UTC
          </small>
        </div>
      )}
    </>
  )
}

export const Pricing = () => (
  <p className="hint" role="status">
    It is being priced…
  </p>
)

function NoPrices() {
  const maySet = useMay("cluster:admin")
  return (
    <Empty title="No price list yet">
      <p>What steps occupy is counted already, and a price list holds for the past as well.</p>
      {maySet ? (
        <>
          <p>
            Write what an hour of a node costs into a file, and run{" "}
            <code>thaiyyal-node cost prices set prices.toml</code>
          </p>
          <Pasted text={PRICES} label="Copy the price list" />
        </>
      ) : (
        <p>An admin of the cluster can set one.</p>
      )}
    </Empty>
  )
}

export const Pasted = ({ text, label }: { text: string; label: string }) => (
  <div className="pasted">
    <pre className="command">{text}</pre>
    <CopyButton text={text} label={label} />
  </div>
)

function Totals({ report: { total, currency, lines } }: { report: Report }) {
  const money = (amounts: string[]) => `${sumText(amounts, digitsOf(total.rounded))} ${currency}`
  const idle = lines.flatMap(({ what, rounded }) => (what === "idle" ? rounded : [])) // as the table has it
  const part = (name: string, amount: string, shown = [amount]) => (
    <Fact name={name}>
      {money(shown)} {!isNothing(total.amount) && <small>{shareText(partOf(amount, total.amount))}</small>}
    </Fact>
  )
  return (
    <dl className="facts in-short">
      <Fact name="Total">{money([total.rounded])}</Fact>
      {total.idle !== null && part("Idle", total.idle, idle)}
      {!isNothing(total.meters) && part("Meters", total.meters)}
      {!isNothing(total.lost) && part("Lost attempts", total.lost)}
    </dl>
  )
}

const NAMED_MAX = 8

const some = (names: string[]) =>
  names.slice(0, NAMED_MAX).join(", ") +
  (names.length > NAMED_MAX ? ` and ${count(names.length - NAMED_MAX)} more` : "")

/** Why the total may be too low. */
function Lacking({ report: { unpriced, since, kept_since } }: { report: Report }) {
  const maySet = useMay("cluster:admin")
  const nodes = unpriced.nodes.length
    ? unpriced.nodes.map(({ labels, hours }) => {
        const named = Object.entries(labels).map((label) => label.join("="))
        return `${named.join(" ") || "no labels"} (${numberText(hours)} h)`
      })
    : unpriced.classes.map((name) => (name ? `class=${name}` : "no class"))
  const meters = unpriced.meters.map(({ name, units }) => `\`${name}\` (${several(units, "unit")})`)
  const lacking = [
    nodes.length && `nodes with ${some(nodes)}`,
    meters.length && `the ${meters.length > 1 ? "meters" : "meter"} ${some(meters)}`,
  ].filter(Boolean)
  return (
    <>
      {lacking.length > 0 && (
        <p className="note wait">
          Without a price, and so counted as 0: {coded(lacking.join("; "))}.{" "}
          {maySet && (
            <>
              Add what is lacking to the file that <code>thaiyyal-node cost prices show</code> prints, and set
              it again.
            </>
          )}
        </p>
      )}
      {since < kept_since && (
        <p className="note wait">Days before {kept_since} are not kept, and count as 0.</p>
      )}
    </>
  )
}

function Chart({ report, drawn }: { report: Report; drawn: string[] }) {
  const [hasIdle, setHasIdle] = useState(true)
  const { lines, currency, total } = report
  const days = daysOf(report)
  const layers = [...drawn, "rest", "idle"].flatMap((key) => lines.find((line) => keyOf(line) === key) ?? [])
  const shown = layers.filter(({ what }) => hasIdle || what !== "idle")
  const areSeveral = new Set(lines.map(({ tenant }) => tenant).filter(Boolean)).size > 1
  const called = (line: Line) =>
    line.what === "rest" ? "others" : `${areSeveral && line.tenant ? `${line.tenant}: ` : ""}${nameOf(line)}`
  const columns = days.map((day) => {
    const ofDay = shown.map((layer) => lines.find((line) => line.day === day && keyOf(line) === keyOf(layer)))
    const told = ofDay.flatMap((line) =>
      line ? `${called(line)}  ${moneyText(line.rounded)} ${currency}` : [],
    )
    return { title: [day, ...told].join("\n"), values: ofDay.map((line) => +(line?.amount ?? 0)) }
  })
  return (
    <section className="card">
      <header>
        <h2>
          By day and workflow <small>in {currency}</small>
        </h2>
        {total.idle !== null && (
          <label className="line">
            <input type="checkbox" checked={hasIdle} onChange={({ target }) => setHasIdle(target.checked)} />
            With idle
          </label>
        )}
      </header>
      <Columns
        label={`The cost of each day from ${report.since} to ${report.until}; for its numbers, sum by day`}
        ends={[days[0], days.length > 1 ? days.at(-1)! : ""]}
        format={(value) => (value ?? 0).toLocaleString("en", { maximumSignificantDigits: 3 })}
        tones={shown.map((line) => toneOf(line, drawn))}
        columns={columns}
      />
      <ul className="keyed">
        {shown.map((line) => (
          <li key={keyOf(line)}>
            <i className={`swatch ${toneOf(line, drawn)}`} /> {called(line)}
          </li>
        ))}
      </ul>
    </section>
  )
}
